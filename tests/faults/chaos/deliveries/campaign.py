"""Services that are repeatedly killed at random times."""

from collections import Counter
from functools import partial

from tests.faults.chaos.deliveries.service import work
from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.faults.crash.support.service import Workspace
from tests.faults.crash.support.state import check_all, recover

STARTED_SHARE = 0.7
"""The fraction of services that may finish starting. The others can be killed while they open or recover."""

KILL_DELAY_SECONDS_MAX = 0.1
"""The maximum delay before a kill."""


def run(supervisor: Supervisor, *, kills: int, services: int = 2) -> Summary:
    """Kill multithreaded services that append events and run effects and steps."""
    workspace = Workspace(str(supervisor.directory))
    for _ in range(services):
        supervisor.start(partial(work, workspace), ready_share=STARTED_SHARE)
    supervisor.kill_at_random(kills=kills, pause_seconds_max=KILL_DELAY_SECONDS_MAX)
    supervisor.kill_all()

    # The second recovery starts at 0, so it would find any effect that the saved cursor skipped.
    first_recovery, first = supervisor.processes.run(recover, workspace, from_saved_cursor=True)
    second_recovery, second = supervisor.processes.run(recover, workspace)

    check_all(workspace, first_recovery, first)
    check_all(workspace, second_recovery, second)
    assert second == first
    phases = Counter(event.phase for events in first.histories.values() for event in events)
    assert set(phases) >= {"intent", "accepted"}, "the services did nothing"
    return {**supervisor.counts(), "operations": len(first.operations), "steps": first.steps, "phases": dict(phases)}
