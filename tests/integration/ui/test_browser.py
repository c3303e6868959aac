"""The UI in Chromium."""

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from playwright.sync_api import Error, Page, expect
from starlette.responses import HTMLResponse
from starlette.routing import Route, Router

import journal
from journal import Accepted, Committed, Intent, Journal, NotPerformed, Uncertain
from tests.integration.ui.support import (
    ACTION_PATHS,
    HOSTILE,
    JARGON,
    LOST,
    LOST_KEY,
    PAGES,
    PAUSE,
    apply,
    journal_ui,
    mounted,
    order,
    remedy,
    remedy_request,
)
from tests.support.airline import DOWN, Airline, passengers
from tests.support.browser import serve
from tests.support.checkout import DECLINED, Checkout
from tests.support.cli import json_logger, run
from tests.support.incident import Invoices, report_success_late
from tests.support.receipts import Receipts
from tests.support.shell import paste
from tests.support.shop import Shop
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until
from tests.support.volumes import Volume

LONGEST_PAUSE_MS = 300_000

pytestmark = pytest.mark.needs("chromium")

DESKTOP: dict[str, Any] = {"viewport": {"width": 1440, "height": 900}}


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with ThreadPoolExecutor(1) as thread:  # The providers need an event loop, and Playwright occupies this thread's.
        shop = thread.submit(Shop(tmp_path / "journal", workers=1).__enter__).result()
        yield shop
        thread.submit(shop.close).result()


def test_mail_lost_in_a_crash_is_resent_and_arrives_once(page: Page, shop: Shop, tmp_path: Path) -> None:
    with journal_ui(tmp_path, "--allow-writes", "--actor=ana") as link:
        with shop.kill_at("mail-started"):
            shop.order("order-7")
        shop.finish()
        assert shop.providers.mails == [("order-7", "reminder")]

        page.goto(link)
        page.locator(".problem").get_by_role("link", name="receipt").first.click()
        expect(page.locator("#records")).to_contain_text("ann@example.org")
        page.get_by_label("It did not happen: resend").check()
        page.get_by_label("Reason").fill("not in the mail log")
        page.get_by_role("button", name="Record outcome").dblclick()

        expect(page.locator("#heading .badge")).to_have_text("accepted")
        shop.advance(timedelta(days=1))
        shop.finish()
        assert shop.providers.mails == [("order-7", "reminder"), ("order-7", "receipt")]
    events = map(json.loads, (tmp_path / "ui.log").read_text().splitlines())
    actions = [(each["action"], each["actor"], each["reason"]) for each in events if each["event"] == "operator_action"]
    assert actions == [("resend", "ana", "not in the mail log")]


def test_logs_pass_the_audit_after_an_effect_is_resolved(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    receipts = Receipts(tmp_path / "journal")
    logger = json_logger(tmp_path / "service.log")
    receipts.leave_uncertain(logger)
    monkeypatch.setenv("JOURNAL_LOG", str(tmp_path / "operator.log"))
    with journal_ui(tmp_path, "--allow-writes") as link:
        page.goto(link)
        page.locator(".problem").get_by_role("link", name="mail").first.click()
        page.get_by_label("It happened").check()
        page.get_by_label("Receipt or result").fill("null")
        page.get_by_label("Store it as").select_option("json")
        page.get_by_label("Reason").fill("in the mail log")
        page.get_by_role("button", name="Record outcome").click()
        expect(page.locator("#heading .badge")).to_have_text("accepted")
        receipts.recover(logger=logger)

        logs = (tmp_path / "service.log", tmp_path / "operator.log")
        audit = run("audit", "logs", receipts.location, *logs, "--complete")

    assert audit.exit_code == 0, audit.output
    assert receipts.done == ["mail slow", "ship slow"]


def test_command_requires_its_token_and_does_not_leak_it(page: Page, orders: Journal, tmp_path: Path) -> None:
    sent = []
    page.on("request", lambda request: sent.append((request.url, request.headers)))
    with journal_ui(tmp_path) as link:
        url, token = link.split("#token=")
        assert url.startswith("http://127.0.0.1:")
        headers = {"Sec-Fetch-Site": "same-origin", "Cookie": f"journal-ui-{httpx.URL(url).port}=guess"}
        with httpx.Client(base_url=url, headers=headers, timeout=60) as client:
            for response in [*map(client.get, PAGES), client.post(LOST)]:
                assert (response.status_code, "Sign in" in response.text) == (403, True)
        page.goto(f"{url}#token=guess")
        expect(page.get_by_role("alert")).to_contain_text("not valid")

        page.goto(link)

        expect(page.get_by_role("contentinfo")).to_contain_text("Read-only")
        assert page.url == url
        for path in ACTION_PATHS:  # The token is that of a read-only site.
            answer = page.request.post(f"{url}{path}", headers={"Origin": url.rstrip("/")})
            assert (answer.status, "read-only" in answer.text()) == (403, True), path
        (cookie,) = page.context.cookies()
        assert (cookie["httpOnly"], cookie["sameSite"]) == (True, "Strict")
    assert token not in f"{sent}{cookie}{page.content()}{(tmp_path / 'ui.log').read_text()}"


@pytest.mark.parametrize("draft", ["", "half a sent"])
def test_live_update_keeps_the_form_and_a_stale_action_is_rejected(page: Page, orders: Journal, draft: str) -> None:
    page.clock.install()
    reason = page.get_by_label("Reason")
    with mounted(orders, allow_writes=True) as client:
        page.goto(f"{client.base_url}{LOST}")
        if draft:
            reason.fill(draft)
        orders.admin.resolve(LOST_KEY, Uncertain(), actor="ben", reason="asked the provider")
        head = orders.head()
        page.clock.run_for(3_000)

        expect(page.locator(".timeline")).to_contain_text("asked the provider")
        expect(page.locator("#actions .stale")).to_be_visible()
        expect(reason).to_have_value(draft)

        page.get_by_label("It did not happen: resend").check()
        reason.fill("not sent")
        reason.press("Enter")
        expect(page.locator(".form-error")).to_contain_text("out of date")
        expect(reason).to_have_value("not sent")
        assert orders.head() == head
    page.clock.fast_forward(LONGEST_PAUSE_MS)
    expect(page.locator("#offline")).to_be_visible()


def test_page_on_another_port_cannot_frame_the_site_or_submit_a_form(page: Page, orders: Journal) -> None:
    head = orders.head()
    with mounted(orders, allow_writes=True) as client:
        attack = HTMLResponse(f"""<iframe src='{client.base_url}'></iframe>
            <form method=post action='{client.base_url}{LOST}'>
            <input name=action value=resend><input name=reason value=x>
            <input name=position value={orders.store.history(LOST_KEY)[-1].position}><button>Win</button>""")
        with serve(Router([Route("/", attack)])) as url:
            page.goto(url)
            assert page.frames[1].url.startswith("chrome-error:")
            page.get_by_role("button").click()
            expect(page.locator("#message")).to_contain_text("did not come from a page of this site")
    assert orders.head() == head


def test_hostile_text_is_inert_and_every_linked_page_fits_a_phone(page: Page, tmp_path: Path) -> None:
    errors = {
        "uncertain": TimeoutError,
        "duplicate": TimeoutError,
        "permanent": PermissionError,
        "parked": NotPerformed,
        "failed": NotPerformed,
    }
    by: dict[str, Any] = {"actor": HOSTILE, "reason": HOSTILE}

    def intents(event: Committed) -> list[Intent]:
        def mail() -> str:
            if error := errors.get(event.data["case"]):
                raise error(HOSTILE)
            return HOSTILE

        return [Intent(event.op_id, run=mail, idempotent=False, permanent=PermissionError, on_uncertain="continue")]

    with journal.open(tmp_path / "<img data-evil>", create=True) as j:
        admin = j.admin
        for case in list(errors):
            data = {HOSTILE: HOSTILE, "case": case}
            event = j.append(HOSTILE, data, op_id=case + HOSTILE, actor=HOSTILE, metadata={"note": HOSTILE})
            j.recover(HOSTILE, intents=intents)
            if case == "duplicate":
                del errors[case]
                admin.resolve(event.op_id, NotPerformed(HOSTILE), **by)
            if case == "parked":
                admin.park_event(HOSTILE, event.position, **by)
        report_success_late(j, f"duplicate{HOSTILE}", json.dumps(f"late{HOSTILE}").encode())
        admin.pause(HOSTILE, **by)
        page.set_viewport_size({"width": 360, "height": 700})
        with mounted(j, HOSTILE, allow_writes=True) as client:
            hostile = quote(HOSTILE, safe="")
            codes = {f"effect?key={hostile}": 400, f"consumer?name=x{hostile}": 404, f"stream?name=x{hostile}": 404}
            reflected = ["search?q", "effects?group", "streams?prefix", "?done", "?unchanged"]
            urls = [*codes, *(f"{field}={hostile}" for field in reflected)]
            urls += ["effects", "effects?all=1", "effects?failed=1", "effects?duplicates=1", "consumers"]
            urls.append(f"consumer?name={hostile}&stream={hostile}")
            urls.append(f"repair?name={hostile}&stream={hostile}&action=dismiss-stream")
            urls.append(str(remedy_request(client, "", "^journal dismiss")["url"]).removeprefix(str(client.base_url)))
            seen = ""
            for url in urls:
                response = page.goto(f"{client.base_url}{url}")
                assert response
                assert response.status == codes.get(url, 200), url
                assert page.locator("[data-evil]").count() == 0, url
                text, width, links = page.evaluate(
                    "[document.body.innerText, document.documentElement.scrollWidth,"
                    " [...document.querySelectorAll('.row a, td a, a.button[href*=pause]')].map(link => link.href)]"
                )
                assert ("onerror=alert(1)>{{7*7}}" in text, "\u202e" in text, width) == (True, False, 360), url
                seen += text
                # Drop the fragments, because a jump within the current page has no response.
                links = {link.removeprefix(str(client.base_url)).partition("#")[0] for link in links}
                urls.extend(links - set(urls))
            visited = Counter(url.partition("?")[0] for url in urls)
            assert (visited["effect"], visited["pause"]) == (6, 2)  # Two pages link to the pause.
            assert JARGON.findall(seen) == []
            for title in ("Send selected again", "Known duplicate", "An event is parked", "Record outcome"):
                assert title in seen
            page.goto(f"{client.base_url}effects?failed=1")
            resend_all(page)
            expect(page.get_by_role("status")).to_contain_text("Queued 1 effect to be sent again.")
            with pytest.raises(Error, match="Content Security Policy"):
                page.add_script_tag(content="alert(1)")


def test_slow_page_is_refreshed_less_often(page: Page, orders: Journal) -> None:
    page.clock.install()
    with mounted(orders) as client:
        page.goto(f"{client.base_url}effects?all=1")
        # Count the requests, and hold each one until `respond` is called.
        page.evaluate("""() => {
            const send = fetch;
            window.requests = 0;
            window.fetch = async (url) => {
                requests += 1;
                await new Promise((resolve) => window.respond = resolve);
                return send(url);
            };
        }""")
        orders.admin.resolve(LOST_KEY, Accepted(None), actor="ben", reason="found")
        page.clock.run_for(13_000)
        page.evaluate("respond()")
        expect(page.locator("tr", has_text="lost@")).to_contain_text("accepted")

        page.clock.run_for(30_000)
        assert page.evaluate("requests") == 1
        page.clock.run_for(LONGEST_PAUSE_MS)
        assert page.evaluate("requests") == 2


@pytest.mark.parametrize("invoices", ["lmdb"], indirect=True)
def test_long_event_id_is_not_cut_off(page: Page, invoices: Invoices) -> None:
    invoices.fail("in-" + "1" * 100, failure=PermissionError)
    with mounted(invoices.j) as client:
        page.goto(f"{client.base_url}effects?failed=1")

        assert page.locator("td.event").evaluate("cell => cell.scrollWidth <= cell.clientWidth")


def test_list_that_changes_keeps_its_selection(page: Page, invoices: Invoices) -> None:
    page.clock.install()
    invoices.fail("in-1", failure=PermissionError)
    with mounted(invoices.j, allow_writes=True) as client:
        page.goto(f"{client.base_url}effects?failed=1")
        page.get_by_label("Select all").check()
        page.get_by_label("Reason").fill("new API key")
        invoices.fail("in-2", failure=PermissionError)
        page.clock.fast_forward(LONGEST_PAUSE_MS)
        expect(page.locator(".stale")).to_be_visible()
        page.get_by_role("button", name="Send selected again").click()

        expect(page.get_by_role("status")).to_contain_text("Queued 1 effect to be sent again.")
    invoices.recover()
    assert invoices.charges == ["in-1"]


def resend_all(page: Page) -> None:
    page.get_by_label("Select all").check()
    page.get_by_label("Reason").fill("ticket 12")
    page.get_by_role("button", name="Send selected again").click()


def record_outcome(page: Page, choice: str, result: str | None = None) -> None:
    page.get_by_label(choice).check()
    if result is not None:
        page.get_by_label("Receipt or result").fill(result)
        page.get_by_label("Store it as").select_option("json")
    page.get_by_label("Reason").fill("ticket 12")
    page.get_by_role("button", name="Record outcome").click()
    expect(page.get_by_role("status")).to_contain_text("The effect was")


@pytest.mark.parametrize(
    "page", [DESKTOP, DESKTOP | {"java_script_enabled": False}], indirect=True, ids=["js", "no-js"]
)
@pytest.mark.parametrize("invoices", ["lmdb"], indirect=True)
def test_outage_is_cleared_with_two_forms(page: Page, invoices: Invoices) -> None:
    posts = []
    page.on("request", lambda request: posts.append(request.url) if request.method == "POST" else None)
    refused = [f"in-{number}" for number in range(24)]
    invoices.fail(*refused, failure=PermissionError)
    invoices.fail("lost")
    with mounted(invoices.j, allow_writes=True) as client:
        page.goto(f"{client.base_url}effects?all=1")
        expect(page.locator("tbody tr").nth(14)).to_be_in_viewport(ratio=1)

        page.goto(f"{client.base_url}effects?failed=1")
        resend_all(page)
        expect(page.get_by_role("status")).to_contain_text("Queued 24 effects to be sent again.")

        expect(page.locator("#navigation .count").first).to_have_text("1 to review")
        page.get_by_title('["charge","lost"]').first.click()
        record_outcome(page, "It did not happen: resend")
    invoices.recover()
    assert invoices.charges == [*refused, "lost"]
    assert len(posts) == 2


def test_incident_with_four_causes_is_cleared_one_cause_at_a_time(page: Page, tmp_path: Path) -> None:
    shop = Checkout(tmp_path)
    shop.cause_incident()
    with journal.open(shop.location, create=True) as j, mounted(j, allow_writes=True) as client:

        def open_first_effect(cause: str, *, count: int) -> None:
            page.goto(str(client.base_url))
            button = remedy(page.locator(".problem", has_text=cause), "resolve_group").get_by_role("button").first
            expect(button).to_contain_text(f" {count} ")
            button.click()

        for count in (3, 2, 1):
            open_first_effect("connection refused", count=count)
            record_outcome(page, "It did not happen: resend")

        open_first_effect("was interrupted", count=1)
        record_outcome(page, "It happened", "null")

        page.goto(f"{client.base_url}consumer?name=buy")
        page.locator("#permanent-failures .row", has_text="HTTP 401").get_by_role(
            "link", name="with this cause"
        ).click()
        resend_all(page)
        expect(page.get_by_role("status")).to_contain_text("Queued 20 effects to be sent again.")

        for declined in DECLINED:
            page.goto(f"{client.base_url}effects?failed=1")
            page.locator("td.call").get_by_role("link", name=declined).click()
            page.locator("#dismiss").get_by_label("Reason").fill("declined")
            page.get_by_role("button", name="Dismiss event").click()
            expect(page.get_by_role("status")).to_contain_text("dismissed")
    shop.assert_cleared()


def test_unchecked_effect_is_left_out_of_a_resolution(page: Page, tmp_path: Path) -> None:
    with journal.open(tmp_path / "live", create=True) as j:
        j.store.backup(tmp_path / "copy")
    with journal.open(tmp_path / "copy", grace=0) as j, mounted(j, allow_writes=True) as client:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        for invoice in range(24):
            j.effect(("mail", invoice), run=lambda: "sent again", reconcile=lambda: "found")

        page.goto(f"{client.base_url}effects")
        page.get_by_label("Select all").check()
        page.get_by_label('Select ["mail",7]').uncheck()
        expect(page.locator(".selected")).to_have_text("23 selected")
        page.get_by_label("Accept the found results").check()
        page.get_by_label("Reason").fill("in the mail log")
        page.get_by_role("button", name="Resolve selected").click()

        expect(page.get_by_role("status")).to_contain_text("Resolved 23 effects.")
        expect(page.locator("td.call")).to_contain_text(["mail 7"])


def test_missing_mirror_is_shown_and_refuses_actions_until_it_returns(page: Page, tmp_path: Path) -> None:
    mirror = Volume(tmp_path / "mirror")
    notice = page.locator(".problem", has_text="The mirror needs attention")
    with (
        journal.open(tmp_path / "journal", mirror=mirror.path, create=True) as j,
        mounted(j, allow_writes=True) as client,
    ):
        order(j, "sent", "lost", "poison")
        page.goto(str(client.base_url))
        expect(notice).to_have_count(0)

        mirror.unmount()
        page.reload()
        expect(notice).to_contain_text(str(mirror.path))
        assert {client.get(path).status_code for path in PAGES} == {200}
        page.goto(f"{client.base_url}{PAUSE}")
        page.get_by_label("Reason").fill("maintenance")
        page.get_by_role("button", name="Pause", exact=True).click()
        expect(page.get_by_role("alert")).to_contain_text(str(mirror.path))

        mirror.mount()
        page.get_by_role("button", name="Pause", exact=True).click()
        expect(page.get_by_role("status")).to_contain_text("Paused")
        page.goto(str(client.base_url))
        expect(notice).to_have_count(0)


def test_pages_of_a_stuck_order_tell_what_was_sent_and_what_waits(page: Page, tmp_path: Path) -> None:
    requests = []

    def charge() -> None:
        requests.append("charge")
        raise TimeoutError("the bank did not answer")

    def look_up() -> None:
        raise ConnectionError("the bank is down")

    def set_deadline(tx: journal.Transaction, order: str) -> None:
        tx.schedule(order, "timed out", after=timedelta(days=1))

    def checkout(event: Committed) -> list[Intent | journal.Execute]:
        def is_cancelled() -> bool:
            return j.sequence(event.stream) > 1

        if event.data != "placed":
            return []
        return [
            journal.Execute(set_deadline, event.stream, name="set deadline"),
            Intent(event.effect_key("charge"), charge, reconcile=look_up, idempotent=False, give_up_if=is_cancelled),
        ]

    def count_tries() -> int:
        return sum(event.attempts for cursor in j.admin.consumers() for event in cursor.waiting)

    retry = journal.Retry(initial=0.01, maximum=0.01, stuck_after=3)
    with journal.open(tmp_path / "journal", create=True, grace=0) as j:
        j.append("order-7", "placed", op_id="placed")
        with j.consumer("checkout", intents=checkout, start="beginning", concurrency=2, retry=retry):
            wait_until(count_tries)
            j.append("order-7", "cancelled", op_id="cancel")
            wait_until(lambda: count_tries() >= 5 and j.admin.consumers()[0].deferred_events == 2)
        tries = count_tries()

        with mounted(j) as client:
            page.goto(str(client.base_url))
            page.locator(".problem h2").get_by_role("link", name="checkout").first.click()
            expect(page.locator(".waiting-events")).to_contain_text(f"Event tried {tries} times, counting lookups")

            page.locator(".waiting-events").get_by_role("link", name="order-7", exact=True).click()
            placed, cancelled = (page.locator(".card", has_text=number) for number in ("#1", "#2"))
            expect(cancelled).to_contain_text("waiting, because consumer checkout is blocked at an earlier one")
            expect(placed).to_contain_text("is blocked at this event")
            expect(placed.locator(".row", has_text="set deadline")).to_contain_text("ran without storing an event")
            expect(placed.locator(".row", has_text="charge")).to_contain_text("1 attempt")
            expect(placed.locator(".row", has_text="charge")).to_contain_text("may have happened")

            placed.get_by_role("link", name="charge").click()
            expect(page.locator("#details")).to_contain_text("Attempts1")
    assert requests == ["charge"]


def test_page_of_an_outage_names_the_provider_until_it_is_back(page: Page, tmp_path: Path) -> None:
    log = RecordingLogger()
    with journal.open(tmp_path / "journal", create=True, logger=log) as j, mounted(j, allow_writes=True) as client:
        airline = Airline(j, log)
        with airline.consumer():
            airline.fail_without_a_streak(*passengers(4), step="payments", trouble=DOWN)
            airline.book("ann", "bob", "cyd", steps=["seats", "payments"])
            page.goto(str(client.base_url))
            page.get_by_role("link", name="trips").first.click()
            heading = page.locator("#problems")
            expect(heading).to_contain_text("7 streams wait for provider 'payments', which is at its in-doubt limit")
            expect(heading).to_contain_text("the consumer will catch up by itself")

            del airline.troubles["payments"]
            apply(page, "retry_consumer", "will try again", has_text="Retry consumer 'trips'")

            airline.wait_for("ann", "bob", "cyd")
            expect(heading).not_to_contain_text("wait for provider")


def test_command_keeps_the_spaces_of_a_name_when_it_is_copied(page: Page, tmp_path: Path) -> None:
    def notify_all(tx: journal.Transaction) -> None:
        for number in range(11):
            tx.append(f"user-{number}", "notified")

    with journal.open(tmp_path / "journal", create=True) as j, mounted(j) as client:
        j.append("news", "published", op_id="1")
        j.recover(0, stream="news", intents=lambda _: [journal.Execute(notify_all, name="notify  all")])
        page.goto(f"{client.base_url}stream?name=news")
        command = page.get_by_text("journal show").inner_text()

    assert paste(command).exit_code == 0
