"""Services that are repeatedly killed at random times."""

import random
from collections import Counter

import pytest

from tests.faults.chaos.deliveries.service import work
from tests.faults.crash.support.service import Workspace
from tests.faults.crash.support.state import check_all, recover
from tests.support.processes import KILLED, Process, Processes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

KILLS = 20
STARTED_SHARE = 0.7
"""The fraction of services that may finish starting. The others can be killed while they open or recover."""

KILL_DELAY_SECONDS_MAX = 0.1
"""The maximum delay before a kill."""


@pytest.mark.parametrize("services", [1, 2])
@pytest.mark.parametrize("seed", [1])
def test_random_kills_lose_and_duplicate_nothing(
    processes: Processes, workspace: Workspace, seed: int, services: int
) -> None:
    """The invariants hold with one or two services on the same journal."""
    print(f"{seed=} {services=}")
    rng = random.Random(seed)
    alive: list[Process[None]] = []
    for kill in range(KILLS):
        while len(alive) < services:
            name = f"{kill}-{len(alive)}"
            service = processes.start(work, workspace, name, seed=rng.randrange(1 << 30))
            if rng.random() < STARTED_SHARE:
                service.receive()
            alive.append(service)
        victim = alive.pop(rng.randrange(services))
        assert not victim.exits_within(rng.uniform(0, KILL_DELAY_SECONDS_MAX)), victim.value()
        assert victim.kill() == KILLED
    for survivor in alive:
        assert survivor.kill() == KILLED

    # The second recovery starts at 0, so it would find any effect that the saved cursor skipped.
    first_recovery, first = processes.run(recover, workspace, from_saved_cursor=True)
    second_recovery, second = processes.run(recover, workspace)

    check_all(workspace, first_recovery, first)
    check_all(workspace, second_recovery, second)
    assert second == first
    phases = Counter(event.phase for events in first.histories.values() for event in events)
    print(f"{len(first.operations)} operations, {first.steps} steps, events: {dict(phases)}")
    assert set(phases) >= {"intent", "accepted"}, "the services did nothing"
