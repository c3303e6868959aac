"""Round trips and identity of generated values, through the public API."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import assume, given, settings, strategies as st

from journal import Accepted, Committed, EffectUnresolvedError, IdentityConflictError, Journal
from journal.errors import EffectConflictError, InvalidOperationError

from .scripts import open_quietly

scalars = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**64 - 1),
    st.floats(allow_nan=False, allow_infinity=False),
    st.text(),
)
values: st.SearchStrategy[Any] = st.recursive(
    scalars,
    lambda inner: st.one_of(st.lists(inner, max_size=4), st.dictionaries(st.text(max_size=5), inner, max_size=4)),
    max_leaves=12,
)
non_json_values: st.SearchStrategy[Any] = st.one_of(
    st.just(float("nan")),
    st.tuples(values),
    st.sets(st.integers(), min_size=1),
    st.dictionaries(st.integers(), st.none(), min_size=1, max_size=2),
    st.datetimes(),
    st.dates(),
    st.uuids(),
    st.decimals(allow_nan=False),
    st.just("\ud800"),
)


@contextmanager
def fresh() -> Iterator[Journal]:
    with tempfile.TemporaryDirectory() as directory, open_quietly(Path(directory) / "journal") as j:
        yield j


def reordered(value: Any) -> Any:
    if isinstance(value, list):
        return [reordered(part) for part in value]
    if isinstance(value, dict):
        return {name: reordered(value[name]) for name in reversed(value)}
    return value


def _never(*_: object) -> Any:
    raise AssertionError("this must not be called")


@given(values)
@settings(max_examples=60)
def test_every_method_returns_the_value_unchanged(value: Any) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "journal"
        with open_quietly(path) as j:
            outcome = j.effect("e", run=lambda: value, reconcile=_never)
            assert isinstance(outcome, Accepted)
            committed = j.append("s", value, op_id="1")
            assert isinstance(committed, Committed)
            answers = [outcome.proof, committed.data, j.run_effect("r", lambda: value), j.step("p", lambda: value)]
            again = j.effect("e", run=_never, reconcile=_never)
            assert isinstance(again, Accepted)
            answers += [again.proof, j.run_effect("r", _never), j.step("p", _never)]
        with open_quietly(path) as j:
            record = j.get_effect("e")
            assert record is not None
            answers += [record.proof, j.store.history("e")[-1].proof, j.run_effect("r", _never), j.step("p", _never)]
            answers += [c.data for c in j.read()]

    assert [repr(answer) for answer in answers] == [repr(value)] * len(answers)


@given(non_json_values, st.integers(0, 2))
@settings(max_examples=60)
def test_every_method_rejects_a_value_that_is_not_plain_json(non_json: Any, depth: int) -> None:
    value = non_json
    for _ in range(depth):
        value = {"inside": [value]}
    with fresh() as j:
        with pytest.raises(EffectUnresolvedError):
            j.effect("e", run=lambda: value, reconcile=_never)
        with pytest.raises(EffectUnresolvedError):
            j.run_effect("r", lambda: value)
        with pytest.raises(TypeError):
            j.step("p", lambda: value)
        with pytest.raises(InvalidOperationError):
            j.append("s", value, op_id="1")

        assert [r.phase for r in j.effects()] == ["intent", "intent"]
        assert list(j.read()) == []


@given(values)
@settings(max_examples=60)
def test_map_order_does_not_affect_identity(value: Any) -> None:
    with fresh() as j:
        j.effect("e", run=lambda: 1, reconcile=_never, request=value)
        j.append("s", value, op_id="1")

        assert j.effect("e", run=_never, reconcile=_never, request=reordered(value)) == Accepted(1, "run")
        assert j.append("s", reordered(value), op_id="1").repeated


@given(values, values)
@settings(max_examples=80)
def test_different_values_are_different_requests_and_payloads(one: Any, two: Any) -> None:
    # Equal numbers have one identity, but booleans differ from numbers.
    assume(one != two or isinstance(one, bool) != isinstance(two, bool))
    with fresh() as j:
        if one is not None and two is not None:
            j.effect("e", run=lambda: 1, reconcile=_never, request=one)
            with pytest.raises(EffectConflictError):
                j.effect("e", run=_never, reconcile=_never, request=two)
        j.append("s", one, op_id="1")
        with pytest.raises(IdentityConflictError):
            j.append("s", two, op_id="1")


@given(st.lists(st.tuples(st.text(min_size=1, max_size=4), st.text(min_size=1, max_size=600)), max_size=12))
@settings(max_examples=50)
def test_stream_and_op_id_together_identify_an_operation(pairs: list[tuple[str, str]]) -> None:
    written: dict[tuple[str, str], int] = {}
    with fresh() as j:
        for stream, op_id in pairs:
            is_known = (stream, op_id) in written
            c = j.append(stream, [stream, op_id], op_id=op_id)
            assert isinstance(c, Committed)
            assert c.repeated == is_known
            assert written.setdefault((stream, op_id), c.position) == c.position

        assert j.streams() == sorted({stream for stream, _ in pairs})
        assert [[c.stream, c.op_id] for c in j.read()] == [c.data for c in j.read()] == list(map(list, written))
        for stream in j.streams():
            own = [c.op_id for c in j.read(stream)]
            assert own == [op_id for s, op_id in written if s == stream]
            assert [c.sequence for c in j.read(stream)] == list(range(1, len(own) + 1))
