"""Kill each scenario in `scenarios.py` at its crash points."""

import pytest

from tests.faults.crash.scenarios import SCENARIOS, Scenario
from tests.faults.crash.support.injection import NEVER, CrashInjector
from tests.faults.crash.support.service import Workspace
from tests.faults.crash.support.state import check_all, recover
from tests.faults.crash.support.sweep import crash_at_each_point
from tests.support.processes import KILLED, Processes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def settle(workspace: Workspace, scenario: Scenario) -> None:
    """Recover twice and repeat the call, checking the invariants each time."""
    if scenario.before_recovery:
        scenario.before_recovery(workspace)
    recovery, first = recover(workspace, check_intent=False)
    check_all(workspace, recovery, first)
    recovery, second = recover(workspace, check_intent=False)
    check_all(workspace, recovery, second)
    assert second == first
    scenario.act(workspace, CrashInjector(NEVER))
    check_all(workspace, *recover(workspace, check_intent=False))


@pytest.mark.parametrize(
    "scenario, granularity",
    [
        pytest.param(scenario, granularity, id=f"{scenario.name}-{granularity}")
        for scenario in SCENARIOS
        for granularity in (["steps", "tasks", "commits", "lines"] if scenario.has_steps else ["lines"])
    ],
)
def test_crash_at_any_point_loses_and_duplicates_nothing(
    processes: Processes, workspace: Workspace, scenario: Scenario, granularity: str
) -> None:
    """Acknowledged writes survive, every delivery has a durable intent and recovery is idempotent."""
    for setup in scenario.prepare:
        process = processes.start(setup, workspace)
        if process.wait() != KILLED:
            process.value()

    crash_at_each_point(
        processes, workspace, scenario.act, granularity, lambda crashed, _: processes.run(settle, crashed, scenario)
    )
