"""What a consumer with several workers saves about its waiting events, and how other readers and operators use it."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Accepted, Committed, Intent, Journal, NotPerformed, RetryAfter, errors
from journal._base.format.packing import encode
from journal._base.format.tables import DEFERRED_EVENTS, FAILED_EVENTS, RESOLVED_EVENTS, WAITING
from journal._base.storage import Write, scan_all
from journal._base.support.times import to_datetime
from journal._engine.consumers.concurrent.saver import Saver
from journal._engine.consumers.progress import deferred
from journal._engine.consumers.progress.cursor_rows import CursorView
from journal._engine.consumers.repairs.known_actions import KnownActions
from journal._engine.log.cursors import cursor_key, read_row
from recovery.halts import Halts
from tests.contract.recovery.payroll import BY, HOUR, QUICK, Declined, Payroll
from tests.support.async_adapter import blocking
from tests.support.races import Races
from tests.support.rows import commit
from tests.support.stubs import Clock, RecordingLogger, Stub, raising
from tests.support.threads import BackgroundCall, wait_until

READERS = ["recover", "one worker", "several workers"]


def stored_rows(payroll: Payroll) -> list[bytes]:
    return [row.value for row in scan_all(blocking(payroll.j)._store, WAITING)]


def finish(payroll: Payroll, reader: str, **options: Any) -> None:
    """Let a reader handle all events that are left."""
    payroll.bank.clear()
    if reader == "recover":
        assert payroll.recover(**options).stopped is None
    else:
        with payroll.consumer(concurrency=1 if reader == "one worker" else 4, **options):
            payroll.j.wait_for_cursor("wages", payroll.j.head())


# Storage


def test_healthy_consumer_writes_no_rows(payroll: Payroll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.scheduler.SLOW_SECONDS", HOUR)
    written: set[bytes] = set()
    new_write = CursorView._write

    def record(*arguments: Any) -> Write:
        write = new_write(*arguments)
        written.update(key for key, _ in write.rows)
        return write

    monkeypatch.setattr(CursorView, "_write", record)
    with payroll.consumer():
        payroll.add("ann 1", "ann 2", "bob 1")
        wait_until(lambda: payroll.j.cursor("wages") >= payroll.positions["bob 1"])

    assert written == {cursor_key("wages")}


@pytest.mark.parametrize("reader", READERS)
def test_next_reader_gets_only_the_waiting_events_and_the_new_ones(payroll: Payroll, reader: str) -> None:
    payroll.block_ann()
    payroll.add("ann 3")

    finish(payroll, reader)

    assert payroll.asked == payroll.paid == ["ann 1", "ann 2", "ann 3"]


@pytest.mark.parametrize("reader", READERS)
def test_cursor_passes_the_settled_events_after_the_last_waiting_one(payroll: Payroll, reader: str) -> None:
    payroll.block_ann()

    finish(payroll, reader)
    assert payroll.j.cursor("wages") >= payroll.positions["bob 2"]
    finish(payroll, "one worker" if reader == "recover" else reader)
    with payroll.consumer(concurrency=4 if reader == "several workers" else 1):
        payroll.catch_up()

    assert stored_rows(payroll) == []


def test_recover_stops_at_a_waiting_event_that_fails_again(payroll: Payroll) -> None:
    payroll.block_ann()
    payroll.add("bob 3")
    payroll.bank.clear()
    payroll.freeze("ann 2")

    settled = payroll.recover()

    assert settled.stopped
    assert (settled, settled.stopped.op_id) == (payroll.positions["ann 2"] - 1, "ann 2")
    assert payroll.paid == ["ann 1"]


def test_failure_is_saved_before_it_is_logged(open_journal: Callable[..., Journal]) -> None:
    saved = []

    def on_line(line: Any) -> None:
        if line.event == "consumer_failed":
            saved.extend(stored_rows(payroll))

    log = RecordingLogger(on_line)
    payroll = Payroll(open_journal(logger=log), log)
    payroll.block_ann()

    assert any(saved)


def test_failure_is_saved_at_once_although_the_workers_stay_busy(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.consumers.concurrent.saver.SAVE_SECONDS", HOUR)
    monkeypatch.setattr("journal._engine.consumers.concurrent.saver._CAUGHT_UP_SAVE_SECONDS", HOUR)
    slow = payroll.slow_down("bob")
    payroll.freeze("ann")
    payroll.add("bob 1", "ann 1")

    with payroll.consumer():
        payroll.wait_for_failure("ann 1")
        slow.open()


def test_start_computes_the_groups_again(payroll: Payroll) -> None:
    payroll.block_ann()

    with payroll.consumer(ordered_by=None):
        payroll.wait_for("ann 2")
        assert payroll.wait_for_failure("ann 1")["attempt"] == 2


@pytest.mark.parametrize("reader", READERS)
def test_every_reader_keeps_a_retry_after(payroll: Payroll, clock: Clock, reader: str) -> None:
    payroll.freeze("cat")
    payroll.add("cat 1")
    payroll.block_ann(RetryAfter(HOUR))
    payroll.bank.clear()

    if reader == "recover":
        stop = payroll.recover().stopped
        assert stop
        assert (stop.op_id, stop.retry_at) == ("ann 1", to_datetime(clock.now + HOUR * 10**9))
    else:
        with payroll.consumer(concurrency=1 if reader == "one worker" else 4):
            wait_until(lambda: payroll.log.named("recovery_settled") + payroll.log.named("recovery_stopped"))
    assert payroll.calls == ["cat 1"]

    clock.advance(HOUR * 10**9)
    finish(payroll, reader)
    assert payroll.paid == ["cat 1", "ann 1", "ann 2"]


@pytest.mark.parametrize("is_running", [False, True])
def test_consumer_keeps_the_retry_after_that_recover_has_met(payroll: Payroll, is_running: bool) -> None:
    if is_running:
        payroll.block_ann()
    else:
        payroll.add("ann 1", "ann 2")

    with contextlib.ExitStack() as stack:
        if is_running:
            stack.enter_context(payroll.consumer())
            payroll.wait_for_failure("ann 1")
        payroll.freeze("ann 1", error=RetryAfter(HOUR))
        payroll.recover()
        payroll.start_counting()
        if is_running:
            payroll.catch_up()
    for _ in range(2):
        with payroll.consumer(retry=QUICK):
            payroll.catch_up()

    assert payroll.calls == []


def test_slow_event_lets_the_later_ones_be_saved_as_settled(payroll: Payroll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.scheduler.SLOW_SECONDS", 0.02)
    slow = payroll.slow_down("ann 1")
    payroll.add("ann 1", "bob 1")

    with payroll.consumer():
        payroll.wait_for("bob 1")
        with pytest.raises(TimeoutError):
            payroll.j.wait_for_cursor("wages", payroll.positions["ann 1"], timeout=0, only=True)
        with pytest.raises(TimeoutError):
            payroll.j.wait_for_cursor("wages", payroll.positions["bob 1"], timeout=0)
        slow.open()
        payroll.wait_for("ann 1")


@pytest.mark.parametrize("change", ["rewind", "save_cursor", "delete"])
def test_cursor_that_is_replaced_reads_all_events_again(payroll: Payroll, change: str) -> None:
    payroll.add("cat 1")
    payroll.block_ann()

    if change == "save_cursor":
        payroll.j.save_cursor("wages", 0)
    else:
        payroll.admin.move_cursor("wages", 0 if change == "rewind" else None, **BY)
    assert change == "save_cursor" or stored_rows(payroll) == []
    with payroll.consumer():
        payroll.wait_for("bob 2")
        assert payroll.wait_for_failure("ann 1")["attempt"] == 1

    assert sorted(payroll.asked) == ["ann 1", "bob 1", "bob 2", "cat 1"]


@pytest.mark.parametrize("change", ["save_cursor", "move"])
def test_running_consumer_starts_again_if_its_cursor_is_replaced(payroll: Payroll, change: str) -> None:
    payroll.add("cat 1")
    payroll.block_ann()
    payroll.freeze("ann 2")

    with payroll.consumer():
        payroll.wait_for_failure("ann 1")
        payroll.freeze("dan")
        payroll.add("dan 1")
        payroll.wait_for_failure("dan 1")
        if change == "save_cursor":
            payroll.j.save_cursor("wages", payroll.j.cursor("wages"))
        else:
            payroll.admin.move_cursor("wages", payroll.positions["bob 1"], **BY)
        payroll.wait_for_failure("dan 1", 2)

    assert ("bob 2" in payroll.asked) == (change != "move")


def test_cursor_that_is_moved_as_the_consumer_starts_passes_its_events(payroll: Payroll, races: Races) -> None:
    payroll.block_ann()
    payroll.bank.clear()
    payroll.add("cat 1")
    races.before(KnownActions, "read", lambda: payroll.admin.move_cursor("wages", payroll.positions["cat 1"], **BY))

    with payroll.consumer():
        payroll.catch_up()

    assert payroll.asked == []


@pytest.mark.slow
def test_recover_frees_only_the_streams_whose_failures_it_has_passed(payroll: Payroll) -> None:
    payroll.block_ann()
    payroll.freeze("cat")
    payroll.add("cat 1")

    with payroll.consumer():
        payroll.wait_for_failure("ann 1")
        payroll.wait_for_failure("cat 1")
        del payroll.bank["ann 1"]
        payroll.recover()
        payroll.start_counting()
        payroll.add("ann 3")
        payroll.wait_for("ann 3")
        payroll.catch_up()

    assert payroll.calls == ["ann 3"]


def test_stop_saves_the_event_that_ends_last(payroll: Payroll) -> None:
    payroll.block_ann()

    with payroll.consumer():
        control = payroll.j._ctx.consumers["wages"].control
        payroll.bank["bob 3"] = partial(wait_until, control.is_stopping)
        payroll.add("bob 3")
        wait_until(lambda: "bob 3" in payroll.calls)

    payroll.j.wait_for_cursor("wages", payroll.positions["bob 3"], timeout=0, only=True)


def test_stop_neither_fails_nor_passes_the_events_that_it_interrupts(payroll: Payroll, races: Races) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [*payroll.intents(event), payroll.intent(f"{event.stream} tax")]

    other = Journal(payroll.j._handle)
    slow = payroll.slow_down("elsewhere")
    elsewhere = BackgroundCall(lambda: other.effect("ann 1", run=slow))
    slow.wait_until_entered()
    later = payroll.slow_down("bob 1")
    races.after(Halts, "_add", later.open)
    payroll.add("ann 1", "bob 1")

    with payroll.consumer(intents=intents):
        later.wait_until_entered()
    slow.open()
    elsewhere.result()

    assert (payroll.failures(), payroll.j.cursor("wages")) == ([], 0)


def test_start_does_not_read_a_waiting_event_that_was_parked(payroll: Payroll) -> None:
    payroll.block_ann()
    payroll.admin.park_event("wages", payroll.positions["ann 2"], force=True, **BY)
    ordered_by = Stub("all")

    with payroll.consumer(ordered_by=ordered_by):
        payroll.wait_for_failure("ann 1")

    assert ordered_by.count == 1


def test_forward_move_counts_and_skips_only_the_waiting_events(payroll: Payroll) -> None:
    payroll.block_ann()

    move = payroll.admin.move_cursor("wages", payroll.positions["bob 1"], **BY)
    finish(payroll, "several workers")

    assert (move.events, payroll.asked) == (1, ["ann 2"])
    assert stored_rows(payroll) == []


@pytest.mark.lmdb
def test_backup_keeps_which_events_wait(payroll: Payroll, open_journal: Callable[..., Journal], tmp_path: Path) -> None:
    payroll.block_ann()
    payroll.j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", tmp_path / "restored")
    restored = Payroll(open_journal(tmp_path / "restored"), payroll.log)
    restored.options |= {"reconcile": raising(NotPerformed("not found")), "on_uncertain": "continue"}
    restored.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")

    assert list(restored.j.store.verify()) == []
    restored.recover()

    assert restored.asked == ["ann 1", "ann 2"]


@pytest.mark.parametrize(
    "key,value",
    [
        (deferred.row_key(FAILED_EVENTS, "wages", 1), b"\x01"),
        (deferred.row_key(DEFERRED_EVENTS, "wages", 1_000), b""),
        (deferred.row_key(WAITING + b"x", "wages", 1), b""),
        (RESOLVED_EVENTS + b"wages" + (1).to_bytes(8), b""),
    ],
    ids=["value", "position", "kind", "name"],
)
def test_verify_finds_a_malformed_row(payroll: Payroll, key: bytes, value: bytes) -> None:
    payroll.block_ann()
    assert list(payroll.j.store.verify()) == []

    commit(blocking(payroll.j), rows=[(key, value)])

    assert len(list(payroll.j.store.verify())) == 1


@pytest.mark.parametrize("facade_name", ["sync"])
@pytest.mark.parametrize("step", ["read_positions", "settled_through"])
def test_recover_starts_again_if_the_rows_are_deleted_while_it_reads_them(
    payroll: Payroll, races: Races, step: str
) -> None:
    def save_as_the_previous_version() -> None:
        j = blocking(payroll.j)
        row = read_row(j._store, "wages")
        assert row
        commit(j, rows=[(cursor_key("wages"), encode(replace(row, read_through=None)))])
        j._run(deferred.delete_void_rows("wages"))

    payroll.block_ann()
    races.before(deferred, step, save_as_the_previous_version)
    if step == "settled_through":
        payroll.recover()

    finish(payroll, "recover")

    assert payroll.paid == ["ann 1", "ann 2"]


# Resends


@contextlib.contextmanager
def with_failing_resend(payroll: Payroll, error: Exception | None = None) -> Iterator[None]:
    """Run a consumer in which "ann 2" waits for the resend of "ann 1", which lies before the cursor."""
    with payroll.consumer():
        payroll.decline("ann 1")
        payroll.freeze("ann 1", error=error)
        payroll.resend("ann 1")
        payroll.wait_for_failure("ann 1")
        payroll.add("ann 2", "bob 1")
        payroll.wait_for("bob 1")
        payroll.start_counting()
        yield


def last_action(payroll: Payroll) -> str:
    return payroll.admin.status().cursors[0].actions[-1].action


def test_resend_holds_its_stream_and_backs_off_like_any_event(payroll: Payroll) -> None:
    with with_failing_resend(payroll):
        assert last_action(payroll) == "retry"
        payroll.bank["ann 1"] = Stub(NotPerformed("down"), None)

    with payroll.consumer(retry=QUICK):
        payroll.wait_for("ann 2")

    assert payroll.calls == ["ann 1", "ann 1", "ann 2"]
    assert (last_action(payroll), stored_rows(payroll)) == ("ran", [])


def test_resends_of_different_streams_do_not_wait_for_each_other(payroll: Payroll) -> None:
    with with_failing_resend(payroll):
        payroll.decline("cat 1")
        payroll.resend("cat 1")
        wait_until(lambda: last_action(payroll) == "ran")

    assert payroll.paid == ["cat 1"]


def test_resend_that_is_refused_again_is_listed_and_frees_its_stream(payroll: Payroll) -> None:
    with with_failing_resend(payroll):
        payroll.freeze("ann 1", error=Declined())
        assert payroll.admin.retry_consumer("wages", **BY)
        payroll.wait_for("ann 2")

    (parked,) = payroll.admin.status().cursors[0].parked
    assert (parked.action, parked.key) == ("failed", "ann 1")


def test_answer_for_an_uncertain_resend_frees_its_stream_at_once(payroll: Payroll) -> None:
    with with_failing_resend(payroll, TimeoutError()):
        record = payroll.j.get_effect("ann 1")
        assert record
        payroll.admin.resolve("ann 1", Accepted(None), expected_position=record.position, **BY)
        payroll.wait_for("ann 2")

    assert payroll.calls == ["ann 2"]


@pytest.mark.parametrize("moment", ["during the next effect", "before the save"])
def test_answer_for_an_effect_that_a_resend_has_passed_sends_it_again(
    payroll: Payroll, races: Races, moment: str
) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [*payroll.intents(event), payroll.intent("ann tax")] if event.stream == "ann" else []

    def answer() -> None:
        # `payroll.j` may need the event loop, which is blocked during the race.
        position = payroll.j.store.history("ann 1")[-1].position
        payroll.admin.resolve("ann 1", NotPerformed("no trace"), expected_position=position, resend=True, **BY)

    payroll.options["on_uncertain"] = "continue"
    tax = payroll.slow_down("ann tax")

    with payroll.consumer(intents=intents, retry=QUICK):
        payroll.decline("ann 1")
        payroll.bank["ann 1"] = Stub(TimeoutError(), None)
        payroll.resend("ann 1")
        tax.wait_until_entered()
        if moment == "before the save":
            races.after(Saver, "add_result", answer)
        else:
            answer()
            payroll.catch_up()
        tax.open()
        wait_until(lambda: last_action(payroll) == "ran")

    assert payroll.paid == ["ann tax", "ann 1"]


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["effect", "intents"])
def test_recover_at_another_workers_startup_stops_at_a_resend_that_fails(payroll: Payroll, failure: str) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        if (failure, event.op_id) == ("intents", "ann 1"):
            raise KeyError("ann")
        return payroll.intents(event)

    with with_failing_resend(payroll):
        stop = payroll.recover(intents=intents).stopped
        assert stop
        assert (stop.op_id, stop.reason, last_action(payroll)) == ("ann 1", "failed", "retry")
        assert "ann 2" not in payroll.asked

        payroll.bank.clear()
        assert payroll.recover().stopped is None
        payroll.add("ann 3")
        payroll.wait_for("ann 3")

    assert payroll.paid == ["ann 1", "ann 2", "ann 3"]


@pytest.mark.parametrize("met_by", ["consumer", "recover"])
def test_recover_keeps_the_retry_after_of_a_resend_until_it_is_dismissed(payroll: Payroll, met_by: str) -> None:
    with with_failing_resend(payroll, RetryAfter(HOUR) if met_by == "consumer" else None):
        payroll.freeze("ann 1", error=RetryAfter(HOUR))

    for _ in range(2):
        assert payroll.recover().stopped
    assert payroll.calls == ([] if met_by == "consumer" else ["ann 1"])

    payroll.admin.dismiss_event("wages", payroll.positions["ann 1"], **BY)
    assert payroll.recover().stopped is None
    assert payroll.paid == ["ann 2"]


def test_single_worker_keeps_the_retry_after_of_a_resend_without_followers(payroll: Payroll) -> None:
    with payroll.consumer():
        payroll.decline("ann 1")
        payroll.freeze("ann 1", error=RetryAfter(HOUR))
        payroll.resend("ann 1")
        payroll.wait_for_failure("ann 1")
    payroll.start_counting()

    with payroll.consumer(concurrency=1):
        wait_until(lambda: payroll.log.named("recovery_stopped"))

    assert payroll.calls == []


def fail_a_resend_in_recover(payroll: Payroll) -> None:
    """Leave "ann 1" marked as a failed retry, with "ann 2" and "bob 1" unread."""
    payroll.freeze("ann 1", error=Declined())
    payroll.add("ann 1")
    payroll.recover()
    payroll.freeze("ann 1")
    payroll.resend("ann 1")
    payroll.recover()
    assert last_action(payroll) == "failed"
    payroll.bank.clear()
    payroll.add("ann 2", "bob 1")
    payroll.start_counting()


@pytest.mark.parametrize("action", ["retry", "dismiss", "erase"])
def test_retry_that_was_marked_as_failed_holds_its_stream_without_attempts(payroll: Payroll, action: str) -> None:
    fail_a_resend_in_recover(payroll)
    position = payroll.positions["ann 1"]

    with payroll.consumer(retry=QUICK):
        payroll.wait_for("bob 1")
        stop = payroll.recover().stopped
        assert stop
        assert (stop.position, payroll.asked) == (position, ["bob 1"])

        if action == "retry":
            payroll.admin.retry_consumer("wages", position=position, **BY)
        elif action == "dismiss":
            payroll.admin.dismiss_event("wages", position, **BY)
        else:
            payroll.j.store.compact("ann", position, past_cursors=["wages"])
        payroll.wait_for("ann 2")

    assert payroll.paid[1:] == (["ann 1", "ann 2"] if action == "retry" else ["ann 2"])


@pytest.mark.slow
@pytest.mark.parametrize("reader", READERS)
def test_resend_after_the_cursor_goes_before_the_waiting_events_of_its_stream(payroll: Payroll, reader: str) -> None:
    payroll.block_ann()
    with payroll.consumer():
        payroll.decline("cat 1")
        payroll.freeze("cat 2")
        payroll.add("cat 2")
        payroll.wait_for_failure("cat 2")
    payroll.resend("cat 1")

    finish(payroll, reader)

    assert [wage for wage in payroll.paid if "cat" in wage] == ["cat 1", "cat 2"]


def test_queued_resend_of_an_unread_event_runs_in_its_place(payroll: Payroll) -> None:
    payroll.recover()
    payroll.add("bob 1", "bob 2", "bob 3", "ann 1", "ann 2", "ann 3")
    payroll.admin.park_event("wages", payroll.positions["ann 2"], force=True, **BY)
    payroll.admin.retry_consumer("wages", position=payroll.positions["ann 2"], **BY)

    finish(payroll, "several workers")

    assert [wage for wage in payroll.paid if "ann" in wage] == ["ann 1", "ann 2", "ann 3"]
    assert last_action(payroll) == "ran"


def test_single_worker_keeps_new_events_behind_a_resend_that_several_workers_have_left(payroll: Payroll) -> None:
    with payroll.consumer():
        payroll.decline("ann 1")
    payroll.freeze("ann 1")
    payroll.resend("ann 1")
    payroll.add("ann 2")

    with payroll.consumer(concurrency=1):
        wait_until(payroll.failures)

    assert (payroll.paid, last_action(payroll)) == ([], "retry")


# Other actions


@pytest.mark.parametrize("action", ["park", "retry", "retry all", "resolve"])
def test_action_takes_effect_while_another_streams_call_hangs(payroll: Payroll, action: str) -> None:
    hanging = payroll.slow_down("bob")
    payroll.freeze("ann 1", error=TimeoutError() if action == "resolve" else RetryAfter(HOUR))
    payroll.add("bob 1", "ann 1", "ann 2")
    position = payroll.positions["ann 1"]

    with payroll.consumer():
        hanging.wait_until_entered()
        payroll.wait_for_failure("ann 1")
        del payroll.bank["ann 1"]
        if action == "park":
            payroll.admin.park_event("wages", position, **BY)
        elif action == "resolve":
            payroll.admin.resolve("ann 1", NotPerformed("it was not paid"), **BY)
        else:
            assert payroll.admin.retry_consumer("wages", position=position if action == "retry" else None, **BY)
        wait_until(lambda: "ann 2" in payroll.paid)
        hanging.open()

    assert payroll.paid == ([] if action == "park" else ["ann 1"]) + ["ann 2", "bob 1"]


def test_retry_that_is_requested_during_an_attempt_follows_that_attempt(payroll: Payroll) -> None:
    payroll.block_ann()
    slow = payroll.slow_down("ann 1", NotPerformed("the account is frozen"))

    with payroll.consumer():
        slow.wait_until_entered()
        payroll.admin.retry_consumer("wages", position=payroll.positions["ann 1"], **BY)
        payroll.catch_up()
        slow.open()

        assert payroll.wait_for_failure("ann 1", 2)["attempt"] == 3


def test_answered_event_without_an_order_starts_only_once(payroll: Payroll) -> None:
    payroll.freeze("ann 1", error=TimeoutError())
    payroll.add("ann 1")

    with payroll.consumer(ordered_by=None):
        payroll.wait_for_failure("ann 1")
        payroll.bank.clear()
        payroll.admin.resolve("ann 1", NotPerformed("it was not paid"), **BY)
        payroll.wait_for("ann 1")
        payroll.catch_up()

    assert payroll.asked == ["ann 1", "ann 1"]


@pytest.mark.slow
def test_resend_without_an_order_does_not_run_beside_itself_if_it_is_requested_again(payroll: Payroll) -> None:
    with payroll.consumer(ordered_by=None):
        payroll.decline("ann 1")
        payroll.start_counting()
        slow = payroll.slow_down("ann 1")
        payroll.resend("ann 1")
        slow.wait_until_entered()

        payroll.admin.retry_consumer("wages", position=payroll.positions["ann 1"], **BY)
        payroll.catch_up()
        asked_meanwhile = payroll.asked.copy()
        slow.open()
        wait_until(lambda: last_action(payroll) == "ran")

    assert asked_meanwhile == ["ann 1"]
    assert payroll.paid == ["ann 1"]


@pytest.mark.slow
def test_answer_goes_before_the_other_retries(payroll: Payroll) -> None:
    with payroll.consumer():
        for name in ("ann", "bob", "cat", "dan"):
            payroll.freeze(name)
            payroll.add(f"{name} 1")
            payroll.wait_for_failure(f"{name} 1")
            payroll.add(f"eve {name}")
            payroll.wait_for(f"eve {name}")
    slow = payroll.slow_down("ann")
    payroll.start_counting()

    with payroll.consumer(concurrency=2):
        slow.wait_until_entered()
        payroll.admin.retry_consumer("wages", position=payroll.positions["dan 1"], **BY)
        payroll.catch_up()
        slow.open()
        payroll.wait_for_failure("dan 1")

    assert payroll.calls[:2] == ["ann 1", "dan 1"]


@pytest.mark.parametrize("form", [list, iter])
@pytest.mark.parametrize("parked", ["ann 1", "bob 1"])
def test_running_event_starts_again_after_an_action_unless_that_parks_it(
    payroll: Payroll, form: Callable[[Any], Iterable[Intent]], parked: str
) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        return form([*payroll.intents(event), *([payroll.intent("ann tax")] if event.stream == "ann" else [])])

    slow = [payroll.slow_down("ann 1"), payroll.slow_down("bob 1")]
    payroll.add("bob 1", "ann 1", "ann 2")
    with payroll.consumer(intents=intents):
        for each in slow:
            each.wait_until_entered()
        payroll.admin.park_event("wages", payroll.positions[parked], force=True, **BY)
        payroll.add("cat 1")
        wait_until(lambda: "cat 1" in payroll.paid)
        for each in slow:
            each.open()
        payroll.wait_for("ann 2")

    paid = [wage for wage in payroll.paid if "ann" in wage]
    assert paid == (["ann 1", "ann 2", "ann tax"] if parked == "ann 1" else ["ann 1", "ann tax", "ann 2"])
    assert payroll.failures() == []


@pytest.mark.slow
def test_answer_without_a_resend_does_not_send_a_refusal_that_the_consumer_has_passed(payroll: Payroll) -> None:
    payroll.block_ann()
    with payroll.consumer():
        payroll.decline("cat 1")
        payroll.admin.resolve("cat 1", NotPerformed("the card was replaced"), **BY)
        payroll.catch_up()
    finish(payroll, "several workers")

    assert payroll.calls.count("cat 1") == 1
    assert [each.op_id for each in payroll.admin.status().cursors[0].parked] == ["cat 1"]


def test_answer_for_an_event_whose_end_was_not_saved_yet_runs_it_again(payroll: Payroll, races: Races) -> None:
    payroll.bank["ann 1"] = Stub(Declined(), None)
    payroll.add("ann 1")
    races.before(Saver, "_next_row", lambda: payroll.admin.resolve("ann 1", NotPerformed("no"), **BY))

    with payroll.consumer():
        wait_until(lambda: payroll.paid)
        payroll.wait_for("ann 1")

    assert stored_rows(payroll) == []


def test_answers_of_the_program_leave_the_delay_between_attempts(payroll: Payroll) -> None:
    def on_unresolved(intent: Intent, record: Any) -> str:
        if record is not None and record.phase == "intent":
            payroll.j.admin.resolve(
                intent.key, NotPerformed("no"), expected_position=record.position, actor="ann", reason="asked"
            )
        return "retry"

    payroll.block_ann(TimeoutError())

    with payroll.consumer(on_unresolved=on_unresolved):
        payroll.wait_for_failure("ann 1")
        payroll.catch_up()

    assert payroll.calls == ["ann 1"]


def test_park_and_dismissal_ask_whether_the_consumer_has_passed_the_event(payroll: Payroll) -> None:
    payroll.block_ann()
    with payroll.consumer():
        payroll.freeze("cat 1")
        payroll.add("cat 1")
        payroll.wait_for_failure("cat 1")
    admin, positions = payroll.admin, payroll.positions

    with pytest.raises(ValueError, match="is not stopped at"):
        admin.park_event("wages", positions["bob 1"], force=True, **BY)
    with pytest.raises(ValueError, match="use force"):
        admin.park_event("wages", positions["ann 2"], **BY)
    assert not admin.dismiss_event("wages", positions["cat 1"], **BY)
    assert not admin.retry_consumer("wages", position=positions["ann 2"], **BY)


def test_park_needs_force_only_for_the_events_own_doubt(payroll: Payroll) -> None:
    payroll.block_ann(TimeoutError())
    with payroll.consumer():
        payroll.freeze("cat 1")
        payroll.add("cat 1")
        payroll.wait_for_failure("cat 1")

    payroll.admin.park_event("wages", payroll.positions["cat 1"], **BY)
    with pytest.raises(errors.EffectConflictError, match="may have happened"):
        payroll.admin.park_event("wages", payroll.positions["ann 1"], **BY)


@pytest.mark.parametrize("removal", ["erase", "reset"])
def test_blocked_stream_keeps_only_its_own_events_from_being_removed(payroll: Payroll, removal: str) -> None:
    def remove(stream: str) -> object:
        return payroll.j.store.reset(stream) if removal == "reset" else payroll.admin.erase_stream(stream, **BY)

    payroll.block_ann()

    remove("bob")
    with pytest.raises(errors.InvalidCompactionError, match="has not reached"):
        remove("ann")
    finish(payroll, "several workers")

    assert payroll.paid == ["ann 1", "ann 2"]


def test_erasure_clears_the_errors_of_waiting_events(payroll: Payroll) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        if event.stream == "ann":
            raise KeyError("bob's address")
        return payroll.intents(event)

    payroll.add("ann 1", "bob 1")
    with payroll.consumer(intents=intents):
        payroll.wait_for("bob 1")
        assert b"address" in b"".join(stored_rows(payroll))

        payroll.admin.erase_stream("bob", **BY)
        payroll.add("ann 2")  # This makes the consumer write the row again.
        payroll.catch_up()

    assert b"address" not in b"".join(stored_rows(payroll))


@pytest.mark.parametrize("past_cursors", [[], ["wages"]])
def test_compaction_cannot_pass_a_cursor_with_waiting_events(payroll: Payroll, past_cursors: list[str]) -> None:
    payroll.block_ann()

    with pytest.raises(errors.InvalidCompactionError, match="has events that wait"):
        payroll.j.store.compact("bob", payroll.positions["bob 2"], past_cursors=past_cursors)


@pytest.mark.parametrize("is_running", [False, True])
def test_waiting_event_that_the_previous_version_has_compacted_is_an_error(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch, is_running: bool
) -> None:
    monkeypatch.setattr("journal._ops.retention.compaction._Compaction._check_cursors", Stub(None))
    payroll.block_ann()

    with contextlib.ExitStack() as stack:
        if is_running:
            stack.enter_context(payroll.consumer())
            payroll.wait_for_failure("ann 1")
        payroll.j.store.compact("ann", payroll.positions["ann 1"])
        payroll.admin.retry_consumer("wages", **BY)
        if not is_running:
            stack.enter_context(payroll.consumer())
        wait_until(lambda: any("CompactedCursorError" in fields.get("error", "") for fields in payroll.failures()))

    assert payroll.paid == []
