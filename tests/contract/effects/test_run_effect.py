"""Tests for `run_effect`, whose provider deduplicates by key."""

from datetime import timedelta
from typing import Any

import pytest

from journal import Accepted, EffectFailedError, EffectUnresolvedError, Journal, NotPerformed, Uncertain
from journal.errors import EffectConflictError
from tests.support.journals import accept, phases
from tests.support.stubs import START_TIME, Boom, Clock, Stub, unused


def leave_open(j: Journal, key: Any, error: BaseException | None = None) -> None:
    with pytest.raises(KeyboardInterrupt):
        j.run_effect(key, Stub(error or KeyboardInterrupt()))


def leave_failed(j: Journal, key: Any, error: Exception | None = None) -> None:
    with pytest.raises(type(error or Boom())):
        j.run_effect(key, Stub(error or Boom("boom")))


def test_result_is_returned_and_recorded(j: Journal) -> None:
    seen: list[Any] = []

    def run() -> dict[str, int]:
        seen.append(j.get_effect("k"))
        return {"id": 1}

    first = j.run_effect("k", run)
    again = j.run_effect("k", unused())

    assert first == again == {"id": 1}
    assert (seen[0].phase, seen[0].attempts, seen[0].guarantee) == ("intent", 1, "idempotent")
    record = j.get_effect("k")
    assert record is not None
    assert (record.guarantee, record.phase, record.attempts, record.proof, record.via) == (
        "idempotent",
        "accepted",
        1,
        {"id": 1},
        "run",
    )
    assert phases(j, "k") == ["intent", "accepted"]


@pytest.mark.parametrize("error", [Boom("boom"), NotPerformed("refused"), ValueError("bad")], ids=repr)
def test_run_exception_is_recorded_as_failed_and_propagates(j: Journal, error: Exception) -> None:
    with pytest.raises(type(error)) as caught:
        j.run_effect("k", Stub(error))

    assert caught.value is error
    record = j.get_effect("k")
    assert record is not None
    assert (record.phase, record.attempts) == ("failed", 1)
    assert record.error == f"{type(error).__name__}: {error}"
    event = j.store.history("k")[-1]
    assert (event.phase, event.error) == ("failed", record.error)


def test_failed_attempt_is_run_again(j: Journal, clock: Clock) -> None:
    leave_failed(j, "k")
    clock.advance(3_000)
    seen: list[Any] = []

    def run() -> str:
        seen.append(j.get_effect("k"))
        return "done"

    assert j.run_effect("k", run) == "done"
    assert (seen[0].phase, seen[0].attempts) == ("intent", 2)
    assert phases(j, "k") == ["intent", "failed", "intent", "accepted"]
    record = j.get_effect("k")
    assert record is not None
    assert (record.attempts, record.first_at, record.last_at) == (2, START_TIME, START_TIME + timedelta(microseconds=3))


def test_open_intent_is_run_again(j: Journal) -> None:
    leave_open(j, "k")
    record = j.get_effect("k")
    assert record is not None
    assert record.phase == "intent"

    assert j.run_effect("k", lambda: "done") == "done"
    assert [(e.phase, e.attempt) for e in j.store.history("k") if e.phase != "released"] == [
        ("intent", 1),
        ("intent", 2),
        ("accepted", 2),
    ]


def test_retry_failed_false_raises_without_running(j: Journal) -> None:
    leave_failed(j, "k")
    head, run = j.head(), unused()

    with pytest.raises(EffectFailedError) as caught:
        j.run_effect("k", run, retry_failed=False)

    assert (caught.value.key, run.count, j.head()) == ("k", 0, head)
    assert caught.value.record is not None
    assert caught.value.record.phase == "failed"


@pytest.mark.parametrize("answer", [True, False])
def test_retry_failed_predicate_receives_record(j: Journal, answer: bool) -> None:
    leave_failed(j, "k", Boom("boom"))
    predicate, run = Stub(answer), Stub("done")

    if answer:
        assert j.run_effect("k", run, retry_failed=predicate) == "done"
    else:
        with pytest.raises(EffectFailedError):
            j.run_effect("k", run, retry_failed=predicate)

    ((record,),) = predicate.calls
    assert (record.key, record.phase, record.attempts, record.error) == ("k", "failed", 1, "Boom: boom")
    assert run.count == answer


def test_predicate_exception_propagates_and_allows_retry(j: Journal) -> None:
    leave_failed(j, "k")
    head, boom = j.head(), Boom("predicate")

    with pytest.raises(Boom) as caught:
        j.run_effect("k", unused(), retry_failed=Stub(boom))

    assert caught.value is boom
    assert j.head() == head
    assert j.run_effect("k", lambda: "done") == "done"


def test_retry_failed_applies_only_to_failed_effects(j: Journal) -> None:
    predicate = Stub(False)
    leave_open(j, "open")

    assert j.run_effect("new", lambda: 1, retry_failed=predicate) == 1
    assert j.run_effect("open", lambda: 2, retry_failed=predicate) == 2
    assert j.run_effect("open", unused(), retry_failed=predicate) == 2
    assert j.run_effect("other", lambda: 3, retry_failed=False) == 3
    assert predicate.count == 0


@pytest.mark.parametrize("result", [float("nan"), (1, 2), {"a": {1}}, object()], ids=["nan", "tuple", "set", "object"])
def test_unserializable_result_leaves_intent_open(j: Journal, result: Any) -> None:
    with pytest.raises(EffectUnresolvedError) as caught:
        j.run_effect("k", lambda: result)

    assert (caught.value.key, caught.value.reason) == ("k", "proof-rejected")
    record = j.get_effect("k")
    assert record is not None
    assert record.phase == "intent"
    assert "failed" not in phases(j, "k")


@pytest.mark.parametrize("interrupt", [KeyboardInterrupt(), SystemExit(1)], ids=repr)
def test_base_exception_propagates_and_leaves_intent_open(j: Journal, interrupt: BaseException) -> None:
    with pytest.raises(type(interrupt)) as caught:
        j.run_effect("k", Stub(interrupt))

    assert caught.value is interrupt
    record = j.get_effect("k")
    assert record is not None
    assert record.phase == "intent"
    assert "failed" not in phases(j, "k")


def test_effect_resolved_as_uncertain_raises(j: Journal) -> None:
    leave_open(j, "k")
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve("k", Uncertain(), expected_position=record.position, actor="ann", reason="gave up")
    run = unused()

    with pytest.raises(EffectUnresolvedError) as caught:
        j.run_effect("k", run)

    assert (caught.value.key, caught.value.reason, run.count) == ("k", "uncertain", 0)


def test_effect_resolved_as_accepted_returns_proof(j: Journal) -> None:
    leave_failed(j, "k")
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve(
        "k", Accepted("by hand", "resolve"), expected_position=record.position, actor="ann", reason="called them"
    )

    assert j.run_effect("k", unused()) == "by hand"


def test_effect_resolved_as_not_performed_counts_as_failed(j: Journal) -> None:
    leave_open(j, "k")
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve(
        "k", NotPerformed("asked them"), expected_position=record.position, actor="ann", reason="asked them"
    )

    with pytest.raises(EffectFailedError):
        j.run_effect("k", unused(), retry_failed=False)
    assert j.run_effect("k", lambda: "done") == "done"


def test_guarantee_is_fixed_while_an_attempt_is_in_doubt(j: Journal) -> None:
    accept(j, "settled", "sent")
    leave_failed(j, "failed")
    leave_open(j, "open")
    head, run = j.head(), unused()

    assert j.run_effect("settled", run) == "sent"
    for key in ("failed", "open"):
        with pytest.raises(EffectConflictError) as caught:
            j.effect(key, run=run, reconcile=run)
        assert caught.value.key == key

    assert (run.count, j.head()) == (0, head)


@pytest.mark.slow
def test_huge_or_unprintable_exception_is_recorded(j: Journal) -> None:

    class UnprintableError(Exception):
        def __str__(self) -> str:
            raise RuntimeError("no text")

        __repr__ = __str__

    for index, error in enumerate([Boom("x" * 20_000_000), Boom("\udcff"), Boom(""), UnprintableError()]):
        with pytest.raises(type(error)) as caught:
            j.run_effect(f"k{index}", Stub(error))

        assert caught.value is error
        assert phases(j, f"k{index}") == ["intent", "failed"]


@pytest.mark.slow
def test_result_under_16_mib_is_stored(j: Journal) -> None:
    large = "x" * (16 * 1024 * 1024 - 1024)

    assert j.run_effect("k", lambda: large) == large
    assert j.run_effect("k", unused()) == large


@pytest.mark.slow
def test_result_over_16_mib_is_rejected(j: Journal) -> None:
    with pytest.raises(EffectUnresolvedError):
        j.run_effect("k", lambda: "x" * (16 * 1024 * 1024 + 1))

    assert "accepted" not in phases(j, "k")
