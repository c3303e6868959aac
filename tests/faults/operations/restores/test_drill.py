"""Restores and failovers repeat, lose and contradict only what the guarantees allow.

Set `JOURNAL_DRILL_SEED` for other drills, and pass `-rP` to see their counts.
"""

import itertools
import os
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.faults.operations.restores.drill import Drill
from tests.faults.operations.restores.failover import FailoverDrill
from tests.faults.operations.restores.provider import KILLS
from tests.faults.operations.restores.verdict import Result
from tests.support.platforms import needs_fork
from tests.support.postgres import Cluster
from tests.support.processes import Processes

pytestmark = needs_fork

SEED = int(os.environ.get("JOURNAL_DRILL_SEED", "0"))
POSTGRES = pytest.mark.postgres
NewDrill = Callable[[str, int], Drill]


@pytest.fixture
def new_drill(processes: Processes, tmp_path: Path, request: pytest.FixtureRequest) -> NewDrill:
    paths = (str(tmp_path / f"journal-{number}") for number in itertools.count())

    def new(store: str, seed: int) -> Drill:
        new_location = request.getfixturevalue("new_postgres_url") if store == "postgres" else lambda: next(paths)
        return Drill(processes, tmp_path, new_location, SEED + seed)

    return new


def check(result: Result, *, has_logs: bool) -> None:
    print(result.totals())
    assert result.violations(has_logs=has_logs) == []
    assert bool(result.held_streams) == has_logs
    assert any(fault in KILLS for _, fault in result.faults)
    idempotent = {each.name for each in result.effects if each.kind == "idempotent"}
    assert {reason for name, reason, _ in result.decisions if name in idempotent} <= {"refused"}


@pytest.mark.parametrize(
    "store,seed,reuses_backup",
    [("lmdb", 1, False), ("lmdb", 2, True), pytest.param("postgres", 3, True, marks=POSTGRES)],
)
def test_restores_with_logs_repeat_lose_and_contradict_nothing(
    new_drill: NewDrill, store: str, seed: int, reuses_backup: bool
) -> None:
    check(new_drill(store, seed).run(has_logs=True, reuses_backup=reuses_backup), has_logs=True)


@pytest.mark.parametrize("store,seed", [("lmdb", 1), pytest.param("postgres", 4, marks=POSTGRES)])
def test_restores_without_logs_protect_only_idempotent_effects_and_lookups(
    new_drill: NewDrill, store: str, seed: int
) -> None:
    result = new_drill(store, seed).run(has_logs=False)

    check(result, has_logs=False)
    # So the drill with logs fails if the confirmation ignores them.
    assert {order.kind for _, order in result.violations(has_logs=True)} >= {"blind", "once"}


@pytest.mark.slow(nightly=True)
def test_drill_fails_without_the_window(new_drill: NewDrill) -> None:
    result = new_drill("lmdb", 1).run(has_logs=False, look_up_for=0)

    assert {order.kind for _, order in result.violations(has_logs=False)} >= {"key", "name"}


@pytest.mark.slow(nightly=True)
def test_failovers_with_the_logs_of_two_workers_repeat_nothing(
    processes: Processes, tmp_path: Path, new_cluster: Callable[..., Cluster]
) -> None:
    with ExitStack() as stack:
        drill = FailoverDrill(processes, tmp_path, new_cluster(wal_keep_size="64MB"), stack, SEED + 5)
        check(drill.run(has_logs=True), has_logs=True)
