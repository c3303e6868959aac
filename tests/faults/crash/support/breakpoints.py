"""Stop a process before and after each of its commits, so that another can act before it is killed or resumed."""

import itertools
import shutil
from collections.abc import Callable, Iterator
from typing import Any

from journal._backends.lmdb.store import LmdbStore
from tests.faults.crash.support.injection import CrashInjector, around
from tests.faults.crash.support.service import Workspace
from tests.support.processes import KILLED, Processes, receive_from_parent, send_to_parent


class Breakpoint(CrashInjector):
    """Waits for the parent at the chosen point."""

    def reach(self, point: str) -> None:
        self.count += 1
        if self.count == self.crash_at:
            send_to_parent(point)
            receive_from_parent()


def run_to_breakpoint(workspace: Workspace, act: Callable[[Workspace], Any], number: int) -> None:
    around(LmdbStore, "commit", Breakpoint(number), lambda *_: "a commit")
    act(workspace)
    send_to_parent(None)


def at_each_commit(
    processes: Processes,
    prepared: Workspace,
    act: Callable[[Workspace], Any],
    meanwhile: Callable[[Workspace], Any] = lambda _: None,
    *,
    is_killed: bool = True,
) -> Iterator[tuple[Workspace, Any]]:
    """Stop `act` at each point in a copy of the workspace. Yield the copy and the result of `meanwhile`."""
    for number in itertools.count(1):
        workspace = Workspace(shutil.copytree(prepared.directory, f"{prepared.directory}.point-{number}.d"))
        process = processes.start(run_to_breakpoint, workspace, act, number)
        if point := process.receive():
            print(f"point {number}, {point}: {workspace.directory}")
            result = meanwhile(workspace)
            if is_killed:
                assert process.kill() == KILLED
            else:
                process.send("resume")
                process.value()
            yield workspace, result
        processes.release(process)
        shutil.rmtree(workspace.directory)
        if not point:
            assert number > 2, "no commit was observed"
            return
