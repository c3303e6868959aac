"""Random kills of processes that prune and run effects concurrently."""

import random
import uuid
from datetime import timedelta
from functools import partial

import journal
from journal.errors import EffectPrunedError
from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.faults.crash.support.service import Workspace, key_text
from tests.support.processes import send_to_parent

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


def run_effects(workspace: Workspace) -> None:
    with journal.open(workspace.path, create=True) as j:
        send_to_parent("ready")
        while True:
            number = random.randrange(KEYS)
            committed = j.append("s", number, op_id=uuid.uuid4().hex)
            workspace.acknowledge("append", committed.op_id, committed.position)
            settle(j, workspace, number)


def prune(workspace: Workspace) -> None:
    """Prune in a loop. One dedicated key is pruned first, so that every run prunes something."""
    with journal.open(workspace.path, create=True) as j:
        settle(j, workspace, KEYS)
        j.store.prune_effects(older_than=timedelta(0))
        send_to_parent("ready")
        while True:
            j.store.prune_effects(older_than=timedelta(0), keep=lambda record: record.position % 3 == 0)


def check(workspace: Workspace) -> list[bool]:
    """Call every key again and check the delivery counts. Return whether each key was pruned."""
    with journal.open(workspace.path, create=True) as j:
        assert list(j.store.verify()) == []
        operations = {committed.op_id: committed.position for committed in j.read()}
        for acknowledged in workspace.acknowledged("append"):
            assert operations[acknowledged.name] == acknowledged.value
        head, stats = j.head(), j.store.stats()
        pruned = [settle(j, workspace, number) for number in range(KEYS + 1)]
        assert sum(pruned) == stats.pruned
        provider = workspace.provider("queryable")
        for number, is_pruned in enumerate(pruned):
            deliveries = len(provider.deliveries(key_text(("k", number))))
            if is_pruned:
                assert deliveries == 1, number
            else:
                record = j.get_effect(("k", number))
                assert record is not None
                assert deliveries == (record.phase == "accepted"), number
        assert j.head() >= head
        assert list(j.store.verify()) == []
        return pruned


def run(supervisor: Supervisor, *, kills: int) -> Summary:
    """Kill workers that prune effects and run them again."""
    workspace = Workspace(str(supervisor.directory))
    for program in (prune, run_effects, run_effects):
        supervisor.start(partial(program, workspace), ready_share=1)
    supervisor.kill_at_random(kills=kills, pause_seconds_max=KILL_DELAY_SECONDS_MAX)
    supervisor.kill_all()

    pruned = supervisor.processes.run(check, workspace)
    assert pruned[KEYS]
    assert supervisor.processes.run(check, workspace) == pruned
    return {**supervisor.counts(), "pruned keys": sum(pruned)}
