"""Operations, states and results read back as they were written, or are rejected."""

import datetime
import decimal
import operator
import subprocess
import sys
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

from journal import Accepted, EffectUnresolvedError, Found, IdentityConflictError, Journal, Reducer
from journal.errors import EffectConflictError, InvalidOperationError
from journal.values import Cursor
from tests.support.journals import accept, leave_open, nested, phases
from tests.support.peer import Peer
from tests.support.stubs import Stub, unused


class Receipt(msgspec.Struct):
    id: str
    lines: list[int] = []


@dataclass
class Plain:
    id: str


class Ordered(pydantic.BaseModel):
    id: str


@attrs.frozen
class Shipped:
    id: str


Event = Plain | Ordered | Shipped
PLAIN: dict[str, Any] = {
    "none": None,
    "true": True,
    "false": False,
    "zero": 0,
    "negative": -1,
    "above float precision": 2**53 + 1,
    "largest": 2**63 - 1,
    "smallest": -(2**63),
    "unsigned": 2**64 - 1,
    "huge": 2**80,
    "float": 0.1,
    "whole float": 1.0,
    "large float": 1e300,
    "negative zero": -0.0,
    "empty text": "",
    "text": "é😀\x00\n\"'\\",
    "list": [1, "2", None, True, 1.5],
    "map": {"a": {"b": [1, {"c": None}]}, "": 0, "é": "é"},
    "number as text": "1",
    "date as text": "2024-01-01T00:00:00Z",
    "bytes as text": "aGVsbG8=",
}


def reconciled(j: Journal, value: Any, returns: Any) -> tuple[Any, Any]:
    leave_open(j, "k")
    outcomes: list[Any] = [
        j.effect("k", run=unused(), reconcile=reconcile, returns=returns)
        for reconcile in (Stub(Found(value)), unused())
    ]
    return (outcomes[0].proof, outcomes[1].proof)


# Each route stores a value, and returns the results of the first call and of a replay.
ROUTES: dict[str, Callable[[Journal, Any, Any], tuple[Any, Any]]] = {
    "effect": lambda j, value, returns: (
        j.effect("k", run=lambda: value, reconcile=unused(), returns=returns).proof,
        j.effect("k", run=unused(), reconcile=unused(), returns=returns).proof,
    ),
    "reconcile": reconciled,
    "run_effect": lambda j, value, returns: (
        j.run_effect("k", lambda: value, returns=returns),
        j.run_effect("k", unused(), returns=returns),
    ),
    "step": lambda j, value, returns: (
        j.step("k", lambda: value, returns=returns),
        j.step("k", unused(), returns=returns),
    ),
}


@pytest.mark.parametrize("value", [None, False, "", PLAIN], ids=type)
@pytest.mark.parametrize("route", ROUTES)
def test_plain_json_reads_back_identical(j: Journal, route: str, value: Any) -> None:
    first, later = ROUTES[route](j, value, None)

    assert repr(first) == repr(later) == repr(value)


@pytest.mark.parametrize("route", ROUTES)
def test_cursor_is_stored_as_an_int(j: Journal, route: str) -> None:
    position = j.append("s", {"head": j.head()}, op_id="1").position

    first, later = ROUTES[route](j, j.head(), None)
    accept(j, "bound", request={"head": Cursor(1)})

    assert first == later == position
    assert accept(j, "bound", request={"head": 1}) == Accepted("proof", "run")
    assert [c.data for c in j.read()] == [{"head": 0}]


class Measured(msgspec.Struct):
    at: float | None


def test_nan_never_becomes_none(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(events=Measured)

    with pytest.raises(InvalidOperationError, match=r"\$\.at is nan"):
        j.append("s", Measured(float("nan")), op_id="1")
    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=lambda: float("inf"), reconcile=unused(), returns=float | None)
    with pytest.raises(TypeError, match=r"\$ is nan"):
        j.step("k", lambda: float("nan"), returns=float | None)

    assert "$ is inf" in str(caught.value)
    assert list(j.read()) == []


UNEQUAL: dict[str, Any] = {
    "nan": float("nan"),
    "infinity": float("inf"),
    "bytes": b"\x00",
    "tuple": (1, 2),
    "set": {1, 2},
    "frozenset": frozenset("a"),
    "datetime": datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC),
    "date": datetime.date(2024, 1, 1),
    "timedelta": datetime.timedelta(seconds=1),
    "int key": {1: 2},
    "tuple key": {(1, 2): 3},
    "none key": {None: 1},
    "struct": Receipt("m-1"),
    "dataclass": Plain("m-1"),
    "uuid": uuid.UUID(int=1),
    "decimal": decimal.Decimal("1.5"),
    "object": object(),
    "function": len,
    "lone surrogate": "\ud800",
    "surrogate key": {"\ud800": 1},
    "too deep": nested(129),
}


@pytest.mark.parametrize("name", UNEQUAL)
@pytest.mark.parametrize("inside", [False, True], ids=["alone", "inside"])
def test_value_that_is_not_plain_json_needs_a_declared_type(j: Journal, name: str, inside: bool) -> None:
    value = {"field": [UNEQUAL[name]]} if inside else UNEQUAL[name]

    with pytest.raises(EffectUnresolvedError) as effect:
        j.effect("e", run=lambda: value, reconcile=unused())
    with pytest.raises(EffectUnresolvedError) as run_effect:
        j.run_effect("r", lambda: value)
    with pytest.raises(TypeError):
        j.step("s", lambda: value)

    assert effect.value.reason == run_effect.value.reason == "proof-rejected"
    assert "accepted" not in phases(j, "e") + phases(j, "r")
    assert j.step("s", lambda: "nothing was recorded") == "nothing was recorded"


def test_rejection_gives_the_path_and_suggests_a_type(j: Journal) -> None:
    value = {"fine": 1, "amounts": [1, (2, 3)]}

    with pytest.raises(EffectUnresolvedError) as effect:
        j.effect("e", run=lambda: value, reconcile=unused())
    with pytest.raises(TypeError) as step:
        j.step("s", lambda: value)

    for error in (effect.value, step.value):
        assert "amounts" in str(error)
        assert "returns=" in str(error)


# returns=

DECLARED: dict[str, tuple[Any, Any, Any]] = {
    "struct": (Receipt, Receipt("m-1", [1, 2]), Receipt("m-1", [1, 2])),
    "struct from map": (Receipt, {"id": "m-1"}, Receipt("m-1", [])),
    "dataclass": (Plain, Plain("m-1"), Plain("m-1")),
    "pydantic": (Ordered, Ordered(id="m-1"), Ordered(id="m-1")),
    "attrs in a union": (Event, Shipped("m-1"), Shipped("m-1")),
    "tuple": (tuple[int, str], (1, "a"), (1, "a")),
    "tuple from list": (tuple[int, ...], [1, 2], (1, 2)),
    "set": (set[int], {1, 2}, {1, 2}),
    "datetime": (
        datetime.datetime,
        datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC),
        datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC),
    ),
    "date": (datetime.date, datetime.date(2024, 1, 1), datetime.date(2024, 1, 1)),
    "bytes": (bytes, b"\x00\xff", b"\x00\xff"),
    "uuid": (uuid.UUID, uuid.UUID(int=1), uuid.UUID(int=1)),
    "decimal": (decimal.Decimal, decimal.Decimal("1.50"), decimal.Decimal("1.50")),
    "int keys": (dict[int, str], {1: "a"}, {1: "a"}),
    "optional": (Receipt | None, Receipt("m-1"), Receipt("m-1")),
    "int": (int, 5, 5),
    "float from int": (float, 5, 5.0),
    "list of structs": (list[Receipt], [{"id": "a"}, Receipt("b")], [Receipt("a"), Receipt("b")]),
}


@pytest.mark.parametrize("name", DECLARED)
@pytest.mark.parametrize("route", ROUTES)
def test_result_is_decoded_as_the_declared_type(j: Journal, route: str, name: str) -> None:
    declared, given, expected = DECLARED[name]

    first, later = ROUTES[route](j, given, declared)

    assert first == later == expected
    assert type(first) is type(later) is type(expected)


@pytest.mark.parametrize("name", ["wrong field", "wrong type", "missing field"])
def test_result_of_another_type_is_rejected(j: Journal, name: str) -> None:
    value: Any = {"wrong field": Receipt(1), "wrong type": "m-1", "missing field": {"lines": [1]}}[name]

    with pytest.raises(EffectUnresolvedError) as effect:
        j.effect("e", run=lambda: value, reconcile=unused(), returns=Receipt)
    with pytest.raises(EffectUnresolvedError) as run_effect:
        j.run_effect("r", lambda: value, returns=Receipt)
    with pytest.raises(TypeError):
        j.step("s", lambda: value, returns=Receipt)

    assert effect.value.reason == run_effect.value.reason == "proof-rejected"
    assert j.effect("e", run=unused(), reconcile=Stub({"id": "x"}), returns=Receipt) == Accepted(
        Receipt("x"), "reconcile"
    )


def test_typed_result_reads_as_plain_json_without_returns(j: Journal) -> None:
    j.run_effect("k", lambda: Receipt("m-1", [1]), returns=Receipt)

    assert j.run_effect("k", unused()) == {"id": "m-1", "lines": [1]}
    record = j.get_effect("k")
    assert record is not None
    assert record.proof == {"id": "m-1", "lines": [1]}


# Copies


@pytest.mark.parametrize("route", ["effect", "run_effect", "step"])
def test_each_call_returns_its_own_copy(j: Journal, route: str) -> None:
    given = {"list": [1]}

    first, later = ROUTES[route](j, given, None)

    given["list"].append(2)
    first["list"].append(3)
    assert later == {"list": [1]}
    assert ROUTES[route](j, None, None) == ({"list": [1]}, {"list": [1]})


def test_modifying_a_record_does_not_change_the_stored_proof(j: Journal) -> None:
    accept(j, "k", {"list": [1]})
    record = j.get_effect("k")
    assert record is not None
    record.proof["list"].append(2)
    j.store.history("k")[-1].proof["list"].append(2)

    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted({"list": [1]}, "run")


# Sizes and depths


def test_oversized_proof_is_rejected(j: Journal) -> None:
    assert accept(j, "fits", "x" * 65_000) == Accepted("x" * 65_000, "run")

    with pytest.raises(EffectUnresolvedError) as caught:
        accept(j, "large", "x" * 65_537)

    assert caught.value.reason == "proof-rejected"


def test_size_limit_counts_bytes(j: Journal) -> None:
    assert accept(j, "fits", "é" * 32_000) == Accepted("é" * 32_000, "run")

    with pytest.raises(EffectUnresolvedError):
        accept(j, "large", "é" * 33_000)


@pytest.mark.parametrize("route", ROUTES)
def test_result_may_have_128_levels(j: Journal, route: str) -> None:
    value = nested(128)

    assert ROUTES[route](j, value, None) == (value, value)


def test_operation_and_request_may_have_128_levels(j: Journal) -> None:
    j.append("s", nested(128), op_id="1")
    accept(j, "k", request=nested(128))

    assert [c.data for c in j.read()] == [nested(128)]
    assert accept(j, "k", request=nested(128)) == Accepted("proof", "run")


@pytest.mark.slow
def test_extreme_nesting_is_rejected_without_crashing(start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("try_values")
    peer.expect("opened")
    said = {answer["method"]: answer for answer in [peer.expect("raised") for _ in range(5)]}

    assert said["append"]["error"] == "InvalidOperationError"
    assert (said["effect"]["error"], said["effect"]["reason"]) == ("EffectUnresolvedError", "proof-rejected")
    assert said["request"]["error"] in ("TypeError", "ValueError")
    assert (said["run_effect"]["error"], said["run_effect"]["reason"]) == ("EffectUnresolvedError", "proof-rejected")
    assert said["step"]["error"] == "TypeError"
    peer.finish()


def test_cyclic_value_is_rejected(j: Journal) -> None:
    cycle: list[Any] = []
    cycle.append(cycle)

    with pytest.raises(EffectUnresolvedError):
        j.effect("k", run=lambda: cycle, reconcile=unused())
    with pytest.raises(TypeError):
        j.step("k", lambda: cycle)

    assert "accepted" not in phases(j, "k")


# States, operations and requests


def add_spending(spent: dict[int, int], operation: Any) -> dict[int, int]:
    return {**spent, operation["customer"]: spent.get(operation["customer"], 0) + operation["cents"]}


def test_state_that_would_lose_its_key_type_is_rejected(open_journal: Callable[..., Journal]) -> None:
    with open_journal(state=Reducer(dict, add_spending, dict)) as j:
        with pytest.raises(InvalidOperationError, match=r"dict\[int, int\]"):
            j.append("s", {"customer": 7, "cents": 900}, op_id="a")
        assert j.head() == 0

    j = open_journal(state=Reducer(dict, add_spending, dict[int, int]))
    for op_id in "ab":
        j.append("s", {"customer": 7, "cents": 900}, op_id=op_id)
    assert j.load("s").state == {7: 1800}


def test_untagged_union_keeps_classes_with_the_same_fields_apart(open_journal: Callable[..., Journal]) -> None:
    events: list[Event] = [Plain("1"), Ordered(id="1"), Shipped("1")]
    reducer: Any = Reducer(list, lambda state, event: [*state, event], list[Event])
    with open_journal(events=Event, state=reducer) as j:
        j.append_all("s", list(zip("abc", events, strict=True)))
        assert [committed.data for committed in j.read()] == events
        j.store.compact("s", j.head())

    j = open_journal(events=Event, state=reducer)
    assert j.load("s").state == events
    assert j.append("s", Plain("1"), op_id="a").repeated
    with pytest.raises(IdentityConflictError):
        j.append("s", Shipped("1"), op_id="a")


def test_upcast_converts_a_removed_member_of_an_untagged_union(open_journal: Callable[..., Journal]) -> None:
    with open_journal(events=Event) as j:
        j.append("s", Plain("1"), op_id="a")
    with open_journal(events=Ordered | Shipped) as j, pytest.raises(InvalidOperationError):
        list(j.read())

    j = open_journal(events=Ordered | Shipped, upcast={"Plain": lambda old: Shipped(old["id"])})
    assert [committed.data for committed in j.read()] == [Shipped("1")]


def test_hooks_apply_to_operations_states_results_and_requests(open_journal: Callable[..., Journal]) -> None:
    third = Fraction(1, 3)
    reducer = Reducer(Fraction, operator.add, Fraction)
    j = open_journal(events=Fraction, state=reducer, enc_hook=str, dec_hook=lambda cls, text: cls(text))

    j.append("s", third, op_id="a")
    j.run_effect("k", lambda: third, returns=Fraction, request=third)

    assert next(j.read()).data == j.load("s").state == third
    assert j.run_effect("k", unused(), returns=Fraction, request=third) == third
    with pytest.raises(EffectConflictError):
        j.run_effect("k", unused(), request=2 * third)


def test_equal_decimals_are_one_request(j: Journal) -> None:
    j.run_effect("k", lambda: "ch_1", request={"amount": decimal.Decimal("10.5")})

    assert j.run_effect("k", unused(), request={"amount": decimal.Decimal("10.50")}) == "ch_1"
    with pytest.raises(EffectConflictError):
        j.run_effect("k", unused(), request={"amount": "10.5"})


def test_operation_keeps_its_spelling_but_a_resend_may_differ(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(events=dict[str, decimal.Decimal])
    sent = {"z": decimal.Decimal("10.50"), "a": decimal.Decimal(1)}
    resent = {"a": decimal.Decimal("1.0"), "z": decimal.Decimal("10.5")}
    j.append("s", sent, op_id="a")

    assert j.append("s", resent, op_id="a").repeated
    assert repr(next(j.read()).data) == repr(sent)
    j.store.compact("s", 1)
    assert j.append("s", resent, op_id="a").repeated


def test_request_is_not_modified(j: Journal) -> None:
    class Charge(msgspec.Struct, frozen=True, omit_defaults=True):
        fee: decimal.Decimal = decimal.Decimal(0)

    fee = decimal.Decimal(0)
    request = Charge(fee)

    accept(j, "k", request=request)

    assert request.fee is fee


def test_uuid_means_its_string(j: Journal) -> None:
    order = uuid.UUID(int=7)

    assert j.append("s", 1, op_id=order).op_id == str(order)
    assert j.append_all("s", [(order, 1)])[0].repeated
    j.run_effect(order, lambda: 1)
    j.run_effect(("mail", order), lambda: 2)
    j.step(order, lambda: 3)

    assert [record.key for record in j.effects()] == [str(order), ("mail", str(order))]
    assert j.step(str(order), unused()) == 3


@pytest.mark.slow
def test_pydantic_is_not_imported_unless_the_application_uses_it() -> None:
    script = """
import sys, journal
with journal.open(":memory:") as j:
    j.run_effect("k", lambda: [1], returns=set[int], request=(1,))
sys.exit("pydantic" in sys.modules)
"""
    subprocess.run([sys.executable, "-c", script], check=True)


@pytest.mark.slow
def test_deep_nesting_is_rejected_in_a_thread_with_a_small_stack() -> None:
    subprocess.run([sys.executable, "-m", "tests.support.small_stack"], check=True)
