"""Worker processes that drain a backlog, and the rate and the CPU time that they achieve."""

import contextlib
import json
import mmap
import os
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks import worker
from tests.support.postgres import Cluster, sql

CHECKOUT = Path(__file__).resolve().parent.parent
_DRAIN_SECONDS_MAX = 300


class Drain(NamedTuple):
    """Jobs per second, and the CPU seconds per job of the workers and the server."""

    rate: float
    cpu: float


class Fleet:
    """Processes of `benchmarks.worker` that run the library of one checkout."""

    def __init__(self, processes: list[Any], counters: mmap.mmap) -> None:
        self._processes = processes
        self._counters = counters

    def drain(
        self, system: str, place: Cluster | Path, job: str, count: int, *, workers: int = 1, concurrency: int = 8
    ) -> Drain:
        """Queue jobs in a new database or directory, and measure from the start of the first until that of the last."""
        processes = self._processes[:workers]
        with new_location(place) as location:
            _ask(processes[:1], "open", system, location, job, concurrency)
            _ask(processes[:1], "submit", count)
            _ask(processes[1:], "open", system, location, job, concurrency)
            if isinstance(place, Cluster):
                sql(location, "ANALYZE")
            server_cpu = server_cpu_seconds(place)
            _tell(processes, "start")
            first, started = self._wait_for(1, workers)
            last, ended = self._wait_for(count, workers)
            _listen(processes)
            cpu = sum(_ask(processes, "cpu")) + server_cpu_seconds(place) - server_cpu
            _ask(processes, "close")
        return Drain(max(last - first, 1) / max(ended - started, 1e-3), cpu / count)

    def server_cpu_of_commits(self, cluster: Cluster, commits: int) -> float:
        """Return the server's CPU time for one commit of 64 writes of jobs."""
        with new_location(cluster) as location:
            _ask(self._processes[:1], "commit_jobs", location, 0)
            before = server_cpu_seconds(cluster)
            _ask(self._processes[:1], "commit_jobs", location, commits)
            return (server_cpu_seconds(cluster) - before) / commits

    def cpu_of_replay(self, place: Cluster | Path, calls: int) -> float:
        """Return a worker's CPU time for replaying one of a job's recorded effects."""
        with new_location(place) as location:
            return float(_ask(self._processes[:1], "replay", location, calls)[0])

    def _wait_for(self, count: int, workers: int) -> tuple[int, float]:
        deadline = time.perf_counter() + _DRAIN_SECONDS_MAX
        while time.perf_counter() < deadline:
            finished = sum(
                number for (number,) in worker.COUNTER.iter_unpack(self._counters[: workers * worker.COUNTER.size])
            )
            if finished >= count:
                return finished, time.perf_counter()
            time.sleep(0.002)
        raise TimeoutError(f"the workers did not finish {count} jobs")


@contextlib.contextmanager
def fleet(size: int, checkout: Path = CHECKOUT) -> Iterator[Fleet]:
    """Start worker processes."""
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(tempfile.NamedTemporaryFile())
        file.truncate(size * worker.COUNTER.size)
        options: Any = {
            "stdin": subprocess.PIPE,
            "stdout": subprocess.PIPE,
            "env": os.environ | {"PYTHONPATH": str(checkout)},
        }
        commands = [[sys.executable, "-P", worker.__file__, file.name, str(number)] for number in range(size)]
        processes = [stack.enter_context(subprocess.Popen(command, text=True, **options)) for command in commands]
        yield Fleet(processes, stack.enter_context(mmap.mmap(file.fileno(), 0)))


def _tell(processes: list[Any], *command: object) -> None:
    for process in processes:
        print(json.dumps(command), file=process.stdin, flush=True)


def _listen(processes: list[Any]) -> list[Any]:
    return [json.loads(process.stdout.readline()) for process in processes]


def _ask(processes: list[Any], *command: object) -> list[Any]:
    _tell(processes, *command)
    return _listen(processes)


@contextlib.contextmanager
def new_location(place: Cluster | Path) -> Iterator[str]:
    """Provide a new directory in a directory, or a new database on a server."""
    if isinstance(place, Path):
        with tempfile.TemporaryDirectory(dir=place) as directory:
            yield directory
        return
    name = f"run_{secrets.token_hex(4)}"
    sql(place.url, f"CREATE DATABASE {name}")
    yield place.url.removesuffix("postgres") + name
    sql(place.url, f"DROP DATABASE {name} WITH (FORCE)")


def server_cpu_seconds(place: Cluster | Path) -> float:
    """Return the CPU time of all processes of a server so far, including those that have ended."""
    if isinstance(place, Path):
        return 0
    server = psutil.Process(int((place.directory / "postmaster.pid").read_text().split()[0]))
    total = 0.0
    for process in server.children():
        with contextlib.suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:2])
    return float(total + sum(server.cpu_times()[:4]))
