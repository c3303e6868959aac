"""Opening a journal while another process commits."""

import sys
from types import FrameType
from typing import Any

import lmdb.verify
import pytest

from journal._backends.lmdb import pages, paths
from tests.faults.crash.support.injection import NEVER, CrashInjector
from tests.faults.crash.support.service import STREAM, Delivery, Workspace
from tests.support.processes import Processes, receive_from_parent, send_to_parent

COMMITS_DURING_VERIFY = 20
"""Enough commits for LMDB to reuse pages that the verifier is still reading."""


def commit_on_signal(workspace: Workspace) -> None:
    """Append on each message from the parent, with varying sizes so that the file grows."""
    with workspace.open() as j:
        send_to_parent("open")
        while (number := receive_from_parent()) is not None:
            content = "x" * (int(str(number)) * 7919 % 30_000)
            j.append(STREAM, Delivery("authoritative", content), op_id=str(number))
            send_to_parent("committed")


def open_with_pauses(workspace: Workspace, pause_at: int) -> int:
    """Open the journal, pausing for commits at one line of the file checks and during verification.

    Return the number of lines executed in the file checks.
    """
    lines = CrashInjector(NEVER)
    left = COMMITS_DURING_VERIFY

    def pause() -> None:
        send_to_parent("commit")
        receive_from_parent()

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal left
        if frame.f_code.co_filename not in {paths.__file__, pages.__file__, lmdb.verify.__file__}:
            return None
        if event == "line" and frame.f_code.co_filename != lmdb.verify.__file__:
            lines.reach("file check")
            if lines.count == pause_at:
                pause()
        elif event == "line" and left and frame.f_lineno % 3 == 0:
            left -= 1
            pause()
        return trace

    sys.settrace(trace)
    with lines.armed(), workspace.open(create=False):
        sys.settrace(None)
    send_to_parent(None)
    return lines.count


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_commit_during_open_is_not_reported_as_corruption(processes: Processes, workspace: Workspace) -> None:
    """The file may grow, and pages may be reused, between any two lines of the checks."""
    writer = processes.start(commit_on_signal, workspace)
    assert writer.receive() == "open"
    pause_at, number, commits = 0, 1, 0
    while pause_at < number:
        pause_at += 1
        opener = processes.start(open_with_pauses, workspace, pause_at)
        while opener.receive() is not None:
            commits += 1
            writer.send(commits)
            assert writer.receive() == "committed"
            opener.send("continue")
        number = opener.value()
        processes.release(opener)
    writer.send(None)
    writer.value()

    assert commits >= number
