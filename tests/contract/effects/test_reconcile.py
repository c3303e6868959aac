"""The signal and deadline of `reconcile`."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Attempt, EffectUnresolvedError, Found, Journal, NotPerformed, Uncertain, current_attempt
from tests.support.journals import leave_failed, leave_open, phases
from tests.support.stubs import START, START_TIME, Boom, Clock, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_for


def test_lookup_sees_key_attempt_and_first_timestamp(j: Journal, clock: Clock) -> None:
    leave_failed(j, ("k", 1))
    clock.advance()
    leave_open(j, ("k", 1))
    seen: list[Attempt] = []

    j.effect(("k", 1), run=unused(), reconcile=lambda: seen.append(current_attempt()))

    (attempt,) = seen
    assert (attempt.key, attempt.attempt, attempt.signal.first_at) == (("k", 1), 2, START_TIME)
    assert type(attempt.key) is tuple


def test_signal_deadline_uses_monotonic_clock(j: Journal) -> None:
    leave_open(j, "k")
    before = time.monotonic()
    reconcile = Stub(lambda: current_attempt().signal.deadline)

    outcome = j.effect("k", run=unused(), reconcile=reconcile, reconcile_timeout=100.5)

    assert isinstance(outcome, Accepted)
    assert before + 100.5 <= outcome.proof <= time.monotonic() + 100.5


def test_signal_is_not_cancelled_before_the_deadline(j: Journal) -> None:
    leave_open(j, "k")

    def reconcile() -> list[bool]:
        signal = current_attempt().signal
        return [signal.cancelled, signal.wait(0), signal.wait(0.01), signal.cancelled]

    outcome = j.effect("k", run=unused(), reconcile=reconcile)

    assert outcome == Accepted([False, False, False, False], "reconcile")


def test_default_deadline_is_thirty_seconds(j: Journal) -> None:
    leave_open(j, "k")
    before = time.monotonic()

    outcome = j.effect("k", run=unused(), reconcile=lambda: current_attempt().signal.deadline)

    assert isinstance(outcome, Accepted)
    assert before + 30 <= outcome.proof <= time.monotonic() + 30


def time_out_reconcile(
    j: Journal, answer: Callable[[], Any], run: Any = None
) -> tuple[BaseException, BlockingStub, BackgroundCall[Any], list[Any]]:
    """Time out a reconcile. Return the error, the stub that delays its result, the call and the signal's values."""
    leave_open(j, "k")
    signal_values: list[Any] = []
    blocker = BlockingStub(answer)

    def reconcile() -> Any:
        signal = current_attempt().signal
        signal_values.append(signal.wait(TIMEOUT_SECONDS))
        signal_values.append(signal.cancelled)
        return blocker()

    call = BackgroundCall(lambda: j.effect("k", run=run or unused(), reconcile=reconcile, reconcile_timeout=0.05))
    return call.error(), blocker, call, signal_values


def test_timeout_raises_while_reconcile_is_still_running(j: Journal) -> None:
    error, blocker, _, signal_values = time_out_reconcile(j, lambda: "late")
    blocker.wait_until_entered()

    assert isinstance(error, EffectUnresolvedError)
    assert (error.key, error.reason) == ("k", "reconcile-timeout")
    assert signal_values == [True, True]
    assert phases(j, "k") == ["intent", "released"]
    blocker.open()


LATE: dict[str, Callable[[], Any]] = {
    "proof": lambda: "late",
    "found": lambda: Found("late"),
    "none": lambda: None,
    "absent": Stub(NotPerformed("late")),
    "error": Stub(Boom("late")),
    "unserializable": lambda: float("nan"),
}


@pytest.mark.parametrize("name", LATE)
def test_result_after_deadline_is_ignored(open_journal: Callable[..., Journal], name: str) -> None:
    j = open_journal()
    run = unused()
    _, blocker, _, _ = time_out_reconcile(j, LATE[name], run)
    blocker.wait_until_entered()
    blocker.open()
    j.close()  # Waits for background work.
    again = open_journal()

    assert run.count == 0
    assert phases(again, "k") == ["intent", "released"]
    assert again.effect("k", run=unused(), reconcile=Stub("in time")) == Accepted("in time", "reconcile")


def test_late_result_does_not_affect_next_reconcile(j: Journal) -> None:
    _, late, _, _ = time_out_reconcile(j, lambda: "late")
    late.wait_until_entered()
    blocker = BlockingStub(lambda: None)
    call = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=blocker))
    blocker.wait_until_entered()
    late.open()
    blocker.open()

    assert call.result() == Uncertain()


def test_delayed_result_before_deadline_is_accepted(j: Journal) -> None:
    leave_open(j, "k")

    outcome = j.effect(
        "k",
        run=unused(),
        reconcile=lambda: current_attempt().signal.wait(0.01) or "m-1",
        reconcile_timeout=TIMEOUT_SECONDS,
    )

    assert outcome == Accepted("m-1", "reconcile")


def test_deadline_does_not_apply_to_run(j: Journal) -> None:
    blocker = BlockingStub("m-1")
    call = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused(), reconcile_timeout=0.01))
    blocker.wait_until_entered()
    call.wait_until_blocked()
    blocker.open()

    assert call.result() == Accepted("m-1", "run")


def test_deadline_does_not_apply_to_run_after_reconcile(j: Journal) -> None:
    leave_open(j, "k")
    blocker = BlockingStub("m-1")
    absent = Stub(NotPerformed("absent"))
    call = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=absent, reconcile_timeout=1))
    blocker.wait_until_entered()
    call.wait_until_blocked()
    blocker.open()

    assert call.result() == Accepted("m-1", "run")


# Concurrent changes


@pytest.mark.parametrize("answer", ["m-1", None, NotPerformed("absent")], ids=repr)
def test_resolve_during_reconcile_takes_precedence(j: Journal, answer: Any) -> None:
    leave_open(j, "k")
    blocker, run = BlockingStub(Stub(answer)), unused()
    call = BackgroundCall(lambda: j.effect("k", run=run, reconcile=blocker))
    blocker.wait_until_entered()
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve("k", Accepted("by hand", "resolve"), expected_position=record.position, actor="ann", reason="r")
    blocker.open()

    assert call.result() == Accepted("by hand", "resolve")
    assert run.count == 0
    assert phases(j, "k") == ["intent", "released", "accepted"]


@pytest.mark.parametrize("answer", ["m-1", None, NotPerformed("absent")], ids=repr)
def test_resolve_as_not_performed_during_reconcile_runs_once(j: Journal, answer: Any) -> None:
    leave_open(j, "k")
    blocker, run = BlockingStub(Stub(answer)), Stub("m-2")
    call = BackgroundCall(lambda: j.effect("k", run=run, reconcile=blocker))
    blocker.wait_until_entered()
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve("k", NotPerformed("asked them"), expected_position=record.position, actor="ann", reason="r")
    blocker.open()

    assert call.result() == Accepted("m-2", "run")
    assert run.count == 1
    assert phases(j, "k") == ["intent", "released", "failed", "intent", "accepted"]


def test_reconcile_does_not_block_other_calls(j: Journal) -> None:
    leave_open(j, "k")
    blocker = BlockingStub("m-1")
    call = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=blocker))
    blocker.wait_until_entered()

    assert j.append("s", 1, op_id="1").sequence == 1
    assert j.effect("other", run=lambda: 1, reconcile=unused()) == Accepted(1, "run")
    assert [r.key for r in j.unfinished()] == ["k"]

    blocker.open()
    assert call.result() == Accepted("m-1", "reconcile")


def test_signal_is_usable_after_call_returns(j: Journal) -> None:
    leave_open(j, "k")
    seen: list[Attempt] = []

    j.effect("k", run=unused(), reconcile=lambda: seen.append(current_attempt()))

    (attempt,) = seen
    assert attempt.signal.cancelled


def test_close_waits_for_a_reconcile_in_flight(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    leave_open(j, "k")
    blocker = BlockingStub("m-1")
    call = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=blocker))
    blocker.wait_until_entered()
    closing = BackgroundCall(j.close)
    closing.wait_until_blocked()
    waited = not closing.is_done
    blocker.open()
    outcome = call.result()
    closing.result()

    assert waited
    assert outcome == Accepted("m-1", "reconcile")
    wait_for(blocker.entered)
    assert open_journal().effect("k", run=unused(), reconcile=unused()) == outcome


@pytest.mark.lmdb
def test_restored_journal_looks_up_an_effect_whose_release_was_not_committed(
    j: Journal, open_journal: Callable[..., Journal], tmp_path: Path
) -> None:
    times = [START]
    j.store.backup(tmp_path / "backup")
    restored = open_journal(tmp_path / "backup", clock=lambda: times[0])
    restored.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
    with pytest.raises(EffectUnresolvedError):
        restored.effect("k", run=times.clear)  # Nothing can be recorded without the time.
    times.append(START)

    assert restored.effect("k", run=unused(), reconcile=Stub("m-1")) == Accepted("m-1", "reconcile")


def test_error_has_the_stored_record_if_the_release_was_not_committed(open_journal: Callable[..., Journal]) -> None:
    times = [START]
    j = open_journal(clock=lambda: times[0])
    with pytest.raises(EffectUnresolvedError):
        j.effect("k", run=times.clear)  # Nothing can be recorded without the time.
    times.append(START)

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=unused(), reconcile=lambda: 1 / 0)

    assert phases(j, "k") == ["intent"]
    assert caught.value.record == j.get_effect("k")
