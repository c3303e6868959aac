"""Forks and kills groups of processes, to simulate crashes. Windows has no such groups."""

from __future__ import annotations

import contextlib
import ctypes
import faulthandler
import os
import signal
import sys
import time
import warnings
from collections.abc import Callable
from typing import Final, NoReturn

HAS_FORK: Final[bool] = sys.platform != "win32"
KILL_STATUS: Final[int] = 1 if sys.platform == "win32" else -9
"""The status of a process after `Popen.kill` or `kill_group`."""
_DUMP_SECONDS: Final = 5.0
_PR_SET_PDEATHSIG: Final = 1


def current_group() -> int:
    """Return the group of a process that `fork_group` started."""
    if sys.platform != "win32":
        return os.getpgrp()
    raise NotImplementedError("Windows has no process groups")


def kill_group(group: int) -> None:
    """Kill all processes of a group without letting them clean up."""
    if sys.platform != "win32":
        with contextlib.suppress(PermissionError, ProcessLookupError):  # macOS cannot signal a group of zombies
            os.killpg(group, signal.SIGKILL)


def fork_group(main: Callable[[], NoReturn], timeout: float, output: int) -> tuple[int, bool]:
    """Call a function in a forked process group, then kill the group. Return the status and whether it timed out.

    A child that times out writes its stacks to the descriptor `output`.
    """
    if sys.platform != "win32":
        dump_signal = signal.SIGVTALRM  # applications rarely use it
        with warnings.catch_warnings():
            # Python warns about forking with threads, but tests commonly run a fake server in one.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
        if pid == 0:
            try:
                os.setpgid(0, 0)
                if sys.platform == "linux":
                    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)  # exit if the parent is killed
                faulthandler.register(dump_signal, file=output, chain=True)
                main()
            finally:
                os._exit(1)
        status = None
        try:
            with contextlib.suppress(OSError):
                os.setpgid(pid, pid)  # the child does this too; either process may run first
            status = _wait_for_exit(pid, timeout)
            timed_out = status is None
            if timed_out:
                os.kill(pid, dump_signal)
                status = _wait_for_exit(pid, _DUMP_SECONDS)
        finally:
            kill_group(pid)  # the ID is not reused while the group has a member
            if status is None:
                status = os.waitpid(pid, 0)[1]
        return os.waitstatus_to_exitcode(status), timed_out
    raise NotImplementedError("Windows cannot fork")


if sys.platform != "win32":

    def _wait_for_exit(pid: int, seconds: float) -> int | None:
        """Return a child's wait status, or `None` if it does not exit in time. Only polling works on every system."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            time.sleep(0.001)
            exited, status = os.waitpid(pid, os.WNOHANG)
            if exited:
                return status
        return None
