"""Kills of a service that replaces its data file while it works."""

import itertools
import os
import threading
from functools import partial

from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.faults.crash.support.service import JOURNAL_FILES, Service, Workspace
from tests.faults.crash.support.state import check_all, recover
from tests.support.processes import send_to_parent
from tests.support.provider import KINDS


def work_and_replace(workspace: Workspace) -> None:
    """Append and run effects in three threads while replacing the data file in a loop."""

    def work(number: int) -> None:
        service = Service(workspace, check_intent=False)
        for count in itertools.count():
            service.settle(j, service.append(j, KINDS[count % len(KINDS)], f"{os.getpid()} {number} {count}"))

    with workspace.open() as j:
        for number in range(3):
            threading.Thread(target=work, args=(number,), daemon=True).start()
        for count in itertools.count():
            (j.store.vacuum if count % 2 else j.store.reindex)()
            send_to_parent("replaced")


def run(supervisor: Supervisor, *, kills: int) -> Summary:
    """Kill a busy service during `vacuum` and `reindex`, and check the journal after each kill."""
    workspace = Workspace(str(supervisor.directory))
    worker = supervisor.start(partial(work_and_replace, workspace))
    for number in range(kills):
        supervisor.restart_dead()
        for _ in range(1 + number % 3):
            assert worker.process.receive() == "replaced"
        for _ in range(number * 200):  # Each kill comes a little later in the next replacement.
            os.sched_yield()
        worker.kill()

        recovery, state = supervisor.processes.run(recover, workspace, check_intent=False)
        check_all(workspace, recovery, state)
        assert {path.name for path in workspace.path.iterdir()} == JOURNAL_FILES
    return supervisor.counts()
