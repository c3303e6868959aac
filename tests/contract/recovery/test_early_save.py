"""A consumer saves its cursor in the write of an event's last outcome, unless that could lose something."""

from collections.abc import Iterator
from functools import partialmethod
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed
from journal._base.storage import Write
from journal._engine.consumers.concurrent.coordinator import Coordinator
from journal._engine.consumers.progress.cursor_rows import CursorView
from recovery.scheduling.scheduler import Scheduler
from tests.contract.recovery.payroll import BY, Payroll
from tests.support.races import Races
from tests.support.stubs import RecordingLogger, Stub
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

pytestmark = pytest.mark.usefixtures("no_timed_work")

WORKERS = pytest.mark.parametrize("concurrency", [1, 4])


@pytest.fixture
def shared(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """Return the positions that were added to the write of an outcome.

    A walk with several workers then doesn't save while an event is running, as it would on a slow machine.
    """
    positions: set[int] = set()
    add = CursorView._add_early_save

    def record(self: CursorView, *arguments: Any) -> Write:
        write = add(self, *arguments)
        if write.answer is not None:
            positions.add(write.answer.new.cursor)
        return write

    monkeypatch.setattr(CursorView, "_add_early_save", record)
    monkeypatch.setattr("journal._engine.consumers.concurrent.saver._CAUGHT_UP_SAVE_SECONDS", 3_600)
    return positions


@WORKERS
def test_lone_event_saves_its_cursor_with_its_outcome(payroll: Payroll, shared: set[int], concurrency: int) -> None:
    payroll.add("ann 1")
    with payroll.consumer(concurrency=concurrency):
        payroll.wait_for("ann 1")

    assert shared == {payroll.positions["ann 1"]}


@WORKERS
@pytest.mark.lmdb
def test_backlog_saves_its_cursor_only_with_the_last_outcome(
    payroll: Payroll, shared: set[int], concurrency: int
) -> None:
    payroll.add("ann 1", "ann 2")

    payroll.recover(concurrency=concurrency)

    assert shared == {payroll.positions["ann 2"]}


def test_cursor_does_not_pass_an_effect_that_is_orphaned_during_the_last_one(payroll: Payroll) -> None:
    payroll.add("ann 1")
    other = Journal(payroll.j._handle)  # `j` may be an adapter of the async API.
    slow = BlockingStub(TimeoutError())
    other_call = BackgroundCall(lambda: other.recover(0, intents=lambda _: [Intent("ann bonus", slow)]))
    slow.wait_until_entered()

    def let_the_bonus_time_out() -> None:
        slow.open()
        other_call.result()

    payroll.bank["ann 1"] = let_the_bonus_time_out

    stop = payroll.recover().stopped

    assert stop is not None
    assert (stop.reason, stop.key, payroll.paid) == ("orphaned", "ann bonus", ["ann 1"])
    assert payroll.j.cursor("wages") < payroll.positions["ann 1"]


@pytest.mark.slow
@pytest.mark.lmdb
def test_lone_events_of_several_workers_take_no_commit_for_the_cursor(
    payroll: Payroll, shared: set[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    settle = Stub(Scheduler.settle)
    monkeypatch.setattr(Scheduler, "settle", partialmethod(settle))

    def count_commits_after(number: int) -> int:
        """Pay a wage, and wait for its worker. The cursor moves earlier, even before its commit has been counted."""
        payroll.add(f"ann {number}")
        wait_until(lambda: settle.count == number)
        return payroll.j.store.stats().commits

    with payroll.consumer():
        counts = [count_commits_after(number) for number in range(1, 12)]
        payroll.wait_for("ann 11")

    assert counts[-1] - counts[0] == 10 * len(["event", "intent", "outcome"])


@pytest.mark.usefixtures("shared")
def test_workers_save_during_a_read_is_not_taken_for_another_calls_change(
    races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    follow_cursor = Stub(Coordinator._follow_cursor)
    monkeypatch.setattr(Coordinator, "_follow_cursor", lambda self: follow_cursor(self))  # noqa: PLW0108 - binds it
    log = RecordingLogger()

    def finish_effect() -> None:
        slow.open()
        wait_until(lambda: log.named("effect_accepted"))

    with journal.open(":memory:", logger=log) as j:
        payroll = Payroll(j, log)
        slow = payroll.slow_down("ann 1")
        payroll.add("ann 1")
        with payroll.consumer():
            slow.wait_until_entered()
            races.after(CursorView, "read", finish_effect)
            payroll.catch_up()

    assert follow_cursor.calls == []


def test_cursor_does_not_pass_an_earlier_event_that_is_running(payroll: Payroll, shared: set[int]) -> None:
    slow = payroll.slow_down("ann 1")
    payroll.add("ann 1", "bob 1")
    with payroll.consumer():
        wait_until(lambda: (record := payroll.j.get_effect("bob 1")) and record.phase == "accepted")
        cursor = payroll.j.cursor("wages")
        slow.open()

    assert cursor < payroll.positions["ann 1"]
    assert payroll.positions["bob 1"] not in shared


def test_cursor_does_not_pass_an_earlier_event_that_has_failed(payroll: Payroll, shared: set[int]) -> None:
    payroll.freeze("ann 1")
    payroll.add("ann 1")
    with payroll.consumer():
        payroll.wait_for_failure("ann 1")
        payroll.add("bob 1")
        payroll.wait_for("bob 1")

    assert payroll.j.cursor("wages") < payroll.positions["ann 1"]
    assert shared == set()


def test_retry_leaves_the_cursor_to_the_save_that_deletes_its_rows(payroll: Payroll, shared: set[int]) -> None:
    payroll.freeze("ann 1")
    payroll.add("ann 1")
    with payroll.consumer():
        payroll.wait_for_failure("ann 1")
        payroll.bank.clear()
        payroll.admin.retry_consumer("wages", **BY)
        payroll.wait_for("ann 1")

    assert shared == set()


@WORKERS
@pytest.mark.usefixtures("shared")
def test_cursor_does_not_pass_a_generator_that_was_interrupted(payroll: Payroll, concurrency: int) -> None:
    cursors: list[int] = []

    def intents(event: Committed) -> Iterator[Intent]:
        if not cursors:  # An operator's action makes the first intent fail, and the event starts again.
            cursors.append(0)
            payroll.admin.pause("wages", **BY)
            payroll.admin.resume("wages", **BY)
        yield payroll.intent("ann 1")
        cursors.append(payroll.j.cursor("wages"))
        yield payroll.intent("ann tax")

    payroll.add("ann 1")
    with payroll.consumer(intents=intents, concurrency=concurrency):
        payroll.wait_for("ann 1")

    assert max(cursors) < payroll.positions["ann 1"]
    assert payroll.paid == ["ann 1", "ann tax"]


@WORKERS
@pytest.mark.parametrize("action", ["rewind", "park", "resolve"])
def test_operators_action_during_the_effect_is_not_undone(
    payroll: Payroll, shared: set[int], concurrency: int, action: str
) -> None:
    slow = payroll.slow_down("bob 1")
    with payroll.consumer(concurrency=concurrency):
        payroll.add("cat 1")
        payroll.wait_for("cat 1")
        if action == "resolve":
            payroll.decline("ann 1")
        payroll.add("bob 1")
        slow.wait_until_entered()

        if action == "rewind":
            payroll.admin.move_cursor("wages", 0, force=True, **BY)
        elif action == "park":
            payroll.admin.park_event("wages", payroll.positions["bob 1"], force=True, **BY)
        else:
            payroll.admin.resolve("ann 1", NotPerformed("it was not paid"), resend=True, **BY)
        slow.open()
        payroll.catch_up()

        if action == "rewind":
            wait_until(lambda: payroll.asked.count("cat 1") == 2)
        elif action == "park":
            assert payroll.positions["bob 1"] not in shared
        else:
            wait_until(lambda: "ann 1" in payroll.paid)

    assert sorted(payroll.paid) == sorted(set(payroll.paid))


@WORKERS
@pytest.mark.postgres
@pytest.mark.slow
def test_failover_during_the_effect_keeps_the_cursor_out_of_its_outcome(
    postgres_url: str, shared: set[int], concurrency: int
) -> None:
    log = RecordingLogger()
    with journal.open(postgres_url, create=True, logger=log) as j:
        payroll = Payroll(j, log)
        slow = payroll.slow_down("ann 1")
        payroll.add("ann 1")
        with payroll.consumer(concurrency=concurrency):
            slow.wait_until_entered()
            store: Any = j._store
            store.mark_restored()
            slow.open()
            wait_until(lambda: (record := j.get_effect("ann 1")) and record.phase == "accepted")

    assert shared == set()
