"""The pages of streams and consumers."""

import html
import json
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Page, expect

import journal
from journal import Intent, Journal, NotPerformed, Retry
from journal._base.format.packing import pack_u64
from journal._base.format.tables import ACCEPTED_LINKS
from journal.values import Committed
from tests.integration.ui.support import HOSTILE, mounted
from tests.support.cli import run
from tests.support.consumers import run_consumer
from tests.support.releases import Fixture
from tests.support.rows import commit
from tests.support.stubs import Clock
from tests.support.threads import BackgroundCall


@pytest.fixture
def j(tmp_path: Path) -> Iterator[Journal]:
    with journal.open(tmp_path / "journal", create=True) as opened:
        yield opened


def find_on_pages(client: httpx.Client, path: str, pattern: str) -> list[list[str]]:
    """Follow the links to the next page, and return the matches on each."""
    pages = [client.get(path).raise_for_status()]
    while link := re.search(r'href="([^"]+)">Next page', pages[-1].text):
        pages.append(client.get(pages[-1].url.join(html.unescape(link[1]))).raise_for_status())
    return [re.findall(pattern, each.text) for each in pages]


def test_pages_show_nothing_of_forgotten_events_and_streams(tmp_path: Path) -> None:
    clock = Clock()
    with journal.open(tmp_path / "journal", create=True, clock=clock) as j, mounted(j) as client:
        for name in ("order-deleted", "order-emptied"):
            j.save_cursor("mail", j.append(name, 1, op_id="old-id").position)
            clock.advance(2 * 10**9)
            j.store.forget_events("order-", older_than=timedelta(seconds=1), with_streams=True)
        paths = ("", "streams", "stream?name=order-emptied", "consumer?name=mail")
        text = "".join(client.get(path).raise_for_status().text for path in paths)

    assert "order-emptied" in text
    assert not re.search(r"order-\*|order-deleted|old-id", text)


def time_out() -> None:
    raise TimeoutError(HOSTILE)


@pytest.mark.needs("chromium")
def test_operator_resolves_the_effect_that_blocks_a_consumer_and_its_lag_falls(page: Page, j: Journal) -> None:
    sent = []

    def mail(address: str) -> None:
        sent.append(address)
        if address == "bob@example.org":
            raise TimeoutError("no answer")

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), run=lambda: mail(event.data), reconcile=lambda: None)]

    addresses = ["ann@example.org", "bob@example.org", "eve@example.org"]
    j.append_all("orders", [(f"order-{number}", address) for number, address in enumerate(addresses)])
    retry = Retry(initial=0.2, maximum=0.2)
    consumer = BackgroundCall(lambda: run_consumer(j, "receipts", intents=intents, start="beginning", retry=retry))
    with mounted(j, allow_writes=True) as client:
        page.goto(str(client.base_url))
        row = page.locator(".row", has_text="receipts")
        expect(row).to_contain_text(re.compile(r"stuck.*Lag \d", re.DOTALL))
        expect(page.locator("#problems")).to_contain_text("TimeoutError: no answer")
        page.locator("#problems").get_by_role("link", name="order-1", exact=True).click()
        expect(page.locator("#events")).to_contain_text("Consumer receipts is blocked at this event")
        expect(page.locator(".payload")).to_have_text('"bob@example.org"')
        _, event, _ = j.read("orders")
        stored_at = event.at
        expect(page.locator("#events header time")).to_have_text(re.compile(rf"{stored_at:%Y-%m-%d %H:%M:%S}\.\d+ UTC"))
        page.locator("#events").get_by_role("link", name="mail").click()
        page.get_by_label("It happened").check()
        page.get_by_label("Receipt or result").fill("null")
        page.get_by_label("Store it as").select_option("json")
        page.get_by_label("Reason").fill("in the mail log")
        page.get_by_role("button", name="Record outcome").click()
        expect(page.locator("#heading .badge")).to_have_text("accepted")
        page.get_by_role("link", name="Consumers").click()
        expect(row).to_contain_text(re.compile(r"running.*No lag", re.DOTALL))
    j.close()
    consumer.result()
    assert sent == addresses


@pytest.mark.needs("chromium")
def test_hostile_names_are_inert_and_their_links_work_on_a_phone(page: Page, j: Journal) -> None:
    name = f"../\x00\n{HOSTILE}"
    j.append(name, {name: name}, op_id=name, actor=name)
    j.save_cursor(name, j.recover(0, intents=lambda _: [Intent(name, run=time_out)]))
    page.set_viewport_size({"width": 360, "height": 700})
    with mounted(j) as client:
        urls = [f"{client.base_url}{path}" for path in ("", "consumers", f"streams?{httpx.QueryParams(prefix=name)}")]
        for url in urls:
            response = page.goto(url)
            assert response
            assert (response.status, page.locator("[data-evil]").count()) == (200, 0), url
            text, width, links = page.evaluate(
                "[document.body.innerText, document.documentElement.scrollWidth,"
                " [...document.querySelectorAll('.row a, .facts a')].map(link => link.href)]"
            )
            assert ("onerror=alert(1)>{{7*7}}" in text, "\u202e" in text, width) == (True, False, 360), url
            urls.extend(set(links) - set(urls))
    assert sum("/stream?" in url for url in urls) == 2


def test_overview_shows_a_delayed_consumer_with_its_lag(j: Journal) -> None:
    def decline() -> None:
        raise NotPerformed("declined")

    j.save_cursor("abandoned", 0)
    j.append("orders", 1, op_id="7")
    j.recover(0, intents=lambda _: [Intent("mail", run=decline)])
    with mounted(j) as client:
        text = re.sub(r"(?s)<(style|script|footer).*?</\1>", "", client.get("").text)
    assert re.search(r"(?s)delayed.*abandoned.*Lag \d", text)


def test_paging_lists_each_stream_event_and_consumer_once(j: Journal) -> None:
    names = [f"n-{number:02}" for number in range(55)]
    for name in names:
        j.append(name, 1, op_id="1")
        j.append("orders", 1, op_id=name)
        j.save_cursor(name, j.head(), stream=name)
    with mounted(j) as client:
        for path in ("streams?prefix=n", "consumers"):
            assert find_on_pages(client, path, r"<bdi>(n-\d+|orders)<") == [names[:50], names[50:]]
        names.reverse()
        assert find_on_pages(client, "stream?name=orders", r"<bdi>(n-\d+)<") == [names[:20], names[20:40], names[40:]]


def test_event_shows_only_its_own_effects(j: Journal) -> None:
    first, second = j.append_all("orders", [("1", 1), ("10", 2)])
    j.run_effect(first.effect_key("mail-first"), lambda: None)
    for number in range(11):
        j.run_effect(second.effect_key("mail-second", number), lambda: None)
    j.recover(0, intents=lambda _: [Intent("mail-custom", run=time_out)])
    with mounted(j) as client:
        pattern = r"<bdi>[^<]*mail-(\w+)"
        assert find_on_pages(client, "stream?name=orders&id=1", pattern) == [["first", "custom"]]
        assert find_on_pages(client, "stream?name=orders&id=10", pattern) == [["second"] * 11]
        assert find_on_pages(client, "stream?name=orders", pattern) == [["second"] * 10 + ["first", "custom"]]
        ((link,),) = find_on_pages(client, "stream?name=orders", r'(stream\?[^"]+)">More effects')
        assert find_on_pages(client, html.unescape(link), pattern) == [["second"] * 11]


def test_damaged_link_does_not_hide_the_other_effects_of_its_event(j: Journal) -> None:
    event = j.append("orders", 1, op_id="1")
    j.recover(0, intents=lambda _: [Intent("mail-intact", str)])
    commit(j, rows=[(ACCEPTED_LINKS + pack_u64(event.position) + bytes(8), b"damaged")])
    with mounted(j) as client:
        assert find_on_pages(client, "stream?name=orders", r"<bdi>[^<]*mail-(\w+)") == [["intact"]]


@pytest.mark.parametrize("removal", ["erase", "compact", "reset"])
def test_removed_event_does_not_appear(j: Journal, removal: str) -> None:
    old = j.append("orders", "secret", op_id="old-id", actor="secret")
    j.run_effect(old.effect_key("secret"), lambda: None)
    if removal == "erase":
        j.admin.erase_stream("orders", actor="ana", reason="requested")
    elif removal == "compact":
        j.store.compact("orders", old.position)
    else:
        j.store.reset("orders")
    j.append("orders", "fresh-payload", op_id="new")
    with mounted(j) as client:
        assert find_on_pages(client, "stream?name=orders", "secret|old-id|fresh-payload") == [["fresh-payload"]]
        for query in ("id=old-id", f"after={old.position}"):
            assert find_on_pages(client, f"stream?name=orders&{query}", "secret") == [[]]


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_pages_of_an_old_journal_say_that_they_may_lack_effects_until_it_is_upgraded(
    store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = str(tmp_path / "data") if store == "lmdb" else request.getfixturevalue("postgres_url")
    Fixture("v1.0.0-level5", "corrections", store).load(location, tmp_path, migrate=False)
    notice = "has yet to be upgraded"

    with journal.open(location, readonly=True) as j, mounted(j) as client:
        details = (j.admin.describe_effect(each.key) for each in j.effects())
        effect = next(each for each in details if each.stream and each.record.key[0] != each.stream)
        paths = (f"stream?name={effect.stream}", f"effect?key={json.dumps(effect.record.key)}")
        before = [client.get(path).raise_for_status().text for path in paths]
    assert all(notice in text for text in before)
    assert effect.idempotency_key in run("show", location, effect.op_id).stdout

    assert run("store", "migrate", location).exit_code == 0

    with journal.open(location, readonly=True) as j, mounted(j) as client:
        after = [client.get(path).raise_for_status().text for path in paths]
    assert not any(notice in text for text in after)
    assert after[0].count("/effect?key=") > before[0].count("/effect?key=")


def test_payload_of_the_maximum_size_is_cut_and_ends_its_page(j: Journal) -> None:
    j.append("files", "small", op_id="file-1")
    j.append("files", "<" * (16 * 2**20 - 2), op_id="file-2")
    with mounted(j) as client:
        assert find_on_pages(client, "stream?name=files", r"<bdi>file-(\d)") == [["2"], ["1"]]
        assert len(client.get("stream?name=files&id=file-2").raise_for_status().text) < 100_000


def test_invalid_query_is_rejected(orders: Journal) -> None:
    with mounted(orders) as client:
        for path in (
            "stream",
            "stream?name=orders&after=x",
            "stream?name=orders&after=-1",
            "streams?after=a&after_trail=[",
        ):
            assert client.get(path).status_code == 400, path
        assert client.get("stream?name=order").status_code == 404


def test_reads_do_not_grow_with_streams_or_events(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    reads: Counter[str] = Counter()

    def count(method: str) -> None:
        read = getattr(j._ctx.store, method)

        def counted(*arguments: Any, **options: Any) -> Any:
            result = read(*arguments, **options)
            rows = getattr(result, "operations", result)
            reads.update({method: 1, "rows": len(rows) if isinstance(rows, list) else 0})
            return result

        monkeypatch.setattr(j._ctx.store, method, counted)

    for method in (
        "get",
        "scan",
        "scan_back",
        "locate",
        "read_log",
        "read_records",
        "read_operations",
        "last_operation",
    ):
        count(method)
    totals = []
    with mounted(j) as client:
        for numbers in (range(260), range(260, 320)):
            for number in numbers:
                event = j.append("orders", number, op_id=str(number))
                j.run_effect(event.effect_key("mail"), lambda: None)
                j.append(f"user-{number}", number, op_id="1")
                j.store.reset(f"user-{number}")
            cursor = f"receipts-{numbers[0]}"  # A reused name would add the action of its deletion to the reads.
            j.save_cursor(cursor, 0)
            reads.clear()
            for path in ("", "consumers", "streams?prefix=user", "stream?name=orders", "stream?name=orders&id=7"):
                client.get(path).raise_for_status()
            totals.append(reads.copy())
            j.admin.move_cursor(cursor, None, actor="ann", reason="retired")
    assert totals[0] == totals[1]
    assert totals[0]["rows"] > 100


def test_page_of_an_event_shows_its_escaped_metadata(j: Journal) -> None:
    j.append("orders", 1, op_id="a", metadata={"tenant": "<acme>"})
    with mounted(j) as client:
        assert "&lt;acme&gt;" in client.get("stream?name=orders&id=a").text


def test_search_finds_streams_events_consumers_and_positions(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(300):
        j.append(f"account-{number:03}", 1, op_id=f"t{number}")
    j.run_effect("mail", lambda: None)
    j.save_cursor("receipts", 1)
    links = {
        "account-29": "stream?name=account-299",
        "t299": "stream?name=account-299&id=t299",
        "rec": "consumer?name=receipts",
        "300": "stream?name=account-299&id=t299",
        "301": "effect?key=%22mail%22",
    }
    with mounted(j) as client:
        for text, link in links.items():
            assert link in html.unescape(client.get("search", params={"q": text}).text)
        assert client.get(links["301"]).is_success
        for text in ("0", "9" * 30, "x" * 600):
            assert "No results" in client.get("search", params={"q": text}).text
        monkeypatch.setattr("journal.ui.pages._SEARCHED_STREAMS_MAX", 10)
        assert "Only the first 10 streams" in client.get("search?q=t299").text


@dataclass
class Placed:
    cents: int


@dataclass
class Cancelled:
    reason: str


@pytest.mark.needs("chromium")
def test_pages_show_an_event_by_its_type_and_fields(page: Page, tmp_path: Path) -> None:
    with journal.open(tmp_path / "journal", create=True, events=Placed | Cancelled) as j, mounted(j) as client:
        j.append("order", Placed(5), op_id="request-0")
        cancelled = j.append("order", Cancelled("sold out"), op_id="request-1")
        j.effect(cancelled.effect_key("mail"), run=lambda: None)

        page.goto(f"{client.base_url}stream?name=order")
        expect(page.get_by_role("heading", name="#2 Cancelled")).to_be_visible()
        page.get_by_role("link", name="mail").click()
        event = page.locator("#records pre").first.inner_text()

    assert json.loads(event) == {"$type": "Cancelled", "reason": "sold out"}


def test_pages_advise_resolving_a_result_that_cannot_be_stored(j: Journal) -> None:
    j.append("orders", 1, op_id="1")
    j.save_cursor("fees", j.recover(0, intents=lambda _: [Intent("fee", run=object, idempotent="forever")]))

    with mounted(j, allow_writes=True) as client:
        consumer = client.get("consumer", params={"name": "fees"}).raise_for_status().text
        effect = client.get("effect", params={"key": '"fee"'}).raise_for_status().text

    assert "Resolve it with a result" in consumer
    assert "Resolve it with a result" in effect


def test_paging_lists_each_parked_event_once(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal.ui.pages._PAGE_PROBLEMS", 2)
    j.recover("mailer", intents=lambda _: [])
    for name in "abcde":
        event = j.append("orders", 1, op_id=f"order-{name}")
        j.admin.park_event("mailer", event.position, force=True, actor="ann", reason="obsolete")
    with mounted(j) as client:
        pages = find_on_pages(client, "consumer?name=mailer", r"id=order-(\w)")
    history = "edcba"  # Each page ends with the latest actions.
    assert ["".join(page).removesuffix(history) for page in pages] == ["ab", "cd", "e"]
