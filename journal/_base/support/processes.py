"""Identifies processes, and gives this one its clock, waits and fork hooks, in the same way on each system."""

from __future__ import annotations

import contextlib
import logging  # noqa: F401 - see `on_fork`
import mmap
import os
import select
import sys
import time
from collections.abc import Callable

from journal._base.support import system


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
    """Register functions to call around every fork.

    A fork calls the newest `before` first, so `logging` has to register its own before we do. Otherwise the forking
    thread would take the lock of `logging` and then wait for ours, while another thread holds ours to import a module
    that calls `getLogger`, as psycopg does. Neither could continue.
    """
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
