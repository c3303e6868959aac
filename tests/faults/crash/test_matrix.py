"""Run the crash matrix in `matrix.py` with real processes."""

from collections import Counter
from typing import Literal

import pytest

from tests.faults.crash.matrix import CASES, WINDOWS, Case, Point
from tests.faults.crash.support.service import ProviderFailure, Service, Workspace
from tests.faults.crash.support.state import check_all, count, recover
from tests.support.processes import KILLED, Processes, crash
from tests.support.provider import KINDS, Kind
from tests.support.stubs import RecordingLogger

Api = Literal["call", "recover"]
"""Whether the crashing service runs the effect directly or through `recover`."""


def serve_until(workspace: Workspace, kind: Kind, point: Point, api: Api, failure: ProviderFailure | None) -> None:

    def reach(reached: str) -> None:
        if reached == point:
            crash()

    service = Service(workspace, reach=reach, failure=failure)
    with workspace.open(logger=RecordingLogger(lambda line: reach(line.event))) as j:
        committed = service.append(j, kind, "only")
        reach("after append")
        if api == "call":
            service.settle(j, committed)
        else:
            j.recover(0, intents=service.intents)


@pytest.mark.parametrize("api", ["call", "recover"])
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"case-{case.number:02}")
def test_recovery_matches_the_crash_matrix(processes: Processes, workspace: Workspace, case: Case, api: Api) -> None:
    """The first recovery produces the expected records and counts. The second changes nothing."""
    window = WINDOWS[case.window]
    failures = [window.failure, *(None for _ in window.crash_points)]
    for point, failure in zip(window.crash_points, failures, strict=False):
        process = processes.start(serve_until, workspace, case.provider, point, api, failure)
        assert process.wait() == KILLED, process.value()

    first_recovery, first = processes.run(recover, workspace)
    second_recovery, second = processes.run(recover, workspace)

    ((key, record),) = first.records.items()
    provider = workspace.provider(case.provider)
    assert (record.attempts, provider.requests(key), len(provider.deliveries(key))) == (
        case.attempts,
        case.requests,
        case.deliveries,
    )
    assert (record.phase, record.via) == (case.phase, case.via)
    assert ", ".join(event.phase for event in first.histories[key]) == case.history
    assert count(first_recovery) == Counter(case.first)
    assert count(second_recovery) == Counter(case.second)
    assert second == first
    for recovery in first_recovery, second_recovery:
        check_all(workspace, recovery, first)


def test_matrix_has_every_window_for_every_provider() -> None:
    """Only unreachable combinations are missing."""
    cells = {(case.window, case.provider) for case in CASES}
    missing = {(window, kind) for window in WINDOWS for kind in KINDS} - cells

    assert missing == {
        # These have no `reconcile`. They are run again, and an exception is recorded as `failed`.
        ("lookup hit", "deduplicating"),
        ("lookup miss", "deduplicating"),
        ("uncertain", "deduplicating"),
        ("absence", "deduplicating"),
        ("broken", "deduplicating"),
        # These are reconciled instead of run again.
        ("again", "queryable"),
        ("again", "authoritative"),
        # A miss is never conclusive.
        ("absence", "queryable"),
        # A miss is always conclusive.
        ("uncertain", "authoritative"),
    }
    assert [case.number for case in CASES] == list(range(1, len(CASES) + 1))
