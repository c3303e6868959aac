"""SIGKILL at the crash points of setting, cancelling and firing timers, and of a compensation."""

import itertools
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Journal
from tests.faults.crash.support.injection import CrashInjector, around
from tests.faults.crash.support.service import Workspace
from tests.faults.crash.support.sweep import crash_at_each_point
from tests.support.club import PERIOD, Club, history, members_with_timers
from tests.support.processes import KILLED, Process, Processes

PHASES = ["setting", "firing", "compensating"]


def serve(club: Club, j: Journal, injector: CrashInjector, phases: list[str]) -> None:
    """Go through the renewals, with crash points in some phases."""

    def fire() -> None:
        club.clock.advance(PERIOD)
        j.admin.fire_timers()

    actions: list[Callable[[], object]] = [partial(club.enrol, j), fire, partial(club.recover, j)]
    for phase, action in zip(PHASES, actions, strict=True):
        if phase in phases:
            with injector.armed():
                action()
        else:
            action()


def serve_workspace(phase: str, workspace: Workspace, injector: CrashInjector) -> None:
    club = Club(Path(workspace.directory))
    with club.open(workspace.path) as j:
        serve(club, j, injector, [phase])


def serve_until_commit(club: Club, location: str | Path, crash_at: int, mirror: Path | None = None) -> None:
    injector = CrashInjector(crash_at)
    with club.open(location, mirror=mirror) as j:
        around(type(j._store), "commit", injector, lambda *_: "a commit")
        serve(club, j, injector, PHASES)


def is_killed(service: Process[None]) -> bool:
    """Return whether a process reaches its crash point. Raise if it fails in another way."""
    if service.wait() == KILLED:
        return True
    service.value()
    return False


def restart_and_check(club: Club, location: str | Path) -> None:
    with club.open(location) as j:
        waiting = [member for member in ("ann", "bob", "cy") if history(j, member) == ["joined"]]
        assert members_with_timers(j) == waiting
        club.enrol(j)
        assert j.admin.fire_timers() == 0
        club.clock.advance(PERIOD)
        club.finish_and_check(j)


@pytest.mark.parametrize("granularity", ["steps", "commits"])
@pytest.mark.parametrize("phase", PHASES)
def test_kill_at_a_crash_point_loses_and_repeats_nothing(
    processes: Processes, workspace: Workspace, phase: str, granularity: str
) -> None:
    def check(crashed: Workspace, _point: int) -> None:
        restart_and_check(Club(Path(crashed.directory)), crashed.path)

    crash_at_each_point(processes, workspace, partial(serve_workspace, phase), granularity, check)


@pytest.mark.postgres
@pytest.mark.parametrize("first", [pytest.param(1, marks=pytest.mark.slow(nightly=True)), 2], ids=["before", "after"])
def test_kill_at_each_commit_on_postgres_loses_and_repeats_nothing(
    processes: Processes, new_postgres_url: Callable[[], str], tmp_path: Path, first: int
) -> None:
    for point in itertools.count(first, 2):
        club, url = Club(tmp_path / str(point)), new_postgres_url()
        if not is_killed(processes.start(serve_until_commit, club, url, point)):
            break

        restart_and_check(club, url)

    assert point > 20


def test_restore_from_the_mirror_after_a_kill_at_each_commit_loses_and_repeats_nothing(
    processes: Processes, tmp_path: Path
) -> None:
    for point in itertools.count(1):
        directory = tmp_path / str(point)
        club, path, mirror = Club(directory), directory / "journal", directory / "mirror"
        mirror.mkdir()
        club.open(path).close()
        if not is_killed(processes.start(serve_until_commit, club, path, point, mirror)):
            break
        shutil.rmtree(path)

        journal.restore(mirror, path, lossless=True)

        restart_and_check(club, path)
        shutil.rmtree(directory)

    assert point > 20
