"""Compare the states of the reducers in reducers.py with those that version 0.7 computes."""

import contextlib
import functools
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from journal.errors import InvalidOperationError
from tests.integration.releases import reducers
from tests.integration.releases.reducers import CASES, SALES, Sold, describe
from tests.support.migration import OtherVersion

pytestmark = pytest.mark.needs("git history")

OldStates = Callable[[str], list[str]]
WORKING = [name for name, case in CASES.items() if not case.refusal and not case.limit]
REFUSED = [name for name, case in CASES.items() if case.refusal]
LIMITED = [name for name, case in CASES.items() if case.limit]
RESTART_EVERY = 9


@pytest.fixture(scope="module")
def old_states(release_source: Callable[[str], Path], tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldStates]:
    """Return a function that returns a reducer's states on version 0.7, after each number of events."""
    with contextlib.closing(OtherVersion(release_source("0.7"))) as old:
        old.run(f"sys.path.append({str(Path(reducers.__file__).parent)!r}); import reducers")
        old.check_imports()

        @functools.cache
        def states(name: str) -> list[str]:
            directory = str(tmp_path_factory.mktemp("old"))
            return list(old.evaluate(f"reducers.appended_states({name!r}, {directory!r})"))

        yield states


def append_with_restarts(path: Path, reducer: journal.Reducer) -> list[str]:
    """Return the state of the empty stream, and after each append."""
    states: list[str] = []
    for start in range(0, len(SALES), RESTART_EVERY):
        with journal.open(path, state=reducer) as j:
            states[start:] = [describe(j.load("sales").state)]
            for number, sale in enumerate(SALES[start : start + RESTART_EVERY], start):
                j.append("sales", sale, op_id=str(number))
                states.append(describe(j.load("sales").state))
    return states


def store_without_a_reducer(path: Path) -> None:
    with journal.open(path, events=Sold) as j:
        j.append_all("sales", [(str(number), sale) for number, sale in enumerate(SALES)])


def past_states(path: Path, reducer: journal.Reducer) -> list[str]:
    """Return the state before each event, and the current one."""
    with journal.open(path, state=reducer) as j:
        states = [j.load("sales", before=event.position).state for event in j.read("sales")]
        return [*map(describe, states), describe(j.load("sales").state)]


@pytest.mark.parametrize("name,copy", [*((name, True) for name in CASES), *((name, False) for name in WORKING)])
def test_states_equal_those_of_the_release(name: str, copy: bool, old_states: OldStates, tmp_path: Path) -> None:
    reducer = CASES[name].reducer(snapshot_every=7, copy=copy)
    appended, stored = tmp_path / "appended", tmp_path / "stored"
    store_without_a_reducer(stored)

    assert append_with_restarts(appended, reducer) == old_states(name)
    assert past_states(appended, reducer) == old_states(name)
    assert past_states(stored, reducer) == old_states(name)
    with journal.open(appended, state=reducer) as j:
        assert list(j.verify(deep=True)) == []


@pytest.mark.parametrize("name", REFUSED)
def test_reducer_that_needs_copies_is_refused_with_the_field_and_the_fix(name: str, tmp_path: Path) -> None:
    reducer = CASES[name].reducer(copy=False)
    message = f"{CASES[name].refusal}.*, or remove copy=False"
    store_without_a_reducer(tmp_path / "stored")

    with pytest.raises(InvalidOperationError, match=message):
        append_with_restarts(tmp_path / "appended", reducer)
    with journal.open(tmp_path / "stored", state=reducer) as j:
        (finding,) = j.verify(deep=True)
    assert re.search(message, finding.problem)


@pytest.mark.parametrize("name", LIMITED)
def test_reducer_that_differs_without_copies_meets_a_documented_limit(
    name: str, old_states: OldStates, tmp_path: Path
) -> None:
    reducer = CASES[name].reducer(copy=False)
    store_without_a_reducer(tmp_path / "stored")
    reference = Path(__file__).parents[3] / "docs" / "reference" / "limits.md"

    assert past_states(tmp_path / "stored", reducer) != old_states(name)
    assert CASES[name].limit in reference.read_text(encoding="utf-8")
