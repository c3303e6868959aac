"""The CPU time of other processes. Their clocks count nanoseconds, whereas psutil reports ticks of 10 ms."""

import ctypes
import os
import time
from contextlib import suppress
from pathlib import Path

import psutil

from tests.support.postgres import Cluster

_LIBC = ctypes.CDLL(None)


def process_seconds(pid: int) -> float:
    """Return the CPU time of all threads of a process so far. Raise `OSError` if the process is gone."""
    clock = ctypes.c_int()
    if error := _LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def server_seconds(place: Cluster | Path) -> float:
    """Return the CPU time of all processes of a server so far, including those that have ended."""
    if isinstance(place, Path):
        return 0
    server = psutil.Process(int((place.directory / "postmaster.pid").read_text().split()[0]))
    while True:
        ended = _ended_children_seconds(server)
        running = process_seconds(server.pid)
        for child in server.children():
            with suppress(OSError):
                running += process_seconds(child.pid)
        # If the server reaped a backend during the loop above, its time may be in neither sum, so read both again.
        if _ended_children_seconds(server) == ended:
            return ended + running


def _ended_children_seconds(process: psutil.Process) -> float:
    """Return the total that Linux keeps for reaped children. It is in ticks, but only changes when a child ends."""
    times = process.cpu_times()
    return float(times.children_user + times.children_system)
