"""`recover` with `keep_going`, and its `left`. The cases that involve a sleep are in `test_keep_going_outages.py`."""

import contextlib
import pickle
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Committed, Intent, Journal, Leftover, NotPerformed, RetryAfter, Settled
from journal._ops.reports import leftovers
from journal.errors import JournalClosedError
from tests.contract.recovery.rows import BY, DEFERRED, REJECTED, TIMES_OUT, Bank, states
from tests.support.interpreter import Interpreter, InterpreterError
from tests.support.races import Races
from tests.support.stubs import Clock, RecordingLogger
from tests.support.threads import BackgroundCall, wait_until

Open = Callable[..., Journal]
DAY = 86_400 * 10**9


class Script(Bank):
    def __init__(self, j: Journal) -> None:
        super().__init__()
        self.j = j
        self.other = Journal(j._handle)  # `j` may be an adapter of the async API.
        self.admin = self.other.admin

    def add(self, *rows: int, stream: str | None = None) -> list[int]:
        return [self.other.append(stream or f"row-{row}", row, op_id=str(row)).position for row in rows]

    def run(self, name: str = "payouts", **options: Any) -> Settled:
        defaults = {"intents": self.intents, "keep_going": True, "max_sleep": 0, "start": "beginning"}
        return self.j.recover(name, **defaults | options)

    def check(self, **options: Any) -> list[tuple[str, str, bool]]:
        """Run the script, and check that a status agrees with its result."""
        settled = self.run(**options)
        assert self.admin.status().needs_operator == any(each.needs_operator for each in settled.left)
        return states(settled)


@pytest.fixture
def script(open_journal: Open) -> Script:
    return Script(open_journal(logger=RecordingLogger()))


@pytest.mark.parametrize("concurrency", [1, 4])
def test_failure_blocks_only_its_own_stream(script: Script, concurrency: int) -> None:
    first, second = script.add(1, 2, stream="ann")
    script.add(3)
    script.fail([1], DEFERRED)

    settled = script.run(concurrency=concurrency)

    assert (script.paid, settled.ran) == ([3], 1)
    assert settled.left == (
        Leftover(first, "ann", "1", ("pay", 1), "failed", "NotPerformed: 451 try later", needs_operator=False),
        Leftover(second, "ann", "2", None, "blocked", "It waits for event '1' at position 1", needs_operator=False),
    )
    assert (settled.stopped.position, settled.stopped.reason) == (first, "failed")

    script.errors.clear()
    settled = script.run(concurrency=concurrency)
    assert (script.paid, settled.left, settled.stopped) == ([3, 1, 2], (), None)
    assert settled == script.other.cursor("payouts")


def test_failure_blocks_its_whole_group(script: Script) -> None:
    script.add(1, 2, 3, 4)
    script.fail([1], DEFERRED)

    assert [op_id for op_id, *_ in script.check(ordered_by=lambda event: event.data % 2)] == ["1", "3"]
    assert script.paid == [2, 4]


def test_event_that_an_effect_appends_is_finished_by_the_same_call(script: Script) -> None:
    script.add(1)
    script.before[1] = lambda: script.add(2)

    assert script.check() == []
    assert script.paid == [1, 2]


def test_single_worker_runs_in_the_callers_thread(script: Script) -> None:
    script.add(1)
    script.options["provider"] = "bank"
    threads = []
    script.before[1] = lambda: threads.append(threading.current_thread())

    script.other.recover("payouts", intents=script.intents, keep_going=True)

    assert threads == [threading.current_thread()]


def test_result_without_keep_going_has_no_left(script: Script) -> None:
    with pytest.raises(AttributeError, match="Pass keep_going=True"):
        _ = script.run(keep_going=False).left


def test_left_survives_pickling_and_prints_one_line_for_each_entry(script: Script) -> None:
    script.add(1)
    script.fail([1], REJECTED)

    (leftover,) = pickle.loads(pickle.dumps(script.run())).left

    assert str(leftover) == (
        "failed-permanently: effect ('pay', 1) in stream 'row-1' (position 1), needs an operator: "
        "RejectedError: no such account"
    )


@pytest.mark.invalid_input
def test_keep_going_needs_a_name_and_a_bool(script: Script) -> None:
    with pytest.raises(ValueError, match="keep_going needs a saved cursor"):
        script.j.recover(0, intents=script.intents, keep_going=True)
    with pytest.raises(TypeError, match="keep_going must be a bool"):
        script.run(keep_going="no")


# Owning the cursor


@pytest.fixture
def other_process(script: Script, path: Path | str) -> Iterator[Interpreter]:
    with contextlib.closing(Interpreter()) as process:
        process.run(f"j = journal.open({str(path)!r})")
        process.run("run = lambda: j.recover('payouts', intents=lambda _: [], keep_going=True, max_sleep=0)")
        yield process


def test_overlapping_run_of_the_same_handle_starts_nothing(script: Script) -> None:
    script.add(1, 2)
    overlaps = []
    script.before[1] = lambda: overlaps.append(BackgroundCall(script.run).result())

    assert script.check() == []

    assert (overlaps[0].stopped.reason, overlaps[0].ran) == ("in_flight", 0)
    assert states(overlaps[0]) == [("1", "waiting", False), ("2", "waiting", False)]


@pytest.mark.slow
def test_other_process_only_gets_the_cursor_after_the_call(script: Script, other_process: Interpreter) -> None:
    script.add(1)
    reasons = []

    def overlap() -> None:
        with pytest.raises(InterpreterError, match="ZeroDivisionError"):  # Saving this failure must keep the owner.
            other_process.run("j.recover('payouts', intents=lambda _: [1 / 0])")
        reasons.append(other_process.evaluate("run().stopped.reason"))

    script.before[1] = overlap
    assert (script.check(), reasons) == ([], ["in_flight"])

    script.add(2)
    assert other_process.evaluate("run().left") == []


def test_interrupted_call_releases_the_cursor(script: Script) -> None:
    script.add(1, 2)
    script.options["idempotent"] = "forever"
    script.fail([1], KeyboardInterrupt)
    with pytest.raises(KeyboardInterrupt):
        script.run()
    assert not script.admin.consumers()[0].is_running

    script.errors.clear()
    assert (script.check(), sorted(script.paid)) == ([], [1, 2])


def test_close_ends_the_call_between_two_events(script: Script) -> None:
    script.add(1, 2)
    closing = []

    def close() -> None:
        closing.append(BackgroundCall(script.other.close))
        wait_until(script.other._ctx.consumers["payouts"].control.is_stopping)

    script.before[1] = close
    with pytest.raises(JournalClosedError):
        script.other.recover("payouts", intents=script.intents, keep_going=True)

    closing[0].result()
    assert script.paid == [1]


def test_nothing_reports_a_missing_process_between_runs(script: Script, clock: Clock) -> None:
    script.add(1)
    script.fail([1], DEFERRED)
    script.run()
    script.add(2)

    clock.advance(DAY)

    assert [(each.reason, each.needs_operator) for each in script.admin.status().problems] == [("failed", False)]


def test_failure_of_an_earlier_plain_call_no_longer_blocks_all_streams(script: Script, clock: Clock) -> None:
    script.add(1)
    script.fail([1], DEFERRED)
    script.run()
    script.run(keep_going=False)
    clock.advance(DAY)

    assert script.check() == [("1", "failed", False)]


def test_paused_cursor_runs_nothing_and_lists_its_events(script: Script) -> None:
    script.run()
    script.add(1)
    script.admin.pause("payouts", **BY)

    settled = script.run(max_sleep=None)

    assert (settled.stopped.reason, states(settled), script.paid) == ("paused", [("1", "paused", False)], [])


# What needs an operator


@pytest.mark.slow
@pytest.mark.parametrize("provider", [None, "bank"])
def test_deferred_row_keeps_its_count_and_needs_an_operator_at_the_tenth_call(script: Script, provider: str) -> None:
    script.add(1)
    script.options["provider"] = provider
    script.fail([1], DEFERRED)

    assert [script.check()[0][2] for _ in range(10)] == [False] * 9 + [True]
    assert script.attempts[1] == 10


def test_exception_from_intents_blocks_its_row_until_it_is_fixed(script: Script) -> None:
    script.add(1, 2, stream="ann")
    script.add(3)

    def intents(event: Committed) -> list[Intent]:
        return {}["iban"] if event.data == 1 else script.intents(event)

    assert script.check(intents=intents) == [("1", "error", True), ("2", "blocked", True)]
    assert script.run(intents=intents).left[0].error == "KeyError: 'iban'"
    assert script.paid == [3]

    script.fail([1], DEFERRED)
    assert script.check() == [("1", "failed", False), ("2", "blocked", False)]


def test_conflict_blocks_only_its_row(script: Script) -> None:
    script.add(1, 2, 3)

    def intents(event: Committed) -> list[Intent]:
        return [Intent(("pay", max(event.data, 2)), lambda: script.pay(event.data), request=event.data)]

    assert script.check(intents=intents) == [("2", "conflict", True)]
    assert script.run(intents=intents).left[0].error.startswith("EffectConflictError: ")
    assert script.paid == [1, 3]


def test_orphan_blocks_only_its_row(script: Script) -> None:
    script.add(1)
    script.options["idempotent"] = "forever"
    script.fail([1], TIMES_OUT)
    script.run()
    script.add(2)

    assert script.check(intents=lambda event: script.intents(event) if event.data == 2 else []) == [
        ("1", "orphaned", True)
    ]
    assert script.paid == [2]


def test_event_that_is_not_ready_is_left_for_the_next_run(script: Script) -> None:
    script.add(1)

    def intents(_: Committed) -> list[Intent]:
        raise RetryAfter(3_600)

    assert script.check(intents=intents, max_sleep=None) == [("1", "waiting", False)]


def test_rejection_is_listed_by_every_run_until_it_is_dismissed(script: Script) -> None:
    script.add(1, 2)
    script.fail([1], REJECTED)

    assert script.check() == script.check() == [("1", "failed-permanently", True)]
    assert script.run().stopped is None

    (problem,) = script.admin.status().problems
    (dismissal,) = (each for each in problem.remedies if each.action == "dismiss_event")
    script.admin.dismiss_event(**dismissal.arguments, **BY)
    assert script.check() == []
    assert script.attempts[1] == 1


def test_resent_rejection_is_paid_by_the_next_run(script: Script) -> None:
    script.add(1)
    script.fail([1], REJECTED)
    script.run()
    script.admin.resolve(("pay", 1), NotPerformed("fixed"), resend=True, **BY)
    assert script.check() == [("1", "failed-permanently", True)]

    script.errors.clear()
    script.admin.resolve(("pay", 1), NotPerformed("fixed"), resend=True, **BY)
    assert (script.check(), script.paid) == ([], [1])


def test_rejection_that_is_resent_while_left_is_read_stays_listed(script: Script, races: Races) -> None:
    script.add(1)
    script.fail([1], REJECTED)
    resend = partial(script.admin.resolve, ("pay", 1), NotPerformed("fixed"), resend=True, **BY)
    races.before(leftovers, "find_failures", resend)

    assert states(script.run()) == [("1", "queued", False)]


@pytest.mark.slow
@pytest.mark.lmdb
def test_status_finds_a_rejection_behind_hundreds_of_dismissed_ones(script: Script) -> None:
    script.fail(range(261), REJECTED)
    script.add(*range(260), stream="old")
    for each in script.run().left:
        script.admin.dismiss_event("payouts", each.position, **BY)
    script.add(260)

    assert script.check() == [("260", "failed-permanently", True)]


def test_handled_rejection_is_not_listed(script: Script) -> None:
    script.add(1)
    script.options["on_permanent_failure"] = lambda _: []
    script.fail([1], REJECTED)

    assert script.check() == []


def test_passed_uncertain_effect_is_listed_until_it_is_resolved(script: Script) -> None:
    script.add(1)
    script.options["on_uncertain"] = "continue"
    script.fail([1], TIMES_OUT)
    script.run()

    assert script.check() == script.check() == [("1", "uncertain", True)]
    assert script.run().stopped is None

    script.admin.resolve(("pay", 1), Accepted(None), **BY)
    assert script.check() == []


def test_parked_event_needs_an_operator(script: Script) -> None:
    (position,) = script.add(1)
    script.fail([1], DEFERRED)
    script.run()
    script.admin.park_event("payouts", position, **BY)
    assert script.check() == [("1", "parked", True)]

    script.errors.clear()
    script.admin.retry_consumer("payouts", position=position, **BY)
    assert (script.check(), script.paid) == ([], [1])


def test_left_has_nothing_of_another_cursor(script: Script) -> None:
    script.add(1, 2)
    script.fail([1], REJECTED)
    script.fail([2], DEFERRED)
    script.run()

    assert script.run("receipts", intents=lambda _: []).left == ()


def test_both_cursors_list_the_rejection_of_a_shared_effect(script: Script) -> None:
    (position,) = script.add(1)
    script.options["shared"] = True
    script.fail([1], REJECTED)

    first, second = script.run().left, script.run("ledger").left

    assert first == second == script.run("ledger").left
    assert (first[0].state, script.attempts[1]) == ("failed-permanently", 1)
    script.admin.dismiss_event("payouts", position, **BY)
    assert script.check(name="ledger") == [("1", "failed-permanently", True)]
    script.admin.dismiss_event("ledger", position, **BY)
    assert script.check(name="ledger") == []


def test_second_cursor_finishes_its_event_once_the_shared_effect_was_resent(script: Script) -> None:
    (position,) = script.add(1)
    script.options["shared"] = True
    script.fail([1], REJECTED)

    def book(event: Committed) -> list[Intent]:
        return [*script.intents(event), Intent("book", lambda: script.pay(100))]

    script.run()
    script.run("ledger", intents=book)
    script.errors.clear()
    script.admin.resolve(("pay", 1), NotPerformed("fixed"), resend=True, **BY)
    assert script.run().left == ()
    assert script.check(name="ledger", intents=book) == [("1", "parked", True)]

    script.admin.retry_consumer("ledger", position=position, **BY)
    assert (script.check(name="ledger", intents=book), script.paid) == ([], [1, 100])
