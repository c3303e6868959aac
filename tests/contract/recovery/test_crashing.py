"""Finding and parking an event that ends its process. `SystemExit` stands in for the death."""

import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from journal import Committed, Intent, Journal, NotPerformed, Retry
from tests.support.stubs import raising, unused
from tests.support.threads import wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "test"}


class Reports:
    """Exports three reports. `instead` has the functions that replace `intents` for some of them."""

    def __init__(self, open_journal: Callable[..., Journal]) -> None:
        self._open_journal = open_journal
        self.start()
        self.at = {name: self.j.append("reports", {}, op_id=name).position for name in ("first", "huge", "last")}
        self.instead: dict[str, Callable[[], list[Intent]]] = {}
        self.done: list[str] = []

    def start(self) -> None:
        self.j = Journal(self._open_journal()._handle)  # `SystemExit` would end the event loop of the async adapter.
        self.admin = self.j.admin

    def intents(self, event: Committed) -> list[Intent]:
        if event.op_id in self.instead:
            return self.instead[event.op_id]()
        return [export(event.op_id, partial(self.done.append, event.op_id))]

    def recover(self) -> None:
        self.j.recover("exports", intents=self.intents, stream="reports")

    def crash(self, times: int = 1) -> None:
        for _ in range(times):
            with pytest.raises(SystemExit):
                self.recover()

    def park(self, name: str) -> None:
        self.admin.park_event("exports", self.at[name], force=True, **BY)


def export(key: str, run: Callable[[], object]) -> Intent:
    return Intent(key, run, idempotent="forever")


@pytest.fixture
def reports(open_journal: Callable[..., Journal]) -> Reports:
    return Reports(open_journal)


@pytest.mark.parametrize("culprit", ["intents", "lookup"])
def test_force_parks_an_event_that_saves_no_failure(reports: Reports, culprit: str) -> None:
    reports.instead["huge"] = (
        sys.exit if culprit == "intents" else lambda: [Intent("huge", sys.exit, reconcile=sys.exit)]
    )
    reports.crash(2)
    with pytest.raises(ValueError, match="use force"):
        reports.admin.park_event("exports", reports.at["huge"], **BY)

    reports.park("huge")
    reports.recover()

    assert reports.done == ["first", "last"]
    assert [each.op_id for each in reports.admin.status().cursors[0].parked] == ["huge"]


def test_retry_of_an_unread_event_runs_in_its_turn(reports: Reports) -> None:
    reports.instead["first"] = sys.exit
    reports.crash()
    reports.park("huge")
    reports.admin.retry_consumer("exports", position=reports.at["huge"], **BY)
    reports.instead.clear()

    reports.recover()

    assert reports.done == ["first", "huge", "last"]


def test_force_parks_only_unread_events_of_the_consumer(reports: Reports) -> None:
    reports.recover()
    other = reports.j.append("other", {}, op_id="other").position
    reports.j.append("reports", {}, op_id="unread")

    for position in (0, reports.at["last"], other - 1, other, other + 2):
        with pytest.raises(ValueError, match="not stopped"):
            reports.admin.park_event("exports", position, force=True, **BY)


def test_saved_failure_limits_the_park_until_a_dead_process_has_got_past_it(reports: Reports) -> None:
    reports.instead["huge"] = lambda: [export("huge", raising(NotPerformed("down")))]
    reports.recover()
    with pytest.raises(ValueError, match="not stopped"):
        reports.park("last")
    reports.instead["huge"] = lambda: [export("huge", dict), export("zip", sys.exit)]
    reports.crash(4)
    reports.j.close()
    reports.start()
    assert [(each.reason, each.key) for each in reports.admin.status().cursors] == [("crashing", "zip")]

    reports.park("huge")
    reports.recover()

    assert reports.done == ["first", "last"]


@pytest.mark.parametrize("event, reason", [("first", "failed"), ("huge", "orphaned")])
def test_status_shows_a_failure_that_precedes_the_crash(reports: Reports, event: str, reason: str) -> None:
    reports.instead["huge"] = lambda: [export("huge", sys.exit)]
    reports.crash(4)
    reports.admin.move_cursor("exports", 0, **BY)
    reports.instead[event] = lambda: [export("first", unused()), export("new", raising(NotPerformed("down")))]

    reports.recover()

    assert [(each.op_id, each.reason) for each in reports.admin.status().cursors] == [(event, reason)]


def test_parked_event_is_no_longer_crashing(reports: Reports) -> None:
    reports.instead["huge"] = lambda: [export("huge", sys.exit)]
    reports.crash(4)

    reports.park("huge")

    assert not reports.admin.status().cursors[0].is_stuck


def test_ordinary_failure_after_interruptions_is_not_stuck_while_retries_remain(
    open_journal: Callable[..., Journal],
) -> None:
    j = Journal(open_journal()._handle)  # `SystemExit` would end the event loop of the async adapter.
    j.append("reports", {}, op_id="huge")
    for _ in range(3):
        with pytest.raises(SystemExit):
            j.recover("exports", intents=lambda _: [Intent("export", sys.exit, idempotent="forever")])
    failing = [Intent("export", lambda: 1 / 0, idempotent="forever")]
    admin = j.admin

    with j.consumer("exports", intents=lambda _: failing, retry=Retry(stuck_after=100, initial=3600, maximum=3600)):
        wait_until(lambda: "ZeroDivisionError" in (admin.status().cursors[0].error or ""))

    assert not admin.status().cursors[0].is_stuck


def test_suspect_waits_for_the_events_before_it(reports: Reports) -> None:
    reports.instead["huge"] = lambda: [export("huge", sys.exit)]
    reports.crash(3)
    reports.j.save_cursor("exports", 0, stream="reports")

    def export_slowly() -> None:
        time.sleep(0.05)  # Give the suspect time to start too early.
        reports.done.append("appendix")

    def note_start() -> list[Intent]:
        reports.done.append("suspect")
        return [export("huge", dict)]

    with_appendix = [export("first", unused()), export("appendix", export_slowly)]
    reports.instead = {"first": lambda: with_appendix, "huge": note_start}
    reports.j.recover("exports", intents=reports.intents, stream="reports", concurrency=4, ordered_by=None)

    assert reports.done == ["first", "appendix", "suspect", "last"]
