"""Tests for `resolve` and `clear_effect`."""

from collections.abc import Callable
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from journal import Accepted, EffectFailedError, EffectUnresolvedError, Intent, Journal, NotPerformed, Uncertain
from journal.errors import EffectConflictError, EffectInFlightError
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain, phases
from tests.support.peer import Peer
from tests.support.stubs import START_TIME, Clock, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

LEAVE: dict[str, Callable[[Journal, str], None]] = {
    "intent": leave_open,
    "failed": leave_failed,
    "uncertain": leave_uncertain,
}
OUTCOMES: dict[str, Any] = {
    "accepted": Accepted("by hand", "resolve"),
    "uncertain": Uncertain(),
    "failed": NotPerformed("they say no"),
}


def position(j: Journal, key: Any) -> int:
    record = j.get_effect(key)
    assert record is not None
    return record.position


@pytest.mark.parametrize("outcome", OUTCOMES)
@pytest.mark.parametrize("phase", LEAVE)
def test_resolve_records_outcome_and_reason(j: Journal, clock: Clock, phase: str, outcome: str) -> None:
    LEAVE[phase](j, "k")
    head = j.head()
    clock.advance(9_000)

    j.admin.resolve(
        "k", OUTCOMES[outcome], expected_position=position(j, "k"), actor="ann", reason="looked at their console"
    )

    record, event = j.get_effect("k"), j.store.history("k")[-1]
    assert record is not None
    assert (record.phase, record.position, record.last_at) == (
        outcome,
        head + 1,
        START_TIME + timedelta(microseconds=9),
    )
    assert (event.phase, event.via, event.reason) == (outcome, "resolve", "looked at their console (by ann)")
    assert (event.position, event.at) == (head + 1, START_TIME + timedelta(microseconds=9))
    assert j.head() == head + 1


@pytest.mark.parametrize("phase", LEAVE)
def test_resolved_as_accepted_is_returned(j: Journal, phase: str) -> None:
    LEAVE[phase](j, "k")
    j.admin.resolve("k", Accepted({"id": 5}, "run"), expected_position=position(j, "k"), actor="ann", reason="r")

    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted({"id": 5}, "resolve")
    record = j.get_effect("k")
    assert record is not None
    assert (record.proof, record.via) == ({"id": 5}, "resolve")


@pytest.mark.parametrize("phase", LEAVE)
def test_resolved_as_uncertain_is_returned(j: Journal, phase: str) -> None:
    LEAVE[phase](j, "k")
    j.admin.resolve("k", Uncertain(), expected_position=position(j, "k"), actor="ann", reason="r")

    assert j.effect("k", run=unused(), reconcile=unused()) == Uncertain()


@pytest.mark.parametrize("phase", LEAVE)
def test_resolved_as_not_performed_runs_again(j: Journal, phase: str) -> None:
    LEAVE[phase](j, "k")
    before = j.get_effect("k")
    assert before is not None
    j.admin.resolve("k", NotPerformed("no trace"), expected_position=before.position, actor="ann", reason="r")

    assert j.effect("k", run=lambda: "m-1", reconcile=unused()) == Accepted("m-1", "run")
    after = j.get_effect("k")
    assert after is not None
    assert after.attempts == before.attempts + 1


@pytest.mark.parametrize("outcome", OUTCOMES)
def test_resolving_accepted_effect_conflicts(j: Journal, outcome: str) -> None:
    accept(j, "k", "m-1")

    with pytest.raises(EffectConflictError) as caught:
        j.admin.resolve("k", OUTCOMES[outcome], expected_position=position(j, "k"), actor="ann", reason="r")

    assert caught.value.key == "k"
    assert j.head() == 2
    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted("m-1", "run")


@pytest.mark.parametrize("outcome", OUTCOMES)
@pytest.mark.parametrize("phase", LEAVE)
def test_wrong_expected_position_conflicts(j: Journal, phase: str, outcome: str) -> None:
    LEAVE[phase](j, "k")
    before, head, actual = j.get_effect("k"), j.head(), position(j, "k")

    for stale in (0, actual - 1, actual + 1, head + 100):
        with pytest.raises(EffectConflictError):
            j.admin.resolve("k", OUTCOMES[outcome], expected_position=stale, actor="ann", reason="r")

    assert (j.get_effect("k"), j.head()) == (before, head)


def test_second_resolve_at_same_position_conflicts(j: Journal) -> None:
    leave_open(j, "k")
    seen = position(j, "k")
    j.admin.resolve("k", Uncertain(), expected_position=seen, actor="ann", reason="first")

    with pytest.raises(EffectConflictError):
        j.admin.resolve("k", Accepted("m", "resolve"), expected_position=seen, actor="ann", reason="second")

    assert j.store.history("k")[-1].reason == "first (by ann)"


def test_resolving_unknown_key_raises(j: Journal) -> None:
    with pytest.raises(Exception):  # noqa: B017 - the contract does not name the type
        j.admin.resolve("k", Uncertain(), expected_position=0, actor="ann", reason="r")

    assert (j.get_effect("k"), j.head()) == (None, 0)


@pytest.mark.parametrize("proof", [float("nan"), (1, 2), object(), "x" * 70_000], ids=["nan", "tuple", "object", "big"])
def test_resolve_rejects_unserializable_proof(j: Journal, proof: Any) -> None:
    leave_open(j, "k")
    before, head = j.get_effect("k"), j.head()

    with pytest.raises(Exception):  # noqa: B017 - the contract does not name the type
        j.admin.resolve("k", Accepted(proof, "resolve"), expected_position=position(j, "k"), actor="ann", reason="r")

    assert (j.get_effect("k"), j.head()) == (before, head)


@pytest.mark.parametrize("outcome", [None, "accepted", 1, Accepted, ValueError("no")], ids=repr)
def test_resolve_rejects_wrong_outcome_type(j: Journal, outcome: Any) -> None:
    leave_open(j, "k")
    head = j.head()

    with pytest.raises((TypeError, ValueError)):
        j.admin.resolve("k", outcome, expected_position=position(j, "k"), actor="ann", reason="r")

    assert j.head() == head


@pytest.mark.parametrize("outcome", [Accepted("by hand", "resolve"), Uncertain()], ids=["accepted", "uncertain"])
def test_resolve_during_run_takes_precedence(j: Journal, outcome: Any) -> None:
    blocker = BlockingStub("late")
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    j.admin.resolve("k", outcome, expected_position=position(j, "k"), actor="ann", reason="r")
    blocker.open()

    assert owner.result() == outcome
    assert j.effect("k", run=unused(), reconcile=unused()) == outcome
    assert phases(j, "k") == ["intent", "accepted" if isinstance(outcome, Accepted) else "uncertain", "late"]


def test_run_exception_does_not_overwrite_resolution(j: Journal) -> None:
    blocker = BlockingStub(ValueError("late"))
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    j.admin.resolve("k", Accepted("by hand", "resolve"), expected_position=position(j, "k"), actor="ann", reason="r")
    blocker.open()
    wait_until(lambda: owner.is_done)

    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted("by hand", "resolve")


def test_waiters_get_resolved_outcome(j: Journal) -> None:
    blocker = BlockingStub("late")
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    waiter = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=unused()))
    waiter.wait_until_blocked()
    j.admin.resolve("k", Uncertain(), expected_position=position(j, "k"), actor="ann", reason="r")
    blocker.open()

    assert owner.result() == waiter.result() == Uncertain()


def test_resolve_during_run_effect_takes_precedence(j: Journal) -> None:
    blockers = {"a": BlockingStub("late"), "u": BlockingStub("late")}
    owners = {key: BackgroundCall(lambda key=key: j.run_effect(key, blockers[key])) for key in blockers}
    for key, outcome in (("a", Accepted("by hand", "resolve")), ("u", Uncertain())):
        blockers[key].wait_until_entered()
        j.admin.resolve(key, outcome, expected_position=position(j, key), actor="ann", reason="r")
        blockers[key].open()

    assert owners["a"].result() == "by hand"
    error = owners["u"].error()
    assert isinstance(error, EffectUnresolvedError)
    assert error.reason == "uncertain"


@pytest.mark.slow
def test_resolve_takes_precedence_over_run_in_other_process(j: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("call", key="k", run=["running", "listen"])
    peer.expect("opened")
    peer.expect("running")
    j.admin.resolve("k", Accepted("by hand", "resolve"), expected_position=position(j, "k"), actor="ann", reason="r")
    peer.send("return")
    message = peer.expect("accepted")

    assert (message["proof"], message["via"]) == ("by hand", "resolve")
    peer.finish()


def settle_by(mode: str) -> Callable[[Journal, Any], Any]:

    def recover(j: Journal, run: Any) -> Any:
        j.append("s", {}, op_id="a")
        stop = j.recover(0, intents=lambda _: [Intent("k", run, reconcile=unused())]).stopped
        if stop is not None and stop.error is not None:
            raise stop.error

    return {
        "effect": lambda j, run: j.effect("k", run=run, reconcile=unused()),
        "run_effect": lambda j, run: j.run_effect("k", run),
        "recover": recover,
    }[mode]


@pytest.mark.parametrize("mode", ["effect", "run_effect", "recover"])
def test_success_after_resolve_as_not_performed_raises_and_logs(
    open_journal: Callable[..., Journal], clock: Any, mode: str
) -> None:
    warned: list[tuple[str, dict[str, Any]]] = []
    logger = SimpleNamespace(
        debug=ignore, info=ignore, error=ignore, warning=lambda event, **fields: warned.append((event, fields))
    )
    j = open_journal(logger=logger, run_timeout=10)
    blocker = BlockingStub("secret-proof")
    owner = BackgroundCall(lambda: settle_by(mode)(j, blocker))
    blocker.wait_until_entered()
    at = position(j, "k")
    j.admin.resolve("k", Uncertain(), expected_position=at, actor="ann", reason="r")
    with pytest.raises(EffectInFlightError):
        j.admin.resolve("k", NotPerformed("none"), expected_position=at + 1, actor="ann", reason="r")
    clock.advance(10 * 10**9)  # By its declaration, the attempt has ended.
    j.admin.resolve("k", NotPerformed("none"), expected_position=at + 1, actor="ann", reason="r")
    blocker.open()
    error = owner.error()

    assert isinstance(error, EffectFailedError)
    assert error.has_happened
    ((_, fields),) = [(event, fields) for event, fields in warned if event == "effect_overtaken"]
    assert (fields["key"], fields["position"], fields["attempt"], fields["outcome"]) == ("k", at, 1, "accepted")
    assert "secret-proof" not in str(warned)
    assert phases(j, "k") == ["intent", "uncertain", "failed", "late"]


def ignore(event: str, **fields: Any) -> None:
    pass


# clear_effect

ALL = {**LEAVE, "accepted": accept}


@pytest.mark.parametrize("phase", ALL)
def test_cleared_effect_restarts_at_first_attempt(j: Journal, clock: Clock, phase: str) -> None:
    ALL[phase](j, "k")
    head = j.head()
    clock.advance(4_000)

    j.clear_effect("k", reason="sent by mail instead")

    assert j.get_effect("k") is None
    assert list(j.effects()) == []
    assert j.unfinished() == []
    event = j.store.history("k")[-1]
    assert (event.phase, event.reason, event.position, event.at) == (
        "cleared",
        "sent by mail instead",
        head + 1,
        START_TIME + timedelta(microseconds=4),
    )
    assert accept(j, "k", "new") == Accepted("new", "run")
    record = j.get_effect("k")
    assert record is not None
    assert (record.attempts, record.first_at) == (1, START_TIME + timedelta(microseconds=4))


def test_clear_preserves_history(j: Journal) -> None:
    accept(j, "k", "first")
    j.clear_effect("k", reason="r")
    accept(j, "k", "second")

    assert phases(j, "k") == ["intent", "accepted", "cleared", "intent", "accepted"]
    assert [e.proof for e in j.store.history("k") if e.phase == "accepted"] == ["first", "second"]


def test_clearing_an_unknown_key_does_nothing(j: Journal) -> None:
    j.clear_effect("k", reason="r")
    assert j.head() == 0
    accept(j, "k")
    j.clear_effect("k", reason="r")
    j.clear_effect("k", reason="r")

    assert j.head() == 3


def test_cleared_key_accepts_new_request_and_guarantee(j: Journal) -> None:
    accept(j, "k", request={"amount": 1})
    j.clear_effect("k", reason="r")

    assert j.run_effect("k", lambda: "idempotent", request={"amount": 2}) == "idempotent"
    assert [record.guarantee for record in j.effects()] == ["idempotent"]
    with pytest.raises(EffectConflictError):
        accept(j, "k", request={"amount": 1})


def test_clearing_running_effect_raises(j: Journal) -> None:
    blocker = BlockingStub("m-1")
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()

    with pytest.raises(EffectInFlightError) as caught:
        j.clear_effect("k", reason="r")

    blocker.open()
    assert caught.value.key == "k"
    assert owner.result() == Accepted("m-1", "run")
    assert phases(j, "k") == ["intent", "accepted"]


@pytest.mark.slow
def test_clearing_effect_running_in_other_process_raises(
    open_journal: Callable[..., Journal], start_peer: Callable[..., Peer]
) -> None:
    j = open_journal(wait_timeout=0.2)
    peer = start_peer("call", key="k", run=["running", "listen"])
    peer.expect("opened")
    peer.expect("running")

    with pytest.raises(EffectInFlightError) as caught:
        j.clear_effect("k", reason="r")

    assert (caught.value.key, caught.value.pid) == ("k", peer.pid)
    peer.kill()
    j.clear_effect("k", reason="r")
    assert j.get_effect("k") is None


def test_clear_does_not_affect_similar_keys(j: Journal) -> None:
    keys = ["k", "k1", ("k",), ("k", 1), "x" * 600 + "1", "x" * 600 + "2"]
    for key in keys:
        accept(j, key)

    j.clear_effect(("k",), reason="r")
    j.clear_effect("x" * 600 + "1", reason="r")

    assert [r.key for r in j.effects()] == ["k", "k1", "x" * 600 + "2", ("k", 1)]


def test_clear_survives_reopening(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    leave_open(j, "k")
    j.clear_effect("k", reason="r")
    j.close()
    again = open_journal()

    assert again.get_effect("k") is None
    assert again.unfinished() == []
    assert again.effect("k", run=Stub("new"), reconcile=unused()) == Accepted("new", "run")
