"""Tests for `effect` in each phase."""

import datetime
from collections.abc import Callable
from concurrent.futures import Future
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, EffectFailedError, EffectUnresolvedError, Found, Journal, NotPerformed, Uncertain
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain, phases
from tests.support.peer import Peer
from tests.support.stubs import START_TIME, Boom, Clock, Stub, unused

# New effects


def test_new_effect_runs_once_and_is_accepted(j: Journal) -> None:
    run = Stub({"id": "m-1"})

    outcome = j.effect("k", run=run, reconcile=unused())

    assert outcome == Accepted({"id": "m-1"}, "run")
    assert run.calls == [()]
    assert phases(j, "k") == ["intent", "accepted"]


def test_run_can_be_passed_by_position(j: Journal) -> None:
    assert j.effect("charge", lambda: "receipt") == Accepted("receipt", "run")


def test_intent_is_recorded_before_run(j: Journal) -> None:
    seen: list[Any] = []

    j.effect("k", run=lambda: seen.extend([j.get_effect("k"), j.store.history("k")]), reconcile=unused())

    record, events = seen
    assert (record.key, record.phase, record.attempts, record.guarantee) == ("k", "intent", 1, "at_most_once")
    assert (record.first_at, record.last_at, record.position) == (START_TIME, START_TIME, 1)
    assert record.proof is None
    assert [(event.phase, event.attempt) for event in events] == [("intent", 1)]


@pytest.mark.slow
def test_intent_is_durable_before_the_run(j: Journal, start_peer: Callable[..., Peer]) -> None:
    seen: list[Any] = []

    def run() -> None:
        peer = start_peer("look")
        seen.append(peer.expect("looked"))

    j.effect("k", run=run, reconcile=unused())

    assert seen[0]["records"] == [["k", "intent", 1, None]]


def test_accepted_record_has_times_proof_and_owner(j: Journal, clock: Clock) -> None:

    def run() -> str:
        clock.advance(5_000)
        return "m-1"

    j.effect("k", run=run, reconcile=unused())

    record = j.get_effect("k")
    assert record is not None
    assert (record.key, record.guarantee, record.phase, record.attempts) == ("k", "at_most_once", "accepted", 1)
    assert (record.first_at, record.last_at) == (START_TIME, START_TIME + timedelta(microseconds=5))
    assert (record.proof, record.via, record.position) == ("m-1", "run", 2)
    assert record.owner


def test_none_from_run_is_valid_proof(j: Journal) -> None:
    assert j.effect("k", run=lambda: None, reconcile=unused()) == Accepted(None, "run")
    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted(None, "run")


def test_outcomes_support_pattern_matching(j: Journal) -> None:
    accept(j, "a", "m-1")
    leave_uncertain(j, "u")
    matched = []

    for key in ("a", "u"):
        match j.effect(key, run=unused(), reconcile=unused()):
            case Accepted("m-1", "run"):
                matched.append("accepted")
            case Uncertain():
                matched.append("uncertain")

    assert matched == ["accepted", "uncertain"]
    assert Uncertain() == Uncertain()
    assert Accepted(1, "run") != Accepted(1, "reconcile")
    assert Accepted(1, "run") != Accepted(2, "run")


# Accepted or uncertain


class UnprintableCause(Exception):
    def __str__(self) -> str:
        raise RuntimeError("no text")


def test_not_performed_accepts_unprintable_cause(j: Journal) -> None:

    def rejected() -> None:
        try:
            raise UnprintableCause
        except UnprintableCause as error:
            raise NotPerformed(error) from error

    with pytest.raises(EffectFailedError):
        j.effect("k", run=rejected, reconcile=unused())

    assert phases(j, "k") == ["intent", "failed"]
    assert j.effect("k", run=Stub("m-1"), reconcile=unused()) == Accepted("m-1", "run")


@pytest.mark.parametrize("via", ["run", "reconcile"])
def test_accepted_effect_is_reused(j: Journal, via: Any) -> None:
    if via == "reconcile":
        leave_open(j, "k")
    j.effect("k", run=lambda: "m-1", reconcile=lambda: "m-1")
    head = j.head()
    run, reconcile = unused(), unused()

    outcome = j.effect("k", run=run, reconcile=reconcile)

    assert outcome == Accepted("m-1", via)
    assert (run.count, reconcile.count, j.head()) == (0, 0, head)


def test_uncertain_effect_is_reused(j: Journal) -> None:
    leave_uncertain(j, "k")
    head = j.head()
    run, reconcile = unused(), unused()

    outcome = j.effect("k", run=run, reconcile=reconcile)

    assert outcome == Uncertain()
    assert (run.count, reconcile.count, j.head()) == (0, 0, head)


# Failed effects


def test_not_performed_is_recorded_as_failed(j: Journal) -> None:
    with pytest.raises(EffectFailedError) as caught:
        j.effect("k", run=Stub(NotPerformed("connection refused")), reconcile=unused())

    assert caught.value.key == "k"
    record = j.get_effect("k")
    assert record is not None
    assert (record.phase, record.attempts) == ("failed", 1)
    assert "connection refused" in f"{record.reason} {record.error}"
    assert phases(j, "k") == ["intent", "failed"]


def test_failed_effect_runs_again(j: Journal, clock: Clock) -> None:
    leave_failed(j, "k")
    clock.advance(7_000)
    run, reconcile = Stub("m-1"), unused()

    outcome = j.effect("k", run=run, reconcile=reconcile)

    assert outcome == Accepted("m-1", "run")
    assert (run.count, reconcile.count) == (1, 0)
    assert phases(j, "k") == ["intent", "failed", "intent", "accepted"]
    assert [event.attempt for event in j.store.history("k")] == [1, 1, 2, 2]
    record = j.get_effect("k")
    assert record is not None
    assert (record.attempts, record.first_at, record.last_at) == (2, START_TIME, START_TIME + timedelta(microseconds=7))


def test_each_failure_increments_attempts(j: Journal) -> None:
    for attempt in range(1, 4):
        leave_failed(j, "k")
        record = j.get_effect("k")
        assert record is not None
        assert (record.phase, record.attempts) == ("failed", attempt)

    assert accept(j, "k") == Accepted("proof", "run")


# Open intents


def test_run_exception_leaves_intent_open(j: Journal) -> None:
    boom = Boom("socket died")

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=Stub(boom), reconcile=unused())

    assert (caught.value.key, caught.value.reason) == ("k", "run-failed")
    assert caught.value.__cause__ is boom
    record = j.get_effect("k")
    assert record is not None
    assert (record.phase, record.attempts, record.proof) == ("intent", 1, None)


def test_run_exception_records_released_event(j: Journal) -> None:
    leave_open(j, "k", Boom("socket died"))

    record = j.get_effect("k")
    assert record is not None
    assert (record.phase, record.reason) == ("intent", "run-failed")
    assert "socket died" in str(record.error)
    intent, released = j.store.history("k")
    assert (intent.phase, released.phase) == ("intent", "released")
    assert (released.position, released.reason, released.owner) == (2, "run-failed", intent.owner)
    assert "socket died" in str(released.error)


def test_open_intent_is_reconciled_and_never_run(j: Journal) -> None:
    leave_open(j, "k")
    run, reconcile = unused(), Stub({"id": "m-1"})

    outcome = j.effect("k", run=run, reconcile=reconcile)

    assert outcome == Accepted({"id": "m-1"}, "reconcile")
    assert (run.count, reconcile.count) == (0, 1)
    assert phases(j, "k") == ["intent", "released", "accepted"]
    record = j.get_effect("k")
    assert record is not None
    assert (record.phase, record.attempts, record.proof, record.via) == ("accepted", 1, {"id": "m-1"}, "reconcile")


def test_none_from_reconcile_records_uncertain(j: Journal) -> None:
    leave_open(j, "k")
    run = unused()

    outcome = j.effect("k", run=run, reconcile=Stub(None))

    assert outcome == Uncertain()
    assert run.count == 0
    event = j.store.history("k")[-1]
    assert (event.phase, event.via) == ("uncertain", "reconcile")
    record = j.get_effect("k")
    assert record is not None
    assert record.phase == "uncertain"


@pytest.mark.parametrize("proof", [None, "m-1", {"id": 1}], ids=repr)
def test_found_accepts_any_proof_including_none(j: Journal, proof: Any) -> None:
    leave_open(j, "k")

    outcome = j.effect("k", run=unused(), reconcile=Stub(Found(proof)))

    assert outcome == Accepted(proof, "reconcile")


@pytest.mark.parametrize("answer", [False, True, 0, 0.0, "", b"", [], (), {}], ids=repr)
@pytest.mark.invalid_input
def test_ambiguous_reconcile_answer_records_nothing(j: Journal, answer: Any) -> None:
    leave_open(j, "k")

    with pytest.raises(EffectUnresolvedError, match="Found") as caught:
        j.effect("k", run=unused(), reconcile=Stub(answer))

    assert (caught.value.reason, phases(j, "k")) == ("reconcile-failed", ["intent", "released"])


def test_not_performed_from_reconcile_runs_again(j: Journal) -> None:
    leave_open(j, "k")
    seen: list[Any] = []

    def run() -> str:
        seen.extend([j.get_effect("k"), phases(j, "k")])
        return "m-1"

    outcome = j.effect("k", run=run, reconcile=Stub(NotPerformed("no such id")))

    record, at_run = seen
    assert outcome == Accepted("m-1", "run")
    assert at_run == ["intent", "released", "failed", "intent"]
    assert (record.phase, record.attempts) == ("intent", 2)
    assert phases(j, "k") == ["intent", "released", "failed", "intent", "accepted"]
    assert [event.attempt for event in j.store.history("k")][-3:] == [1, 2, 2]
    assert [event.position for event in j.store.history("k")] == [1, 2, 3, 4, 5]


def test_retry_that_raises_is_reconciled_again(j: Journal) -> None:
    leave_open(j, "k")
    with pytest.raises(EffectUnresolvedError):
        j.effect("k", run=Stub(Boom("again")), reconcile=Stub(NotPerformed("absent")))
    run = unused()

    outcome = j.effect("k", run=run, reconcile=Stub("m-2"))

    assert outcome == Accepted("m-2", "reconcile")
    assert run.count == 0


def test_not_performed_from_reconcile_and_run_records_both_failures(j: Journal) -> None:
    leave_open(j, "k")

    with pytest.raises(EffectFailedError):
        j.effect("k", run=Stub(NotPerformed("refused")), reconcile=Stub(NotPerformed("absent")))

    assert phases(j, "k") == ["intent", "released", "failed", "intent", "failed"]


@pytest.mark.parametrize("interrupt", [KeyboardInterrupt(), SystemExit(3), GeneratorExit()], ids=repr)
def test_base_exception_from_run_propagates_and_leaves_intent_open(j: Journal, interrupt: BaseException) -> None:
    with pytest.raises(type(interrupt)) as caught:
        j.effect("k", run=Stub(interrupt), reconcile=unused())
    record = j.get_effect("k")
    run = unused()
    outcome = j.effect("k", run=run, reconcile=Stub("m-1"))

    assert caught.value is interrupt
    assert record is not None
    assert record.phase == "intent"
    assert outcome == Accepted("m-1", "reconcile")
    assert run.count == 0


# Invalid proofs and reconcile failures

INVALID_PROOFS = {
    "nan": float("nan"),
    "tuple": ("m", 1),
    "set": {1},
    "int key": {1: "m"},
    "object": object(),
    "inside": {"proof": [(1, 2)]},
    "too large": "x" * 70_000,
    "surrogate": "\udcff",
}


@pytest.mark.parametrize("name", INVALID_PROOFS)
def test_unserializable_proof_from_run_leaves_intent_open(j: Journal, name: str) -> None:
    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=lambda: INVALID_PROOFS[name], reconcile=unused())
    record = j.get_effect("k")
    run = unused()
    outcome = j.effect("k", run=run, reconcile=Stub("m-1"))

    assert (caught.value.key, caught.value.reason) == ("k", "proof-rejected")
    assert record is not None
    assert (record.phase, record.reason) == ("intent", "proof-rejected")
    assert outcome == Accepted("m-1", "reconcile")
    assert run.count == 0


def test_rejected_proof_path_is_raised_in_full_and_recorded_redacted(j: Journal) -> None:
    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=lambda: {"secret": [datetime.date(2024, 1, 1)]}, reconcile=unused())
    assert caught.value.reason == "proof-rejected"
    record = j.get_effect("k")

    assert "$.secret[0]" in str(caught.value)
    assert record is not None
    assert record.error is not None
    assert "$[...][0]" in record.error
    assert "secret" not in record.error


@pytest.mark.parametrize(
    "returned",
    [NotPerformed("refused"), NotPerformed, (number for number in (1, 2))],
    ids=["instance", "class", "generator"],
)
def test_returning_not_performed_or_generator_is_rejected(j: Journal, returned: Any) -> None:
    with pytest.raises(EffectUnresolvedError) as effect:
        j.effect("e", run=lambda: returned, reconcile=unused())
    with pytest.raises(EffectUnresolvedError):
        j.effect("e", run=unused(), reconcile=lambda: returned)
    with pytest.raises(EffectUnresolvedError):
        j.run_effect("r", lambda: returned)
    with pytest.raises(TypeError):
        j.step("s", lambda: returned)

    assert effect.value.reason == "run-failed"
    assert phases(j, "e") == phases(j, "r") == ["intent", "released"]


def test_sync_api_rejects_returned_coroutine(path: Path) -> None:
    """The coroutine must also be closed, or Python emits a warning."""

    async def charge(order: int) -> str:
        return f"receipt-{order}"

    with journal.open(path, create=True) as j:
        with pytest.raises(EffectUnresolvedError) as caught:
            j.effect("k", run=lambda: charge(7), reconcile=unused())
        with pytest.raises(EffectUnresolvedError):
            j.effect("k", run=unused(), reconcile=lambda: charge(7))
        with pytest.raises(TypeError):
            j.step("s", lambda: charge(7), returns=str)

    assert caught.value.reason == "run-failed"


def test_returned_future_is_rejected(j: Journal) -> None:
    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=Future[str], reconcile=unused())
    assert caught.value.reason == "proof-rejected"


@pytest.mark.parametrize("wrap", [lambda proof: proof, Found], ids=["plain", "found"])
@pytest.mark.parametrize("name", INVALID_PROOFS)
@pytest.mark.invalid_input
def test_unserializable_proof_from_reconcile_leaves_intent_open(
    j: Journal, name: str, wrap: Callable[[Any], Any]
) -> None:
    leave_open(j, "k")
    head = j.head()

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=unused(), reconcile=lambda: wrap(INVALID_PROOFS[name]))

    assert (caught.value.key, caught.value.reason, j.head()) == ("k", "proof-rejected", head)
    assert j.effect("k", run=unused(), reconcile=Stub("m-1")) == Accepted("m-1", "reconcile")


@pytest.mark.parametrize(
    "reconcile, detail",
    [
        (Stub(KeyError("order")), "KeyError"),
        (Stub({"found": {1}}), "$.found"),
    ],
    ids=["raises", "rejected"],
)
def test_reconcile_error_is_reported_instead_of_earlier_run_error(j: Journal, reconcile: Any, detail: str) -> None:
    with pytest.raises(EffectUnresolvedError, match=r"\$\.sent"):
        j.effect("k", run=lambda: {"sent": datetime.date(2024, 1, 1)}, reconcile=unused())

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=unused(), reconcile=reconcile)

    assert detail in str(caught.value)
    assert "$.sent" not in str(caught.value)


def test_reconcile_exception_records_nothing(j: Journal) -> None:
    leave_open(j, "k")
    before = j.get_effect("k")
    boom, run = Boom("provider is down"), unused()

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=run, reconcile=Stub(boom))

    assert (caught.value.key, caught.value.reason) == ("k", "reconcile-failed")
    assert caught.value.__cause__ is boom
    assert j.get_effect("k") == before
    assert phases(j, "k") == ["intent", "released"]
    assert run.count == 0


def test_reconcile_is_retried_until_it_succeeds(j: Journal) -> None:
    leave_open(j, "k")
    reconcile = Stub(Boom("1"), Boom("2"), "m-1")

    for _ in range(2):
        with pytest.raises(EffectUnresolvedError):
            j.effect("k", run=unused(), reconcile=reconcile)

    assert j.effect("k", run=unused(), reconcile=reconcile) == Accepted("m-1", "reconcile")
    assert reconcile.count == 3


@pytest.mark.parametrize("interrupt", [KeyboardInterrupt(), SystemExit(3)], ids=repr)
def test_base_exception_from_reconcile_propagates(j: Journal, interrupt: BaseException) -> None:
    leave_open(j, "k")
    head = j.head()

    with pytest.raises(type(interrupt)) as caught:
        j.effect("k", run=unused(), reconcile=Stub(interrupt))

    assert caught.value is interrupt
    assert j.head() == head
    assert j.effect("k", run=unused(), reconcile=Stub("m-1")) == Accepted("m-1", "reconcile")


@pytest.mark.parametrize("timeout", [0, -1, 0.0, float("nan"), float("inf"), float("-inf")], ids=repr)
@pytest.mark.parametrize("settled", [True, False], ids=["settled", "new"])
@pytest.mark.invalid_input
def test_reconcile_timeout_must_be_positive_and_finite(j: Journal, timeout: float, settled: bool) -> None:
    if settled:
        accept(j, "k")
    head, run = j.head(), unused()

    with pytest.raises(ValueError):
        j.effect("k", run=run, reconcile=unused(), reconcile_timeout=timeout)

    assert (j.head(), run.count) == (head, 0)


@pytest.mark.slow
def test_huge_or_unprintable_exception_is_recorded(j: Journal) -> None:

    class UnprintableError(Exception):
        def __str__(self) -> str:
            raise RuntimeError("no text")

        __repr__ = __str__

    for index, error in enumerate([Boom("x" * 20_000_000), Boom("\udcff"), UnprintableError()]):
        with pytest.raises(EffectUnresolvedError) as caught:
            j.effect(f"k{index}", run=Stub(error), reconcile=unused())

        assert caught.value.__cause__ is error
        assert phases(j, f"k{index}") == ["intent", "released"]


@pytest.mark.parametrize("reason", ["", "x" * 20_000_000, "\udcff"], ids=["empty", "huge", "surrogate"])
def test_not_performed_accepts_any_reason_string(j: Journal, reason: str) -> None:
    leave_failed(j, "k", reason)

    assert phases(j, "k") == ["intent", "failed"]


def test_not_performed_reason_is_optional(j: Journal) -> None:
    with pytest.raises(EffectFailedError):
        j.effect("k", run=Stub(NotPerformed()), reconcile=unused())

    assert phases(j, "k") == ["intent", "failed"]


# Independence of effects


def test_effects_of_different_keys_are_independent(j: Journal) -> None:

    def outer() -> str:
        leave_open(j, "inner-open")
        leave_failed(j, "inner-failed")
        return "outer"

    leave_open(j, "before")

    assert j.effect("outer", run=outer, reconcile=unused()) == Accepted("outer", "run")
    assert [r.key for r in j.unfinished()] == ["before", "inner-failed", "inner-open"]


def test_operations_can_be_appended_inside_a_run(j: Journal) -> None:

    def append(*_: Any) -> int:
        return j.append("s", "from inside", op_id=str(j.head())).position

    assert j.effect("k", run=append, reconcile=unused()) == Accepted(2, "run")
    leave_open(j, "open")
    assert j.effect("open", run=unused(), reconcile=append) == Accepted(6, "reconcile")


def test_outcomes_survive_reopening(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    accept(j, "a", "m-1")
    leave_uncertain(j, "u")
    leave_failed(j, "f")
    j.close()
    again = open_journal()

    assert again.effect("a", run=unused(), reconcile=unused()) == Accepted("m-1", "run")
    assert again.effect("u", run=unused(), reconcile=unused()) == Uncertain()
    assert again.effect("f", run=lambda: "m-2", reconcile=unused()) == Accepted("m-2", "run")
