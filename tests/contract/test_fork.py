"""Using a journal across `os.fork()`."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from journal import Journal
from tests.support.peer import Peer
from tests.support.platforms import needs_fork

pytestmark = [pytest.mark.lmdb, pytest.mark.slow, needs_fork]


def test_inherited_handle_raises_in_child_and_works_in_parent(
    start_peer: Callable[..., Peer], open_journal: Callable[..., Journal]
) -> None:
    peer = start_peer("fork_use")
    reported = {}
    while (message := peer.expect("child", "parent"))["event"] == "child":
        reported[message["method"]] = message["status"]

    assert reported
    assert {method: status for method, status in reported.items() if status != 3} == {}
    assert message["operations"] == [1, *reported]
    assert message["head"] == len(reported) + 1
    peer.finish()
    assert open_journal().head() == len(reported) + 1


def test_forked_child_can_reopen_journal(start_peer: Callable[..., Peer], path: Path) -> None:
    peer = start_peer("fork_open")
    message = peer.expect("parent")

    assert message["status"] == 3
    assert message["operations"] == ["before", "child", "after"]
    peer.finish()
    assert path.is_dir()


def test_fork_during_commits_does_not_deadlock(start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("fork_busy")
    message = peer.expect("parent")

    assert message["statuses"] == [3] * 20
    assert message["operations"] == list(range(20))
    assert message["is_whole"]
    peer.finish()


def test_forked_child_leaves_a_consumer_block_without_waiting(path: Path) -> None:
    program = """if True:
        import journal, os, signal, sys, warnings
        from journal._engine.consumers import control

        control._STOP_SECONDS = 3600
        warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
        with journal.open(sys.argv[1], create=True) as j:
            with j.consumer("mail", intents=lambda event: [], start="beginning"):
                is_child = os.fork() == 0
                if is_child:
                    signal.alarm(20)  # A child that hangs must not outlive the test.
            if is_child:
                os._exit(0)
        _, status = os.wait()
        sys.exit(os.waitstatus_to_exitcode(status))
    """

    subprocess.run([sys.executable, "-c", program, path], check=True, timeout=50)
