"""The states of the reducers in support/reducers.py equal those of a plain fold through JSON."""

import re
from copy import deepcopy
from pathlib import Path
from typing import Any

import attrs
import msgspec
import pydantic
import pytest
from msgspec.structs import replace

import journal
from journal.errors import InvalidOperationError
from tests.support.reducers import CASES, SALES, Sold, StructCart, describe

pytestmark = pytest.mark.slow

WORKING = [name for name, case in CASES.items() if not case.refusal and not case.limit]
REFUSED = [name for name, case in CASES.items() if case.refusal]
LIMITED = [name for name, case in CASES.items() if case.limit]
RESTART_EVERY = 9


def through_json(state: Any, declared_type: Any) -> Any:
    """Return a state as it reads back from its JSON."""
    if isinstance(state, pydantic.BaseModel):
        return declared_type.model_validate_json(state.model_dump_json(warnings=False))
    if attrs.has(type(state)):
        state = attrs.asdict(state)  # msgspec would leave out the private fields.
    if isinstance(state, StructCart):
        # The journal stores the items of a set in the order of their JSON.
        state = replace(state, customers=sorted(state.customers, key=str))
    return msgspec.json.decode(msgspec.json.encode(state), type=declared_type)


def folded_states(name: str) -> list[str]:
    """Return the initial state and the state after each event, without using a journal."""
    case = CASES[name]

    def stored(state: object) -> Any:
        # The first pass fills in the defaults of missing fields, and the second gives them their declared types.
        return through_json(through_json(state, case.type), case.type)

    state = stored(case.initial())
    states = [describe(state)]
    for sale in SALES:
        state = stored(case.apply(state, deepcopy(sale)))
        states.append(describe(state))
    return states


def append_with_restarts(path: Path, reducer: journal.Reducer) -> list[str]:
    """Return the state of the empty stream, and after each append."""
    states: list[str] = []
    for start in range(0, len(SALES), RESTART_EVERY):
        with journal.open(path, create=True, state=reducer) as j:
            states[start:] = [describe(j.load("sales").state)]
            for number, sale in enumerate(SALES[start : start + RESTART_EVERY], start):
                j.append("sales", sale, op_id=str(number))
                states.append(describe(j.load("sales").state))
    return states


def store_without_a_reducer(path: Path) -> None:
    with journal.open(path, create=True, events=Sold) as j:
        j.append_all("sales", [(str(number), sale) for number, sale in enumerate(SALES)])


def past_states(path: Path, reducer: journal.Reducer) -> list[str]:
    """Return the state before each event, and the current one."""
    with journal.open(path, create=True, state=reducer) as j:
        states = [j.load("sales", before=event.position).state for event in j.read("sales")]
        return [*map(describe, states), describe(j.load("sales").state)]


@pytest.mark.parametrize("name,copy", [*((name, True) for name in CASES), *((name, False) for name in WORKING)])
def test_states_equal_those_of_a_plain_fold(name: str, copy: bool, tmp_path: Path) -> None:
    reducer = CASES[name].reducer(snapshot_every=7, copy=copy)
    appended, stored = tmp_path / "appended", tmp_path / "stored"
    store_without_a_reducer(stored)

    assert append_with_restarts(appended, reducer) == folded_states(name)
    assert past_states(appended, reducer) == folded_states(name)
    assert past_states(stored, reducer) == folded_states(name)
    with journal.open(appended, state=reducer) as j:
        assert list(j.store.verify(deep=True)) == []


@pytest.mark.parametrize("name", REFUSED)
def test_reducer_that_needs_copies_is_refused_with_the_field_and_the_fix(name: str, tmp_path: Path) -> None:
    reducer = CASES[name].reducer(copy=False)
    message = f"{CASES[name].refusal}.*, or remove copy=False"
    store_without_a_reducer(tmp_path / "stored")

    with pytest.raises(InvalidOperationError, match=message):
        append_with_restarts(tmp_path / "appended", reducer)
    with journal.open(tmp_path / "stored", state=reducer) as j:
        (finding,) = j.store.verify(deep=True)
    assert re.search(message, finding.problem)


@pytest.mark.parametrize("name", LIMITED)
def test_reducer_that_differs_without_copies_meets_a_documented_limit(name: str, tmp_path: Path) -> None:
    reducer = CASES[name].reducer(copy=False)
    store_without_a_reducer(tmp_path / "stored")

    assert past_states(tmp_path / "stored", reducer) != folded_states(name)
    assert CASES[name].limit in " ".join(journal.Reducer.__doc__.split())
