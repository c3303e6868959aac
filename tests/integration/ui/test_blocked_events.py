"""The page of a stream says which events are blocked, and which wait behind them."""

import html
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry
from journal.values.rows import REMEDIES
from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.threads import wait_until

SIGNED: dict[str, Any] = {"actor": "ann", "reason": "asked"}
BLOCKED = "Consumer mails is blocked at this event."
BEHIND = "This event is waiting, because consumer mails is blocked at an earlier one: {} in {}, at position {}."


@pytest.fixture
def j(tmp_path: Path) -> Iterator[Journal]:
    with journal.open(tmp_path / "journal", create=True) as opened:
        yield opened


def mails(event: Committed) -> list[Intent]:
    def send() -> None:
        if event.op_id.startswith("bad"):
            raise NotPerformed("no such mailbox")

    return [Intent(event.effect_key("mail"), send, idempotent=False)]


def append(j: Journal, *events: str) -> None:
    for event in events:
        stream, op_id = event.split()
        j.append(stream, 1, op_id=op_id)


def notes(j: Journal, stream: str) -> dict[str, str]:
    """Return what a stream's page says about the consumer, for each event that it says something about."""
    with mounted(j) as client:
        page = client.get("stream", params={"name": stream}).raise_for_status().text
    found = {}
    for card in page.split('<span class="dim">#')[1:]:
        for note in re.findall(r'<p class="padded"><span class="badge .*?</span> (.*?)</p>', card):
            found[re.findall('title="(.*?)"', card)[0]] = html.unescape(re.sub("<.*?>", "", note))
    return found


def run_until_blocked(j: Journal, *, failed: int, waiting: int, **options: Any) -> None:
    def counts() -> list[tuple[int, int, float]]:
        return [(each.blocked_groups, each.deferred_events, each.unread_seconds) for each in j.admin.consumers()]

    with j.consumer("mails", intents=mails, start="beginning", concurrency=2, retry=Retry(initial=3_600), **options):
        wait_until(lambda: counts() == [(failed, waiting, 0)])


def test_later_events_of_all_streams_wait_for_a_single_worker(j: Journal) -> None:
    append(j, "ann done", "bob done", "ann bad", "ann next", "bob next")

    j.recover("mails", intents=mails, start="beginning")

    assert notes(j, "ann") == {"bad": BLOCKED, "next": BEHIND.format("bad", "ann", 3)}
    assert notes(j, "bob") == {"next": BEHIND.format("bad", "ann", 3)}


def test_dismissed_event_is_not_waiting(j: Journal) -> None:
    append(j, "ann bad", "bob dismissed")
    j.recover("mails", intents=mails, start="beginning")

    j.admin.dismiss_stream("mails", "bob", **SIGNED)

    assert "It was dismissed by ann" in notes(j, "bob")["dismissed"]
    assert notes(j, "ann") == {"bad": BLOCKED}


def test_stream_that_the_consumer_does_not_read_is_not_waiting(j: Journal) -> None:
    append(j, "ann bad", "bob unread")

    j.recover("mails", intents=mails, start="beginning", stream="ann")

    assert notes(j, "bob") == {}


def test_each_blocked_stream_of_a_concurrent_consumer_names_its_own_failed_event(j: Journal) -> None:
    append(j, "ann bad-1", "bob bad-2", "ann next", "bob next", "cy done")

    run_until_blocked(j, failed=2, waiting=4)

    assert notes(j, "ann") == {"bad-1": BLOCKED, "next": BEHIND.format("bad-1", "ann", 1)}
    assert notes(j, "bob") == {"bad-2": BLOCKED, "next": BEHIND.format("bad-2", "bob", 2)}
    assert notes(j, "cy") == {}


def test_status_does_not_call_the_tries_of_a_blocked_stream_attempts(j: Journal) -> None:
    append(j, "ann bad-1", "bob bad-2")
    run_until_blocked(j, failed=2, waiting=2)
    j.close()

    status = run("status", j.path).stdout

    assert re.search("event +reason +tries +next try +behind", status)
    assert "The tries include lookups" in status


def test_event_that_is_ordered_with_another_stream_may_be_waiting_for_it(j: Journal) -> None:
    append(j, "ann bad", "bob next")

    run_until_blocked(j, failed=1, waiting=2, ordered_by=lambda _: "one tenant")

    assert "may be waiting behind a failed event of another stream" in notes(j, "bob")["next"]


def test_queued_retry_waits_for_a_failed_one(j: Journal) -> None:
    append(j, "ann bad-1", "ann bad-2")
    for position in (1, 2):
        j.recover("mails", intents=mails, start="beginning")
        j.admin.park_event("mails", position, **SIGNED)
    for position in (1, 2):
        j.admin.retry_consumer("mails", position=position, **SIGNED)

    j.recover("mails", intents=mails)

    assert "is blocked at the failed retry at position 1" in notes(j, "ann")["bad-2"]


def test_each_row_shows_its_own_problem_and_waits_for_no_other_row(j: Journal) -> None:
    def payouts(row: Any) -> list[Intent]:
        def pay() -> None:
            if row.id == "ann":
                raise NotPerformed("the bank is down")

        return [Intent(("pay", row.id), pay, request=row.data, idempotent=False)]

    for cents in (100, 900):
        report = j.run_rows("payouts", {"ann": 100, "bob": cents}, intents=payouts, max_sleep=0)
    assert [each.state for each in report.left] == ["changed", "waiting"]

    for row in report.left:
        [note] = notes(j, row.id).values()
        assert note == f"List payouts hasn't finished this version. {REMEDIES[row.state]}."
