"""Concurrent and interrupted creation of a journal."""

import pytest

from journal._backends.lmdb import paths
from tests.faults.crash.support.service import Service, Workspace
from tests.faults.crash.support.state import check_all, recover
from tests.support.processes import Processes, receive_from_parent, send_to_parent

CREATORS = 8


def create_on_signal(workspace: Workspace, name: str) -> str:
    send_to_parent("ready")
    receive_from_parent()
    with workspace.open() as j:
        Service(workspace).append(j, "authoritative", name)
        return j.journal_id


def test_concurrent_creation_yields_one_journal(processes: Processes, workspace: Workspace) -> None:
    """All processes get the same journal ID, and all their appends survive."""
    creators = [processes.start(create_on_signal, workspace, str(index)) for index in range(CREATORS)]
    for creator in creators:
        assert creator.receive() == "ready"

    for creator in creators:
        creator.send("go")
    ids = {creator.value() for creator in creators}

    assert len(ids) == 1
    recovery, state = processes.run(recover, workspace)
    check_all(workspace, recovery, state)
    assert len(state.operations) == CREATORS


@pytest.mark.parametrize("content", [b"", bytes(4096), b"\xff" * 8192], ids=["empty", "zeros", "noise"])
def test_partially_created_journal_is_recreated(processes: Processes, workspace: Workspace, content: bytes) -> None:
    """A crash inside LMDB can leave arbitrary bytes in the temporary data file."""
    workspace.path.mkdir()
    for name in paths.WRITER_LOCK_FILE, paths.NEW_DATA_FILE, paths.RENAME_MARK_FILE:
        (workspace.path / name).write_bytes(b"" if name == paths.WRITER_LOCK_FILE else content)

    recovery, state = processes.run(recover, workspace)

    check_all(workspace, recovery, state)
    assert {paths.NEW_DATA_FILE, paths.RENAME_MARK_FILE}.isdisjoint(path.name for path in workspace.path.iterdir())
