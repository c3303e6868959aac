"""The forms and links around the remedies, without a browser."""

import html
import re
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

import journal
from journal import Intent, Journal, NotPerformed
from tests.integration.ui.support import mounted, remedy_request
from tests.support.stubs import raising
from tests.support.threads import wait_until

BY = {"actor": "ben", "reason": "test"}


@pytest.fixture
def j(tmp_path: Path) -> Iterator[Journal]:
    with journal.open(tmp_path, create=True, grace=0) as opened:
        yield opened


@pytest.fixture
def client(j: Journal) -> Iterator[httpx.Client]:
    with mounted(j, allow_writes=True) as opened:
        yield opened


def decline(j: Journal, *names: str) -> None:
    def intents(event: journal.Committed) -> list[Intent]:
        return [Intent(("pay", event.stream), raising(PermissionError("closed")), permanent=PermissionError)]

    for name in names:
        j.append(name, {}, op_id="payout")
    j.recover("payouts", intents=intents, start="beginning")


def reopen(j: Journal, *names: str) -> None:
    """Leave a parked event for each name, which waits for an operator's retry or dismissal."""
    decline(j, *names)
    for name in names:
        j.admin.resolve(("pay", name), NotPerformed("reopened"), **BY)


def follow(client: httpx.Client, link: str) -> httpx.Response:
    return client.get(client.base_url.join(html.unescape(link))).raise_for_status()


@pytest.mark.parametrize("verb, paid", [("retry", ["ann", "bob", "cyd"]), ("dismiss", [])])
def test_form_for_all_events_lists_them_and_refuses_if_there_are_more_by_then(
    j: Journal, client: httpx.Client, verb: str, paid: list[str]
) -> None:
    reopen(j, "ann", "bob")
    old = remedy_request(client, "", f"^journal {verb} .* --all")
    reopen(j, "cyd")
    assert client.post(**old).status_code == 409

    new = remedy_request(client, "", f"^journal {verb} .* --all")
    assert re.findall(r"<bdi>pay for .*? in (\w+)<", client.get(new["url"]).text) == ["ann", "bob", "cyd"]
    assert " 3 events." in client.post(**new, follow_redirects=True).text
    books: list[str] = []
    j.recover("payouts", intents=lambda event: [Intent(("pay", event.stream), lambda: books.append(event.stream))])
    assert books == paid


@pytest.mark.parametrize("back", ["//example.org", "https://example.org/", "/\\example.org", "javascript:alert(1)"])
def test_way_back_to_another_site_is_refused_before_anything_changes(
    j: Journal, client: httpx.Client, back: str
) -> None:
    reopen(j, "ann")
    request, head = remedy_request(client, "", "^journal dismiss"), j.head()

    assert client.get(request["url"].copy_set_param("back", back)).status_code == 400
    assert client.post(request["url"], data=request["data"] | {"back": back}).status_code == 400
    assert j.head() == head


def test_shortened_list_links_to_the_full_report(j: Journal, client: httpx.Client) -> None:
    names = [f"payee-{number}" for number in range(25)]
    decline(j, *names)

    short = client.get("").text
    full = follow(client, re.findall(r'which <a href="([^"]*)">the full report</a> lists', short)[0]).text

    assert "--full" not in short
    assert [all(f"in {name}<" in page for name in names) for page in (short, full)] == [False, True]


def test_links_work_if_an_event_is_skipped_and_a_cursor_is_deleted(j: Journal, client: httpx.Client) -> None:
    decline(j, "ann")
    j.admin.move_cursor("payouts", None, **BY)
    j.recover("mails", intents=lambda _: [Intent("mail", str)], start="beginning", on_unresolved="skip")
    assert "mail" in [each.key for each in j.admin.status().problems]

    for path in ("", "consumer?name=mails", "effects?failed=1"):
        for link in set(re.findall('<a [^>]*href="(/[^"]*)"', client.get(path).text)):
            follow(client, link)


def test_confirmed_retry_does_not_apply_to_a_later_event(j: Journal, client: httpx.Client) -> None:
    first, _ = j.append_across((name, "payout", {}) for name in ("ann", "bob"))

    def has_failed_at(stream: str) -> bool:
        return any((each.reason, each.stream) == ("error", stream) for each in j.admin.status().problems)

    with j.consumer("payouts", intents=lambda event: event.data["cents"], start="beginning"):
        wait_until(lambda: has_failed_at("ann"))
        old = remedy_request(client, "", "^journal retry")
        j.admin.park_event("payouts", first.position, **BY)
        wait_until(lambda: has_failed_at("bob"))

        assert client.post(**old).status_code == 409


def test_preview_of_a_resend_lists_the_rejected_event(j: Journal, client: httpx.Client) -> None:
    decline(j, "ann")

    page = client.get("repair?name=payouts&stream=ann&action=resend-stream").text

    assert re.search(r'id="covered".*pay for .*? in ann.*closed', page, re.DOTALL)


def test_buttons_for_long_names_keep_their_ends(j: Journal, client: httpx.Client) -> None:
    reopen(j, "x" * 200 + "ann")

    assert re.search(r"<button>Dismiss <bdi>[^<]*xann", client.get("").text)
