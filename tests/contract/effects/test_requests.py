"""Binding a key to a request with `request=`."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from journal import Accepted, EffectUnresolvedError, Journal, NotPerformed, Uncertain
from journal.errors import EffectConflictError
from tests.support.journals import Key, accept, leave_failed, leave_open, leave_uncertain
from tests.support.peer import Peer
from tests.support.provider import FileProvider
from tests.support.stubs import Boom, Stub, unused

LEAVE: dict[str, Callable[..., Any]] = {
    "accepted": accept,
    "intent": leave_open,
    "failed": leave_failed,
    "uncertain": leave_uncertain,
}


class Charge(msgspec.Struct):
    amount: int


@pytest.mark.parametrize("phase", LEAVE)
def test_different_request_for_same_key_conflicts(j: Journal, phase: str) -> None:
    LEAVE[phase](j, "k", request={"amount": 1})
    head, called = j.head(), unused()

    with pytest.raises(EffectConflictError) as caught:
        j.effect("k", run=called, reconcile=called, request={"amount": 2})

    assert caught.value.key == "k"
    assert (called.count, j.head()) == (0, head)


def test_request_comparison_ignores_dict_order(j: Journal) -> None:
    accept(j, "k", request={"amount": 1, "to": [{"name": "ann", "zip": 1}]})

    outcome = j.effect("k", run=unused(), reconcile=unused(), request={"to": [{"zip": 1, "name": "ann"}], "amount": 1})

    assert outcome == Accepted("proof", "run")


PAIRS: dict[str, tuple[Any, Any]] = {
    "number and text": (1, "1"),
    "number and bool": (1, True),
    "zero and false": (0, False),
    "order of a list": ([1, 2], [2, 1]),
    "empty list and map": ([], {}),
    "empty text and list": ("", []),
    "missing and null": ({}, {"a": None}),
    "split of text": (["ab", "c"], ["a", "bc"]),
    "key and value": ({"a": "b"}, {"b": "a"}),
    "zero and one": (0, 1),
    "above float precision": (2**53, 2**53 + 1),
    "accents": ("\u00e9", "e\u0301"),
    "nesting": ([[1], 2], [[1, 2]]),
}


@pytest.mark.parametrize("name", PAIRS)
def test_different_requests_have_different_fingerprints(j: Journal, name: str) -> None:
    one, two = PAIRS[name]
    accept(j, "one", request=one)
    accept(j, "two", request=two)

    with pytest.raises(EffectConflictError):
        accept(j, "one", request=two)
    with pytest.raises(EffectConflictError):
        accept(j, "two", request=one)

    assert accept(j, "one", request=one) == Accepted("proof", "run")


@pytest.mark.parametrize(
    "phase, expected, runs",
    [
        ("accepted", Accepted("proof", "run"), 0),
        ("intent", Accepted("found", "reconcile"), 0),
        ("failed", Accepted("new", "run"), 1),
        ("uncertain", Uncertain(), 0),
    ],
)
def test_call_without_request_never_conflicts(j: Journal, phase: str, expected: object, runs: int) -> None:
    LEAVE[phase](j, "k", request={"amount": 1})
    run = Stub("new")

    outcome = j.effect("k", run=run, reconcile=Stub("found"))

    assert (outcome, run.count) == (expected, runs)


def test_effect_recorded_without_request_accepts_any(j: Journal) -> None:
    accept(j, "k")

    for request in ({"amount": 1}, {"amount": 2}):
        assert j.effect("k", run=unused(), reconcile=unused(), request=request) == Accepted("proof", "run")


def test_request_binding_survives_retries_and_resolve(j: Journal) -> None:
    leave_failed(j, "k", request="asked")
    leave_open(j, "k", request="asked")
    with pytest.raises(EffectUnresolvedError):
        j.effect("k", run=unused(), reconcile=Stub(Boom("down")), request="asked")
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve("k", NotPerformed("no"), expected_position=record.position, actor="ann", reason="r")

    with pytest.raises(EffectConflictError):
        accept(j, "k", request="other")
    assert accept(j, "k", request="asked") == Accepted("proof", "run")
    with pytest.raises(EffectConflictError):
        accept(j, "k", request="other")


def test_request_binding_survives_reopening(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    accept(j, "k", request={"amount": 1})
    j.close()

    with pytest.raises(EffectConflictError):
        accept(open_journal(), "k", request={"amount": 2})


def test_request_is_fingerprinted_before_run(j: Journal) -> None:
    request = {"amount": 1}

    j.effect("k", run=lambda: request.update(amount=2), reconcile=unused(), request=request)

    assert j.effect("k", run=unused(), reconcile=unused(), request={"amount": 1}) == Accepted(None, "run")


@pytest.mark.parametrize("request_", [object(), {"a": object()}, len, {"a": ["\ud800"]}], ids=["1", "2", "3", "4"])
def test_unserializable_request_raises_type_error(j: Journal, request_: Any) -> None:
    run = unused()

    with pytest.raises(TypeError):
        j.effect("k", run=run, reconcile=unused(), request=request_)
    with pytest.raises(TypeError):
        j.run_effect("k", run, request=request_)

    assert (run.count, j.head()) == (0, 0)


def test_struct_requests_are_compared(j: Journal) -> None:
    accept(j, "k", request=Charge(1))

    assert accept(j, "k", request=Charge(1)) == Accepted("proof", "run")
    with pytest.raises(EffectConflictError):
        accept(j, "k", request=Charge(2))


@pytest.mark.parametrize("first", [0, False, "", [], {}], ids=repr)
def test_falsy_requests_are_compared(j: Journal, first: Any) -> None:
    accept(j, "k", request=first)

    with pytest.raises(EffectConflictError):
        accept(j, "k", request="something")


def test_run_effect_compares_requests(j: Journal) -> None:
    j.run_effect("k", lambda: 1, request={"a": 1})

    assert j.run_effect("k", unused(), request={"a": 1}) == 1
    with pytest.raises(EffectConflictError):
        j.run_effect("k", unused(), request={"a": 2})


@pytest.mark.slow
def test_set_fingerprint_is_independent_of_hash_seed(start_peer: Callable[..., Peer], provider: FileProvider) -> None:
    key: Key = "k"
    names = [f"name-{index}" for index in range(20)]
    messages = []
    for seed in ("1", "2"):
        peer = start_peer("call", key=key, run=["deliver"], request_set=names, hash_seed=seed)
        peer.expect("opened")
        messages.append(peer.expect("accepted", "raised"))
        peer.finish()

    assert {command["event"] for command in messages} == {messages[0]["event"]}
    assert [command.get("error") for command in messages] in ([None, None], ["TypeError", "TypeError"])
