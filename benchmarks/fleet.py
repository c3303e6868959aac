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
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks import worker
from tests.support.postgres import Cluster, sql

CHECKOUT = Path(__file__).resolve().parent.parent
_DRAIN_SECONDS_MAX = 120
_SETTLE_SECONDS = 0.2
"""The time for the last jobs of the warm-up to finish."""


class Load(NamedTuple):
    """The jobs of one measurement and the workers that run them. `job` is a name that `benchmarks.worker` knows."""

    system: str
    job: str
    jobs: int
    workers: int
    concurrency: int


class Drain(NamedTuple):
    """Jobs per second, and the CPU seconds per job of the workers and the server."""

    rate: float
    cpu: float


class Fleet:
    """Processes of `benchmarks.worker` that run the library of one checkout."""

    def __init__(self, processes: list[Any], counters: mmap.mmap) -> None:
        self._processes = processes
        self._counters = counters

    def drain(self, load: Load, cluster: Cluster, url: str) -> Drain:
        """Queue jobs in a new database, and measure workers that reach the cluster at `url` until all are finished.

        The time starts when every worker has connected, has run out of jobs for warming up, and is ready for the rest.
        """
        processes, warm_up = self._processes[: load.workers], load.workers * load.concurrency
        with new_location(cluster) as location:
            _ask(processes[:1], "open", load.system, location, load.job, load.concurrency)
            _ask(processes[:1], "submit", -warm_up, load.jobs)
            _ask(processes[:1], "close")
            sql(location, "ANALYZE")
            distant = reached_through(url, location)
            _ask(processes, "open", load.system, distant, load.job, load.concurrency)
            _ask(processes, "start")
            _ask(processes, "warm_up")
            time.sleep(_SETTLE_SECONDS)
            jobs = warm_up + load.jobs - self._finished(load)
            server_cpu, started = server_cpu_seconds(cluster), time.perf_counter()
            _ask(processes, "release")
            self._wait_for(load, warm_up + load.jobs)
            seconds = time.perf_counter() - started
            cpu = sum(_ask(processes, "cpu")) + server_cpu_seconds(cluster) - server_cpu
            _ask(processes, "close")
        return Drain(jobs / seconds, cpu / jobs)

    def serve(self, load: Load, location: str, sample: Callable[[], object]) -> float:
        """Return the jobs per second while the last process submits each job singly. Call `sample` meanwhile."""
        processes, submitter = self._processes[: load.workers], self._processes[-1:]
        for group in (submitter, processes):
            _ask(group, "open", load.system, location, load.job, load.concurrency)
        _ask(processes, "start")
        _ask(processes, "release")
        started = time.perf_counter()
        _tell(submitter, "submit_singly", load.jobs, load.concurrency)
        self._wait_for(load, load.jobs, sample)
        seconds = time.perf_counter() - started
        _listen(submitter)
        _ask(processes + submitter, "close")
        return load.jobs / seconds

    def _finished(self, load: Load) -> int:
        counters = self._counters[: load.workers * worker.COUNTER.size]
        return sum(number for (number,) in worker.COUNTER.iter_unpack(counters))

    def _wait_for(self, load: Load, count: int, sample: Callable[[], object] = lambda: None) -> None:
        deadline = time.perf_counter() + _DRAIN_SECONDS_MAX
        while self._finished(load) < count:
            if time.perf_counter() > deadline:
                raise TimeoutError(f"the workers finished only {self._finished(load)} jobs of {load}")
            sample()
            time.sleep(0.02)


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
        for process in processes:
            stack.callback(process.kill)  # After an error, jobs may still be held back.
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


def reached_through(url: str, location: str) -> str:
    """Return the URL of the database at `location` by way of another URL of its cluster."""
    return url.removesuffix("postgres") + location.rpartition("/")[2]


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
