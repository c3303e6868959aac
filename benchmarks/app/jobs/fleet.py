"""Worker processes that drain a backlog, and the rate and the CPU time that they achieve."""

import contextlib
import itertools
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

from benchmarks import measure, servers
from benchmarks.app.jobs import worker
from tests.support.postgres import Cluster, sql

CHECKOUT = Path(__file__).resolve().parents[3]
_DRAIN_SECONDS_MAX = 120
_SETTLE_SECONDS = 0.2
"""The time for the last jobs of the warm-up to finish."""


_PLAIN_EVERY_SECONDS = 0.3
Places = dict[str, Cluster | Path]


class Load(NamedTuple):
    """The jobs of one measurement and the workers that run them. `job` is a name from `benchmarks.app.jobs.worker`."""

    system: str
    job: str
    jobs: int
    workers: int
    concurrency: int


class Drain(NamedTuple):
    """Jobs per second, and the CPU seconds per job of the workers and the server."""

    rate: float
    cpu: float


class Saturation(NamedTuple):
    """The start and end of each call under a full limit, in order, and the seconds for which each plain job waited."""

    calls: list[tuple[float, float]]
    plain_delays: list[float]

    def rate(self) -> float:
        """Return the jobs of two calls per second. The first tenth of the calls is the warm-up."""
        measured = self.calls[len(self.calls) // 10 :]
        return len(measured) / 2 / (measured[-1][1] - measured[0][0])

    def most_at_once(self) -> int:
        """Return the highest number of calls that the provider saw at once."""
        changes = [(start, 1) for start, _ in self.calls] + [(end, -1) for _, end in self.calls]
        return max(itertools.accumulate(change for _, change in sorted(changes)))


class Fleet:
    """Processes of `benchmarks.app.jobs.worker` that run the library of one checkout."""

    def __init__(self, processes: list[Any], counters: mmap.mmap) -> None:
        self._processes = processes
        self._counters = counters
        self._templates: dict[tuple[str, str, range], str] = {}

    def drain(self, load: Load, cluster: Cluster, url: str) -> Drain:
        """Queue jobs in a new database, and measure workers that reach the cluster at `url` until all are finished.

        The time starts when every worker has connected, has run out of jobs for warming up, and is ready for the rest.
        """
        processes, warm_up = self._processes[: load.workers], load.workers * load.concurrency
        with self._backlog(load, cluster, range(-warm_up, load.jobs)) as location:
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

    def saturate(self, load: Load, cluster: Cluster, url: str) -> Saturation:
        """Drain a backlog that waits for a full limit. To a journal, the last process submits plain jobs meanwhile."""
        processes = self._processes[: load.workers]
        submitters = self._processes[-1:] if load.system == "journal" else []
        with self._backlog(load, cluster, range(load.jobs)) as location:
            _ask(
                processes + submitters, "open", load.system, reached_through(url, location), load.job, load.concurrency
            )
            _ask(processes, "start")
            time.sleep(_SETTLE_SECONDS)
            _ask(processes, "release")
            self._wait_for(load, load.jobs, _PLAIN_EVERY_SECONDS, lambda: _ask(submitters, "submit_plain"))
            delays = list(itertools.chain(*_ask(submitters, "plain_delays")))
            calls = sorted(itertools.chain(*_ask(processes, "calls")))
            _ask(processes + submitters, "close")
        return Saturation(calls, delays)

    def serve(self, load: Load, location: str) -> float:
        """Return the jobs per second while the last process submits each job singly."""
        processes, submitter = self._processes[: load.workers], self._processes[-1:]
        for group in (submitter, processes):
            _ask(group, "open", load.system, location, load.job, load.concurrency)
        _ask(processes, "start")
        _ask(processes, "release")
        started = time.perf_counter()
        _tell(submitter, "submit_singly", load.jobs, load.concurrency)
        self._wait_for(load, load.jobs)
        seconds = time.perf_counter() - started
        _listen(submitter)
        _ask(processes + submitter, "close")
        return load.jobs / seconds

    @contextlib.contextmanager
    def _backlog(self, load: Load, cluster: Cluster, orders: range) -> Iterator[str]:
        """Provide a new database with queued jobs.

        The other systems are slow to queue them, so later rounds get a copy. A journal would take that for a restore.
        """
        key = (load.system, load.job, orders)
        with new_location(cluster, self._templates.get(key, "template1")) as location:
            if key not in self._templates:
                _ask(self._processes[:1], "open", load.system, location, load.job, load.concurrency)
                _ask(self._processes[:1], "submit", orders.start, orders.stop)
                _ask(self._processes[:1], "close")
                sql(location, "ANALYZE")
                if load.system != "journal":
                    name = location.rpartition("/")[2]
                    sql(cluster.url, f"CREATE DATABASE {name}_queued TEMPLATE {name}")
                    self._templates[key] = f"{name}_queued"
            yield location

    def _finished(self, load: Load) -> int:
        counters = self._counters[: load.workers * worker.COUNTER.size]
        return sum(number for (number,) in worker.COUNTER.iter_unpack(counters))

    def _wait_for(
        self, load: Load, count: int, pause_seconds: float = 0.01, meanwhile: Callable[[], object] = lambda: None
    ) -> None:
        deadline = time.perf_counter() + _DRAIN_SECONDS_MAX
        while self._finished(load) < count:
            if time.perf_counter() > deadline:
                raise TimeoutError(f"the workers finished only {self._finished(load)} jobs of {load}")
            meanwhile()
            time.sleep(pause_seconds)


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
def new_location(place: Cluster | Path, template: str = "template1") -> Iterator[str]:
    """Provide a new directory in a directory, or a new database on a server."""
    if isinstance(place, Path):
        with tempfile.TemporaryDirectory(dir=place) as directory:
            yield directory
        return
    name = f"run_{secrets.token_hex(4)}"
    sql(place.url, f"CREATE DATABASE {name} TEMPLATE {template}")
    yield place.url.removesuffix("postgres") + name
    sql(place.url, f"DROP DATABASE {name} WITH (FORCE)")


def run_on_both_stores(options: measure.Options, parts: dict[str, Callable[[measure.Options, Places], None]]) -> None:
    """Run the parts whose names match `--only`. A quick run uses only LMDB, as does a machine without PostgreSQL."""
    with contextlib.ExitStack() as stack:
        places: Places = {"LMDB": options.disk}
        if not options.quick and servers.has_postgres():
            places["PostgreSQL"] = stack.enter_context(servers.primary(options.disk))
        for name, part in parts.items():
            if options.selects(name):
                measure.progress(name)
                part(options, places)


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
