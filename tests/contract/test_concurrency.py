"""Concurrent and reentrant calls within one process."""

import contextvars
import os
import threading
from collections.abc import Callable
from typing import Any

import pytest

from journal import Accepted, EffectFailedError, EffectUnresolvedError, Journal, NotPerformed, Uncertain
from journal.errors import EffectConflictError, EffectInFlightError
from tests.support.journals import accept, leave_open, phases, wait_for_waiters
from tests.support.peer import Peer
from tests.support.stubs import Boom, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub, start_together, wait_for


def start_owner_and_waiters(
    j: Journal, blocker: BlockingStub, count: int = 3
) -> tuple[BackgroundCall[Any], list[BackgroundCall[Any]]]:
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    waiters = [BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=unused())) for _ in range(count)]
    wait_for_waiters(j, count)
    return owner, waiters


# Shared runs


def test_eight_threads_share_one_run(j: Journal) -> None:
    run = Stub({"id": [1]})
    calls = start_together(8, lambda: j.effect("k", run=run, reconcile=unused()))
    results = [call.result() for call in calls]

    assert run.count == 1
    assert results == [Accepted({"id": [1]}, "run")] * 8
    assert phases(j, "k") == ["intent", "accepted"]


def test_each_caller_gets_own_copy_of_proof(j: Journal) -> None:
    blocker = BlockingStub({"id": [1]})
    owner, waiters = start_owner_and_waiters(j, blocker)
    blocker.open()
    results = [call.result() for call in (owner, *waiters)]
    for result in results:
        result.proof["id"].append(2)

    assert [result.proof for result in results] == [{"id": [1, 2]}] * 4
    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted({"id": [1]}, "run")


def test_eight_threads_share_one_idempotent_run(j: Journal) -> None:
    run = BlockingStub(lambda: {"id": [1]})
    calls = start_together(8, lambda: j.run_effect("k", run))
    run.wait_until_entered()
    run.open()
    results = [call.result() for call in calls]

    assert run.count == 1
    assert results == [{"id": [1]}] * 8
    results[0]["id"].append(2)
    assert results[1:] == [{"id": [1]}] * 7


def test_concurrent_callers_wait_for_outcome(j: Journal) -> None:
    blocker = BlockingStub()
    owner, waiters = start_owner_and_waiters(j, blocker)
    waiting = [not call.is_done for call in (owner, *waiters)]
    blocker.open()

    assert waiting == [True] * 4
    assert [call.result() for call in (owner, *waiters)] == [Accepted("proof", "run")] * 4
    assert blocker.count == 1


def test_running_effect_does_not_block_other_keys(j: Journal) -> None:
    blocker = BlockingStub()
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()

    assert accept(j, "other") == Accepted("proof", "run")
    assert j.step("k", lambda: 1) == 1
    assert j.append("s", 1, op_id="1").position == 5
    assert [r.key for r in j.unfinished()] == ["k"]

    blocker.open()
    assert owner.result() == Accepted("proof", "run")


def test_eight_keys_run_in_parallel(j: Journal) -> None:
    barrier = threading.Barrier(8)
    calls = [
        BackgroundCall(lambda key=key: j.effect(("k", key), run=lambda: barrier.wait(60) * 0, reconcile=unused()))
        for key in range(8)
    ]

    assert [call.result() for call in calls] == [Accepted(0, "run")] * 8


# Errors seen by waiters


@pytest.mark.parametrize("error", [KeyboardInterrupt(), SystemExit(2), Boom("boom")], ids=repr)
def test_waiters_get_unresolved_error_if_run_raises(j: Journal, error: BaseException) -> None:
    blocker = BlockingStub(error)
    owner, waiters = start_owner_and_waiters(j, blocker)
    blocker.open()

    raised = owner.error()
    if isinstance(error, Exception):
        assert isinstance(raised, EffectUnresolvedError)
        assert raised.__cause__ is error
    else:
        assert raised is error
    for waiter in waiters:
        received = waiter.error()
        assert isinstance(received, EffectUnresolvedError)
        assert (received.key, received.reason) == ("k", "run-failed")
    assert blocker.count == 1
    assert phases(j, "k") == ["intent", "released"]


def test_waiters_get_unresolved_error_if_run_effect_is_interrupted(j: Journal) -> None:
    blocker = BlockingStub(KeyboardInterrupt())
    owner = BackgroundCall(lambda: j.run_effect("k", blocker))
    blocker.wait_until_entered()
    waiter = BackgroundCall(lambda: j.run_effect("k", unused()))
    wait_for_waiters(j, 1)
    blocker.open()

    assert isinstance(owner.error(), KeyboardInterrupt)
    received = waiter.error()
    assert isinstance(received, EffectUnresolvedError)
    assert (received.key, received.reason) == ("k", "run-failed")


def test_waiters_get_failed_error_if_not_performed(j: Journal) -> None:
    blocker = BlockingStub(NotPerformed("refused"))
    owner, waiters = start_owner_and_waiters(j, blocker)
    blocker.open()

    for call in (owner, *waiters):
        assert isinstance(call.error(), EffectFailedError)
    assert phases(j, "k") == ["intent", "failed"]


def test_waiters_get_unresolved_error_if_proof_is_rejected(j: Journal) -> None:
    blocker = BlockingStub(float("nan"))
    owner, waiters = start_owner_and_waiters(j, blocker)
    blocker.open()

    for call in (owner, *waiters):
        assert isinstance(call.error(), EffectUnresolvedError)
    assert phases(j, "k") == ["intent", "released"]
    assert blocker.count == 1


# Conflicts


@pytest.mark.parametrize("kind", ["request", "guarantee"])
def test_conflict_raises_without_waiting_for_run(j: Journal, kind: str) -> None:
    blocker = BlockingStub()
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused(), request=1))
    blocker.wait_until_entered()
    called = unused()

    with pytest.raises(EffectConflictError):  # The run is still blocked, so waiting for it would hang.
        if kind == "request":
            j.effect("k", run=called, reconcile=called, request=2)
        else:
            j.run_effect("k", called)

    assert called.count == 0
    assert not owner.is_done
    blocker.open()
    assert owner.result() == Accepted("proof", "run")


def test_call_without_request_shares_run(j: Journal) -> None:
    blocker = BlockingStub()
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused(), request=1))
    blocker.wait_until_entered()
    waiter = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=unused()))
    waiter.wait_until_blocked()
    blocker.open()

    assert owner.result() == waiter.result() == Accepted("proof", "run")


# Re-entry

INNER: dict[str, Callable[[Journal], Any]] = {
    "effect": lambda j: j.effect("k", run=unused(), reconcile=unused()),
    "step": lambda j: j.step("k", unused()),
    "run_effect": lambda j: j.run_effect("k", unused()),
}
OUTER: dict[str, Callable[[Journal, Callable[..., Any]], Any]] = {
    "effect": lambda j, work: j.effect("k", run=work, reconcile=unused()),
    "step": lambda j, work: j.step("k", work),
    "run_effect": lambda j, work: j.run_effect("k", work),
}


@pytest.mark.parametrize("method", OUTER)
@pytest.mark.parametrize("depth", ["directly", "in another run", "in the same context"])
@pytest.mark.invalid_input
def test_reentrant_call_from_run_raises(j: Journal, method: str, depth: str) -> None:
    errors: list[BaseException] = []

    def inner() -> None:
        try:
            INNER[method](j)
        except BaseException as error:
            errors.append(error)

    def in_the_same_context() -> None:
        context = contextvars.copy_context()
        thread = threading.Thread(target=context.run, args=(inner,))
        thread.start()
        thread.join(60)

    def work() -> str:
        if depth == "directly":
            inner()
        elif depth == "in another run":
            j.effect("between", run=inner, reconcile=unused())
        else:
            in_the_same_context()
        return "done"

    OUTER[method](j, work)

    (error,) = errors
    assert isinstance(error, EffectInFlightError)
    assert (error.key, error.pid) == ("k", os.getpid())


def test_reentrant_call_from_reconcile_raises(j: Journal) -> None:
    leave_open(j, "k")
    errors: list[BaseException] = []

    def reconcile() -> str:
        try:
            j.effect("k", run=unused(), reconcile=unused())
        except EffectInFlightError as error:
            errors.append(error)
        return "m-1"

    assert j.effect("k", run=unused(), reconcile=reconcile) == Accepted("m-1", "reconcile")
    (error,) = errors
    assert isinstance(error, EffectInFlightError)
    assert (error.key, error.pid) == ("k", os.getpid())


def test_other_keys_can_be_called_inside_a_run(j: Journal) -> None:
    seen: list[Any] = []

    def run() -> Any:
        seen.append(j.get_effect("k"))
        return accept(j, "inner", "inner").proof

    assert j.effect("k", run=run, reconcile=unused()) == Accepted("inner", "run")
    assert seen[0].phase == "intent"


def test_key_can_be_called_again_after_its_run(j: Journal) -> None:
    leave_open(j, "k")
    assert j.effect("k", run=unused(), reconcile=Stub("m-1")) == Accepted("m-1", "reconcile")
    with pytest.raises(Boom):
        j.run_effect("r", Stub(Boom("boom")))

    assert j.run_effect("r", lambda: 1) == 1


def test_thread_outside_run_context_shares_run(j: Journal) -> None:
    go = threading.Event()

    def late() -> Any:
        wait_for(go)
        return j.effect("k", run=unused(), reconcile=unused())

    waiter = BackgroundCall(late)
    blocker = BlockingStub()
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    go.set()
    waiter.wait_until_blocked()
    blocker.open()

    assert owner.result() == waiter.result() == Accepted("proof", "run")


# Concurrent reconciliation


def test_concurrent_reconciles_record_one_outcome(j: Journal) -> None:
    leave_open(j, "k")
    run = unused()
    calls = start_together(8, lambda: j.effect("k", run=run, reconcile=lambda: "m-1"))

    assert [call.result() for call in calls] == [Accepted("m-1", "reconcile")] * 8
    assert run.count == 0
    assert phases(j, "k") == ["intent", "released", "accepted"]


def test_first_of_conflicting_reconcile_results_wins(j: Journal) -> None:
    leave_open(j, "k")
    lock = threading.Lock()
    answers = iter([None, "m-1", None, "m-2", None, "m-3", None, "m-4"])

    def reconcile() -> Any:
        with lock:
            return next(answers)

    calls = start_together(8, lambda: j.effect("k", run=unused(), reconcile=reconcile))
    results = [call.result() for call in calls]

    assert results == [results[0]] * 8
    assert len(phases(j, "k")) == 3
    assert j.effect("k", run=unused(), reconcile=unused()) == results[0]


def test_concurrent_not_performed_results_cause_one_run(j: Journal) -> None:
    leave_open(j, "k")
    run = Stub("m-1")
    calls = start_together(8, lambda: j.effect("k", run=run, reconcile=Stub(NotPerformed("absent"))))

    assert [call.result() for call in calls] == [Accepted("m-1", "run")] * 8
    assert run.count == 1
    assert phases(j, "k") == ["intent", "released", "failed", "intent", "accepted"]


def test_concurrent_retries_of_failed_effect_run_once(j: Journal) -> None:
    with pytest.raises(EffectFailedError):
        j.effect("k", run=Stub(NotPerformed("no")), reconcile=unused())
    run = Stub("m-1")
    calls = start_together(8, lambda: j.effect("k", run=run, reconcile=unused()))

    assert [call.result() for call in calls] == [Accepted("m-1", "run")] * 8
    assert run.count == 1


@pytest.mark.slow
def test_contended_keys_each_run_once(j: Journal) -> None:
    runs = {("k", index): Stub(index) for index in range(40)}

    def work() -> list[Any]:
        return [j.effect(key, run=run, reconcile=unused()) for key, run in runs.items()]

    results = [call.result() for call in start_together(16, work)]

    assert results == [[Accepted(index, "run") for index in range(40)]] * 16
    assert [run.count for run in runs.values()] == [1] * 40
    positions = sorted(e.position for key in runs for e in j.store.history(key))
    assert positions == list(range(1, 81))


@pytest.mark.slow
def test_concurrent_appends_have_no_gap(j: Journal) -> None:

    def work() -> list[int]:
        name = str(threading.get_ident())
        return [j.append("s", n, op_id=f"{name}-{n}").sequence for n in range(25)]

    received = [call.result() for call in start_together(16, work)]

    operations = list(j.read("s"))
    assert sorted(sequence for own in received for sequence in own) == list(range(1, 401))
    assert all(own == sorted(own) for own in received)
    assert [c.sequence for c in operations] == [c.position for c in operations] == list(range(1, 401))


@pytest.mark.slow
@pytest.mark.parametrize("method", ["append", "effect"])
def test_rapid_thread_switching_does_not_deadlock(j: Journal, start_peer: Callable[..., Peer], method: str) -> None:
    peer = start_peer("contend", method=method)
    head = peer.expect("ended")["head"]

    assert head == j.head() == 960 * (1 if method == "append" else 2)
    peer.finish()


def test_concurrent_resends_commit_once(j: Journal) -> None:
    answers = [call.result() for call in start_together(8, lambda: j.append("s", {"a": 1}, op_id="1"))]

    assert [a.position for a in answers] == [1] * 8
    assert sorted(a.repeated for a in answers) == [False] + [True] * 7


def test_rejected_append_does_not_fail_concurrent_appends(j: Journal) -> None:
    accept(j, "warm")

    def work(index: int) -> Callable[[], Any]:
        def append() -> Any:
            expected = 1_000 if index % 2 else None
            try:
                return j.append("s", index, op_id=str(index), expected=expected).sequence
            except Exception as error:
                return type(error).__name__

        return append

    calls = [BackgroundCall(work(index)) for index in range(16)]
    results = [call.result() for call in calls]

    assert results[1::2] == ["SequenceConflictError"] * 8
    assert sorted(results[::2]) == list(range(1, 9))


def test_only_one_append_with_same_expected_sequence_succeeds(j: Journal) -> None:

    def work() -> bool:
        try:
            j.append("s", 1, op_id=str(threading.get_ident()), expected=0)
        except Exception as error:
            assert type(error).__name__ == "SequenceConflictError"
            return False
        return True

    assert sorted(call.result() for call in start_together(8, work)) == [False] * 7 + [True]
    assert j.head() == 1


def test_waiters_share_uncertain_outcome(j: Journal) -> None:
    leave_open(j, "k")
    blocker = BlockingStub(lambda: None)
    owner = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=blocker))
    blocker.wait_until_entered()
    other = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=lambda: None))
    other.wait_until_blocked()
    blocker.open()

    assert owner.result() == other.result() == Uncertain()
    assert phases(j, "k") == ["intent", "released", "uncertain"]
