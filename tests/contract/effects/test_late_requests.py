"""Effects whose outcome is not known yet: `grace`, `run_timeout`, idempotency windows and rejected results."""

import contextvars
import threading
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

import journal
from journal import (
    Accepted,
    EffectFailedError,
    EffectUnresolvedError,
    Intent,
    Journal,
    NotPerformed,
    Uncertain,
    current_attempt,
)
from journal.errors import EffectInFlightError
from tests.support.journals import leave_open, phases
from tests.support.stubs import START_TIME, Boom, Clock, Crash, LogLine, RecordingLogger, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

SECOND = 10**9
Open = Callable[..., Journal]


def unresolved(call: Callable[..., Any], *arguments: Any, **options: Any) -> EffectUnresolvedError:
    with pytest.raises(EffectUnresolvedError) as caught:
        call(*arguments, **options)
    return caught.value


def leave_unreleased(j: Journal, clock: Any, result: Any, **options: Any) -> None:
    """Leave an intent whose outcome and release both fail, because the clock stops working."""
    now = clock.now

    def run() -> Any:
        clock.now = None
        return Stub(result)()

    unresolved(j.effect, "k", run=run, **options)
    clock.now = now
    assert phases(j, "k") == ["intent"]


def test_interrupted_effect_without_reconcile_is_uncertain_at_once(j: Journal) -> None:
    leave_open(j, "k", grace=60)

    assert j.effect("k", run=unused()) == Uncertain()


@pytest.mark.parametrize("answer, outcome", [(None, Uncertain()), (NotPerformed("no"), Accepted("again", "run"))])
def test_negative_answer_counts_only_after_grace(open_journal: Open, clock: Clock, answer: Any, outcome: Any) -> None:
    j = open_journal(uncertain_after_grace=True)
    leave_open(j, "k", grace=60)
    clock.advance(60 * SECOND - 1)

    error = unresolved(j.effect, "k", run=unused(), reconcile=Stub(answer), grace=0)  # The stored value applies.

    assert (error.reason, error.retry_at, j.head()) == ("too-early", START_TIME + timedelta(seconds=60), 2)
    clock.advance(1)
    assert j.effect("k", run=Stub("again"), reconcile=Stub(answer)) == outcome


def test_proof_counts_during_grace(j: Journal) -> None:
    leave_open(j, "k", grace=60)

    assert j.effect("k", run=unused(), reconcile=Stub("found")) == Accepted("found", "reconcile")


def test_grace_is_compared_with_the_start_of_reconcile(open_journal: Open, clock: Clock) -> None:
    j = open_journal(uncertain_after_grace=True)
    leave_open(j, "k", grace=60)

    def slow() -> None:
        clock.advance(120 * SECOND)

    assert unresolved(j.effect, "k", run=unused(), reconcile=slow).reason == "too-early"


def test_grace_restarts_at_the_end_of_each_attempt(open_journal: Open, clock: Clock) -> None:
    j = open_journal(grace=60)
    signals = []

    def reconcile() -> None:
        signals.append(current_attempt().signal)
        raise NotPerformed("absent")

    def time_out() -> None:
        clock.advance(30 * SECOND)
        raise TimeoutError

    reasons = []
    for pause in (0, 120, 59):
        clock.advance(pause * SECOND)
        reasons.append(unresolved(j.effect, "k", run=time_out, reconcile=reconcile).reason)

    assert reasons == ["run-failed", "run-failed", "too-early"]
    assert [(signal.first_at, signal.last_at) for signal in signals] == [
        (START_TIME, START_TIME),
        (START_TIME, START_TIME + timedelta(seconds=150)),
    ]


@pytest.mark.parametrize("run_timeout, ended", [(None, 20), (5, 5), (500, 20)])
def test_attempt_of_a_dead_owner_ends_when_found_or_at_its_deadline(
    open_journal: Open, clock: Clock, run_timeout: int | None, ended: int
) -> None:
    with open_journal() as first:
        leave_unreleased(first, clock, NotPerformed(), grace=60, run_timeout=run_timeout)
    j = open_journal(uncertain_after_grace=True)

    for _ in range(2):
        clock.advance(20 * SECOND)
        error = unresolved(j.effect, "k", run=unused(), reconcile=Stub(None))
        assert error.retry_at == START_TIME + timedelta(seconds=ended + 60)

    assert [event.reason for event in j.store.history("k")] == [None, "owner-dead"]


def test_run_is_not_called_after_its_deadline(open_journal: Open, clock: Clock) -> None:
    def stall(_: LogLine) -> None:
        clock.advance(5 * SECOND)

    j, run = open_journal(run_timeout=5, logger=RecordingLogger(stall)), unused()

    with pytest.raises(EffectFailedError):
        j.effect("k", run=run)

    assert (run.count, phases(j, "k")) == (0, ["intent", "failed"])


def test_remaining_time_ignores_the_wall_clock(j: Journal, clock: Clock) -> None:
    def run() -> list[Any]:
        attempt = current_attempt()
        first = attempt.remaining
        clock.now += 7200 * SECOND
        wait_until(lambda: attempt.remaining != first)
        return [first, attempt.remaining]

    outcome = j.effect("k", run=run, run_timeout=3600)

    assert isinstance(outcome, Accepted)
    first, later = outcome.proof
    assert 3000 < later < first <= 3600


def test_remaining_time_stops_at_zero(j: Journal) -> None:
    def run() -> float | None:
        wait_until(lambda: not current_attempt().remaining)
        return current_attempt().remaining

    assert j.effect("k", run=run, run_timeout=0.001) == Accepted(0, "run")


def test_remaining_time_is_none_without_run_timeout_and_in_a_lookup(j: Journal) -> None:
    def remaining(*_: object) -> Any:
        return [current_attempt().remaining]

    unresolved(j.effect, "open", run=Stub(Boom()), run_timeout=5)

    assert j.effect("new", run=remaining) == Accepted([None], "run")
    assert j.effect("open", run=remaining, reconcile=remaining, run_timeout=5) == Accepted([None], "reconcile")


def test_current_attempt_has_a_stable_idempotency_key(j: Journal) -> None:
    seen = []

    def note(*_: object) -> None:
        seen.append(current_attempt())
        raise NotPerformed

    leave_open(j, ("k", 1))
    with journal.open(":memory:") as other:
        for handle, key in ((j, ("k", 1)), (j, ("k", 2)), (other, ("k", 1))):
            with pytest.raises(EffectFailedError):
                handle.effect(key, run=note, reconcile=note, run_timeout=5)

    reconciled, rerun, *others = seen
    assert (reconciled.key, reconciled.attempt) == (("k", 1), 1)
    assert rerun.attempt == 2
    assert rerun.idempotency_key == reconciled.idempotency_key not in [other.idempotency_key for other in others]
    for outside in (current_attempt, lambda: j.step("s", current_attempt)):
        with pytest.raises(RuntimeError):
            outside()


@pytest.mark.parametrize("last_error", [Boom(), NotPerformed(), KeyboardInterrupt()], ids=repr)
def test_effect_is_not_repeated_after_its_idempotency_window(
    j: Journal, clock: Clock, last_error: BaseException
) -> None:
    for error in (Boom(), last_error):
        with pytest.raises(type(error)):
            j.run_effect("k", Stub(error), idempotent=100)
        clock.advance(50 * SECOND)

    assert unresolved(j.run_effect, "k", unused(), idempotent=100).reason == "uncertain"
    j.admin.resolve("k", NotPerformed("checked"), expected_position=j.head(), actor="ann", reason="checked")
    assert j.run_effect("k", Stub("done"), idempotent=100) == "done"


def test_effect_that_never_happened_runs_after_its_window(j: Journal, clock: Clock) -> None:
    with pytest.raises(NotPerformed):
        j.run_effect("k", Stub(NotPerformed()), idempotent=1)
    clock.advance(SECOND)

    assert j.run_effect("k", Stub("done"), idempotent=1) == "done"


@pytest.mark.parametrize(
    "answer, runs, phase", [("id", 2, "accepted"), (None, 2, "uncertain"), (NotPerformed(), 3, "accepted")]
)
def test_recovery_reconciles_after_the_window(j: Journal, clock: Clock, answer: Any, runs: int, phase: str) -> None:
    j.append("s", 1, op_id="1")
    run, reconcile = Stub(Boom(), Boom(), "done"), Stub(answer)

    for _ in range(3):
        # The new effect before it offers to share a commit with the next intent.
        j.recover(
            0,
            intents=lambda _: [Intent(str(clock.now), Stub(1)), Intent("k", run, reconcile=reconcile, idempotent=100)],
        )
        clock.advance(50 * SECOND)

    assert (run.count, reconcile.count, phases(j, "k")[-1]) == (runs, 1, phase)


@pytest.mark.parametrize("is_recorded", [True, False])
def test_success_with_a_rejected_proof_needs_a_proof(j: Journal, clock: Clock, is_recorded: bool) -> None:
    if is_recorded:
        unresolved(j.effect, "k", run=object)
    else:
        leave_unreleased(j, clock, object())

    for reconcile in (None, Stub(None), Stub(NotPerformed())):
        assert unresolved(j.effect, "k", run=unused(), reconcile=reconcile).reason == "proof-rejected"
    assert j.effect("k", run=unused(), reconcile=Stub("id")) == Accepted("id", "reconcile")


def test_idempotent_success_with_a_rejected_result_is_not_repeated(j: Journal) -> None:
    run = Stub(object())

    assert [unresolved(j.run_effect, "k", run).reason for _ in range(3)] == ["proof-rejected"] * 3
    j.admin.resolve("k", Accepted("id"), expected_position=j.head(), actor="ann", reason="checked")
    assert (j.run_effect("k", run), run.count) == ("id", 1)


@pytest.mark.parametrize(
    "hook, error, raised",
    [
        ("enc_hook", MemoryError(), EffectUnresolvedError),
        ("enc_hook", Crash(), Crash),
        ("redact", Crash(), Crash),  # It is called just before the release is committed.
    ],
)
def test_success_is_not_repeated_if_encoding_or_release_is_interrupted(
    open_journal: Open, hook: str, error: BaseException, raised: type[BaseException]
) -> None:
    j, run = open_journal(**{hook: Stub(error, "text")}), Stub(object())

    with pytest.raises(raised):
        j.run_effect("k", run)
    j.close()

    assert (unresolved(open_journal().run_effect, "k", run).reason, run.count) == ("proof-rejected", 1)


def test_running_effect_cannot_be_resolved_as_not_performed(j: Journal) -> None:
    run = BlockingStub("id")
    owner = BackgroundCall(lambda: j.effect("k", run=run))
    run.wait_until_entered()

    try:
        with pytest.raises(EffectInFlightError):
            j.admin.resolve("k", NotPerformed("no"), expected_position=1, actor="ann", reason="impatient")
    finally:
        run.open()

    assert (owner.result(), phases(j, "k")) == (Accepted("id", "run"), ["intent", "accepted"])


@pytest.mark.parametrize("inline", [True, False])
def test_reconcile_runs_inline_or_in_one_reused_thread(inline: bool) -> None:
    threads = set()
    with journal.open(":memory:", inline_reconcile=inline) as j:
        for key in "abcde":
            leave_open(j, key)
            j.effect(key, run=unused(), reconcile=lambda: threads.add(threading.current_thread()))

    (thread,) = threads
    assert (thread is threading.current_thread()) is inline


def test_late_answer_of_an_inline_reconcile_is_ignored(open_journal: Open) -> None:
    j = open_journal(inline_reconcile=True)
    leave_open(j, "k")

    def give_up() -> None:
        current_attempt().signal.wait(60)
        raise NotPerformed

    error = unresolved(j.effect, "k", run=unused(), reconcile=give_up, reconcile_timeout=0.01)

    assert (error.reason, j.head()) == ("reconcile-timeout", 2)


def test_context_that_outlives_its_effect_has_no_current_attempt() -> None:
    contexts = []
    with journal.open(":memory:") as j:
        j.effect("k", run=lambda: contexts.append(contextvars.copy_context()))

        for outside in (current_attempt, lambda: j.step("s", current_attempt)):
            with pytest.raises(RuntimeError):
                contexts[0].run(outside)
