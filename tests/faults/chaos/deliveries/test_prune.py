"""Random kills of processes that prune and run effects concurrently."""

import random
import time

import pytest

import journal
from journal.errors import EffectPrunedError
from tests.faults.crash.support.service import Workspace, key_text
from tests.support.processes import KILLED, Process, Processes, send_to_parent

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

KILLS = 20
KEYS = 60
KILL_DELAY_SECONDS_MAX = 0.1


def settle(j: journal.Journal, workspace: Workspace, number: int) -> bool:
    """Call an effect whose provider does not deduplicate. Return whether the key was pruned."""
    provider = workspace.provider("queryable")
    key = key_text(("k", number))
    try:
        j.effect(
            ("k", number),
            run=lambda: provider.deliver(key),
            reconcile=lambda: provider.find(key),
        )
    except EffectPrunedError:
        return True
    return False


def run_effects(workspace: Workspace, seed: int) -> None:
    rng = random.Random(seed)
    with journal.open(workspace.path) as j:
        send_to_parent("ready")
        while True:
            number = rng.randrange(KEYS)
            committed = j.append("s", number, op_id=f"{seed}-{j.head()}")
            workspace.acknowledge("append", committed.op_id, committed.position)
            settle(j, workspace, number)


def prune(workspace: Workspace) -> None:
    """Prune in a loop. One dedicated key is pruned first, so that every run prunes something."""
    with journal.open(workspace.path) as j:
        settle(j, workspace, KEYS)
        j.prune_effects(settled_before=time.time_ns())
        send_to_parent("ready")
        while True:
            j.prune_effects(settled_before=time.time_ns(), keep=lambda record: record.position % 3 == 0)


def check(workspace: Workspace) -> list[bool]:
    """Call every key again and check the delivery counts. Return whether each key was pruned."""
    with journal.open(workspace.path) as j:
        assert list(j.verify()) == []
        operations = {committed.op_id: committed.position for committed in j.read()}
        for acknowledged in workspace.acknowledged("append"):
            assert operations[acknowledged.name] == acknowledged.value
        head, stats = j.head(), j.stats()
        pruned = [settle(j, workspace, number) for number in range(KEYS + 1)]
        assert sum(pruned) == stats.pruned
        provider = workspace.provider("queryable")
        for number, is_pruned in enumerate(pruned):
            deliveries = len(provider.deliveries(key_text(("k", number))))
            if is_pruned:
                assert deliveries == 1, number
            else:
                record = j.record(("k", number))
                assert record is not None
                assert deliveries == (record.phase == "accepted"), number
        assert j.head() >= head
        assert list(j.verify()) == []
        return pruned


@pytest.mark.parametrize("seed", [1])
def test_random_kills_during_pruning_duplicate_no_effect(processes: Processes, workspace: Workspace, seed: int) -> None:
    """Each key is delivered at most once, and every pruned key was delivered."""
    print(f"{seed=}")
    rng = random.Random(seed)
    alive: dict[int, Process[None]] = {}
    for _ in range(KILLS):
        for slot in {0, 1, 2} - alive.keys():
            if slot == 0:
                alive[slot] = processes.start(prune, workspace)
            else:
                alive[slot] = processes.start(run_effects, workspace, rng.randrange(1 << 30))
            alive[slot].receive()
        victim = alive.pop(rng.randrange(3))
        assert not victim.exits_within(rng.uniform(0, KILL_DELAY_SECONDS_MAX)), victim.value()
        assert victim.kill() == KILLED
    for survivor in alive.values():
        assert survivor.kill() == KILLED

    pruned = processes.run(check, workspace)

    assert pruned[KEYS]
    assert processes.run(check, workspace) == pruned
