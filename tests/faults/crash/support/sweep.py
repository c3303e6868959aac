"""Kill a call at a sample of its crash points, using a new process and a copy of the workspace each time."""

import os
import random
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from tests.faults.crash.support.injection import INSTRUMENTS, NEVER, CrashInjector
from tests.faults.crash.support.service import Workspace
from tests.support.processes import KILLED, Processes

SAMPLED_POINTS = {"steps": 16, "tasks": 4, "commits": 6, "files": 16, "lines": 3}
"""The maximum number of points to try for each call. The variable `JOURNAL_CRASH_POINTS` overrides it."""

CONCURRENCY = 4
"""The number of points tried at once. On a real disk, the processes mostly wait for flushes."""

Act = Callable[[Workspace, CrashInjector], None]


def run_with_injector(workspace: Workspace, act: Act, granularity: str, crash_at: int) -> int:
    """Call `act` and crash at point `crash_at`. If that point is not reached, return the number of points."""
    injector = CrashInjector(crash_at)
    INSTRUMENTS[granularity](injector)
    act(workspace, injector)
    return injector.count


def crash_at_each_point(
    processes: Processes,
    prepared: Workspace,
    act: Act,
    granularity: str,
    check: Callable[[Workspace, int], None],
    *,
    points_min: int = 2,
) -> list[bool]:
    """Call `check(workspace, point_number)` after each crash of `act`. Return whether each run was killed.

    The sample is fixed in CI and random elsewhere.
    """

    def copy(number: int) -> Workspace:
        return Workspace(shutil.copytree(prepared.directory, f"{prepared.directory}.point-{number}.d"))

    def crash_and_check(number: int) -> bool:
        workspace = copy(number)
        process = processes.start(run_with_injector, workspace, act, granularity, number)
        was_killed = process.wait() == KILLED
        point = process.receive() if was_killed else f"not reached; the call has {process.value()} points"
        processes.release(process)
        try:
            check(workspace, number)
        except AssertionError as error:
            error.add_note(f"crash point {number} ({granularity}): {point}; files kept in {workspace.directory}")
            raise
        shutil.rmtree(workspace.directory)
        return was_killed

    count = processes.run(run_with_injector, copy(NEVER), act, granularity, NEVER)
    assert count >= points_min, "the instrumentation reported too few points"
    limit = int(os.environ.get("JOURNAL_CRASH_POINTS", SAMPLED_POINTS[granularity]))
    rng = random.Random(os.environ["PYTEST_CURRENT_TEST"] if os.environ.get("CI") else None)
    numbers = sorted(rng.sample(range(1, count + 1), min(count, limit)))
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        killed = list(threads.map(crash_and_check, [*numbers, count + 1]))
    if granularity == "lines":
        assert any(killed)  # The number of executed lines can vary between runs.
    else:
        assert killed == [True] * len(numbers) + [False]
    return killed
