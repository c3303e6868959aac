"""Identifying, forking and killing processes, in the same way on each operating system."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import faulthandler
import mmap
import os
import select
import signal
import sys
import time
import warnings
from collections.abc import Callable
from typing import Any, Final, NoReturn

from journal._support import system

HAS_FORK: Final[bool] = sys.platform != "win32"


def has_sigterm_handler() -> bool:
    """Return whether this process handles `SIGTERM`, rather than ignoring it or ending at once."""
    return signal.getsignal(signal.SIGTERM) not in (signal.SIG_DFL, signal.SIG_IGN)


def request_exit() -> None:
    """Send this process `SIGTERM`, or `SIGINT` if only that has a handler, so that its running work can finish."""
    can_interrupt = callable(signal.getsignal(signal.SIGINT))
    number = signal.SIGINT if can_interrupt and not has_sigterm_handler() else signal.SIGTERM
    if sys.platform == "win32":  # There, `os.kill` would end the process without calling a handler.
        signal.raise_signal(number)
    else:  # Unlike `raise_signal`, this wakes the main thread.
        os.kill(os.getpid(), number)


def has_address_space(size: int) -> bool:
    """Return whether this process can map `size` more bytes."""
    with system.ignore_system_errors(), contextlib.suppress(OverflowError):
        if sys.platform != "win32":  # which does not limit the address space
            mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, prot=0).close()
        return True
    return False


def uptime_ns() -> int:
    """Return a monotonic time that includes the periods in which the machine was suspended."""
    if sys.platform == "win32":
        return time.perf_counter_ns()
    elif sys.platform == "darwin":
        return time.clock_gettime_ns(time.CLOCK_MONOTONIC)
    else:
        return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def wait_for_socket(descriptor: int, seconds: float, *, or_writable: bool) -> bool:
    """Wait until a socket is readable or has failed. Return false after a timeout."""
    if sys.platform == "win32":
        return any(select.select([descriptor], [descriptor] if or_writable else [], [descriptor], seconds))
    else:
        poll = select.poll()  # select() cannot take a descriptor above 1023
        poll.register(descriptor, select.POLLIN | (select.POLLOUT if or_writable else 0))
        return bool(poll.poll(seconds * 1_000))


def on_fork(*, before: Callable[[], object], in_parent: Callable[[], None], in_child: Callable[[], None]) -> None:
    """Register functions to call around every fork."""
    if sys.platform != "win32":
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)


def process_start(pid: int) -> int | None:
    """Return a process's start time in clock ticks since boot, 0 if it has certainly ended, or `None` if unknown.

    Without /proc, the start time of every process is 1, so a reused PID appears to be the same process.
    """
    if sys.platform != "win32":  # there, signal 0 is Ctrl-C
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            return 0
        except PermissionError:
            pass
    if not system.HAS_PROC:
        return 1
    with system.ignore_system_errors():
        # The command name is in parentheses and may contain any character.
        fields = system.read_proc(f"{pid}/stat").rpartition(")")[2].split()
        # /proc may hide the process (hidepid), or belong to another PID namespace.
        if fields and os.readlink("/proc/self") == str(os.getpid()):
            # A zombie's other threads can still be in uninterruptible system calls.
            has_ended = fields[0] in "ZX" and len(os.listdir(f"/proc/{pid}/task")) == 1
            return 0 if has_ended else int(fields[19])
    return None


def process_scope() -> tuple[str, int]:
    """Return the boot ID and a namespace ID. PIDs and start times are comparable only if both are equal.

    An empty boot ID means that they are never comparable.
    """
    if not system.HAS_PROC:
        return "darwin" if sys.platform == "darwin" else "", 0
    namespace = 0
    for kind in ("pid", "time"):
        with system.ignore_system_errors():
            namespace = namespace << 30 ^ os.stat(f"/proc/self/ns/{kind}").st_ino
    return system.read_proc("sys/kernel/random/boot_id").strip(), namespace


# Commands

KILL_STATUS: Final[int] = 1 if sys.platform == "win32" else -9
"""The status of a process after `Popen.kill` or `kill_group`."""


def set_sigpipe(handler: Any) -> Any:
    """Set the handler of SIGPIPE, if there is such a signal, and return the previous one."""
    if sys.platform != "win32":
        handler = signal.signal(signal.SIGPIPE, handler)
    return handler


def is_broken_pipe(error: OSError) -> bool:
    """Return whether a write failed because the reader closed the pipe."""
    return error.errno in (errno.EPIPE, errno.EINVAL if sys.platform == "win32" else errno.EPIPE)


def exit_on_broken_pipe() -> None:
    """Wait for the reader of stdout to close its pipe, and raise SIGPIPE. Only Linux detects that without a write."""
    if sys.platform == "linux":
        output = select.poll()
        output.register(sys.stdout, 0)  # errors and hangups are reported even with an empty event mask
        if any(events & (select.POLLERR | select.POLLHUP) for _, events in output.poll()):
            signal.raise_signal(signal.SIGPIPE)


# Process groups for journal.testing. Windows has none.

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
