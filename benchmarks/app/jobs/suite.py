"""Jobs per second and their costs, compared with other job systems and with an earlier version."""

import asyncio
import logging
import multiprocessing
import random
import secrets
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import measure, servers
from benchmarks.app.jobs import counts
from benchmarks.app.jobs.fleet import Fleet, Load, Saturation, fleet
from benchmarks.app.jobs.worker import CALL_SECONDS, FULL_LIMIT
from journal import App
from tests.support.postgres import Cluster, with_schema

SLEEP_SECONDS = 86_400
THREADS = 64
CONCURRENCY = 32
WORKERS = (1, 4)

REALISTIC_JOBS = {"journal": 600, "dbos": 400}
SIMPLE_JOBS = {
    "steps": {"journal": 600, "absurd-sdk": 300},
    "async no-op": {"journal": 2_000, "pgqueuer": 4_000, "procrastinate": 500},
}
"""The systems that run each kind of job, and a number of jobs that takes each more than a second."""
BASELINE_JOBS = {"no-op": 1_500, "effects": 300, "realistic": 160}
PEER_COLUMNS = ("Peer", "Job", "Workers", "Concurrency", "Journal", "Peer's rate", measure.RATIO_COLUMN)
LIMIT_SLOTS = 16
LIMIT_RATE_MAX = FULL_LIMIT / (2 * CALL_SECONDS)


class Service:
    """An app whose jobs run three effects and return their start time. The orders `sleep` and `fail` suspend a job."""

    def __init__(self, path: Path | str, **options: Any) -> None:
        quiet = logging.getLogger(__name__)
        quiet.setLevel(logging.ERROR)
        self.app = app = App(path, concurrency=THREADS, logger=quiet, **options)

        def call(order: str) -> str:
            if order == "fail":
                raise TimeoutError
            return "receipt"

        effects = [app.effect(name=name)(call) for name in ("charge", "ship", "mail")]

        @app.handler
        def fulfil(order: str) -> float:
            started = time.time()
            if order == "sleep":
                app.sleep("delay", SLEEP_SECONDS)
            for effect in effects:
                effect(order)
            return started

        self.fulfil = fulfil

    def complete(self, key: str) -> float:
        """Submit a job and wait for its result."""
        return self.fulfil.submit(key, id=key).result(timeout=60)


def _latencies_ms(path: Path, count: int) -> list[float]:
    service, latencies = Service(path), []
    with service.app.journal:
        for number in range(count):
            time.sleep(random.uniform(0, 0.05))  # Do not fall into step with the worker's polling.
            submitted = time.time()
            latencies.append((service.complete(str(number)) - submitted) * 1000)
    return latencies


def _print_idle_worker(path: Path, *, quick: bool) -> None:
    time.sleep(0.1)
    cpu, started = time.process_time(), time.perf_counter()
    time.sleep(0.1 if quick else 3)
    percent = 100 * (time.process_time() - cpu) / (time.perf_counter() - started)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as other:
        delays = other.submit(_latencies_ms, path, 2 if quick else 30).result()
    measure.print_table(
        "An idle worker on LMDB.",
        ["Measure", "Result"],
        [
            ["CPU, % of a core", f"{percent:.2f}"],
            ["ms from `submit` in another process to the start, min / median / max", measure.spread(delays)],
        ],
    )


def _idle(options: measure.Options) -> None:
    with closing(Service(options.disk / "journal").app) as app, app.worker():
        _print_idle_worker(options.disk / "journal", quick=options.quick)


def _cpu_with_waiters(directory: Path, count: int) -> float:
    async def wait_for_all() -> float:
        jobs = await work.submit_all_async((str(number), number) for number in range(count))
        results = asyncio.gather(*(job.result_async() for job in jobs))
        started = time.process_time()
        async with app.worker_async():
            await results
        return (time.process_time() - started) / count

    with closing(App(directory / secrets.token_hex(4))) as app:
        work: Any = app.handler(name="work")(lambda _: None)
        return asyncio.run(wait_for_all())


def _waiters(options: measure.Options) -> None:
    few, many = (5, 40) if options.quick else (250, 2_000)
    cases = {count: partial(_cpu_with_waiters, options.memory, count) for count in (few, many)}
    costs = measure.in_rounds(cases, options.rounds)
    ratio = measure.ratios(costs[many], costs[few])
    measure.print_table(
        "CPU time per job, by the number of tasks that wait in `result_async`.",
        ["Measure", measure.RATIO_COLUMN],
        [[f"{many:,} against {few}", measure.spread(ratio, ".2f")]],
    )


def _limit_rows(results: dict[str, list[Saturation]]) -> Iterator[list[str]]:
    rates = {system: [each.rate() for each in rounds] for system, rounds in results.items()}
    for system, rounds in results.items():
        yield [f"Jobs per second, {system}", measure.spread(rates[system])]
        yield [f"Most calls at once, {system}", str(max(each.most_at_once() for each in rounds))]
    shares = [100 * rate / LIMIT_RATE_MAX for rate in rates["journal"]]
    yield ["% of the limit used", measure.spread(shares, ".0f")]
    if "dbos" in rates:
        yield ["Rate against DBOS", *measure.compare(rates["journal"], rates["dbos"])[2:]]
    delays = [1000 * delay for each in results["journal"] for delay in each.plain_delays]
    yield ["ms from `submit` to the start of a plain job", measure.spread(delays, ",.0f")]


class OnPostgres:
    """The measurements that need a server."""

    def __init__(self, options: measure.Options, cluster: Cluster, workers: Fleet) -> None:
        self.options, self.cluster, self.fleet = options, cluster, workers

    def _load(self, system: str, job: str, jobs: int, workers: int) -> Load:
        if self.options.quick:
            return Load(system, job, 24, workers, 2)
        return Load(system, job, jobs, workers, CONCURRENCY)

    def _rate(self, load: Load, url: str) -> float:
        return self.fleet.drain(load, self.cluster, url).rate

    def _cpu(self, workers: Fleet, load: Load, url: str) -> float:
        return workers.drain(load, self.cluster, url).cpu

    def _conditions(self, url: str) -> str:
        return f"{servers.round_trip_time(url)} {measure.flush_time(self.options.disk)}"

    def counts(self) -> None:
        """Print the counts that the tests also check."""
        if self.options.quick:
            return
        new_url = lambda: with_schema(self.cluster.url, f"s{secrets.token_hex(4)}")  # noqa: E731 - passed on
        found = [count for count_of in counts.MEASURES for count in count_of(new_url)]
        rows = [[count.name, f"{count.value:.3g}"] for count in found]
        measure.print_table("Counts on PostgreSQL.", ["Measure", "Result"], rows)

    def peers(self) -> None:
        """Compare the rates at which one and four workers drain a backlog of realistic jobs, at each distance."""
        version = measure.installed_version("dbos")
        sizes = WORKERS[:1] if self.options.quick else WORKERS
        loads = [
            self._load(system, "realistic", REALISTIC_JOBS[system], workers)
            for workers in sizes
            for system in (REALISTIC_JOBS if version else ["journal"])
        ]
        for milliseconds in self.options.round_trips_ms:
            with servers.distant(self.cluster, milliseconds) as url:
                rates = self._rates(loads, url)
                rows = []
                for workers in sizes:
                    setting = ["realistic", str(workers), str(loads[0].concurrency)]
                    own = rates["journal", workers]
                    if version:
                        rows.append([f"dbos {version}", *setting, *measure.compare(own, rates["dbos", workers])])
                    if workers > 1:
                        rows.append(["journal, one worker", *setting, *measure.compare(own, rates["journal", 1])])
                caption = (
                    "Jobs per second from a backlog on PostgreSQL with default durability. "
                    "The server shares the machine."
                )
                measure.print_table(f"{caption} {self._conditions(url)}", PEER_COLUMNS, rows)

    def simple(self) -> None:
        """Compare one worker with the systems that cannot run the realistic job, at the shortest distance."""
        rows = []
        with servers.distant(self.cluster, min(self.options.round_trips_ms)) as url:
            for job, sizes in SIMPLE_JOBS.items():
                versions = {name: measure.installed_version(name) for name in sizes if name != "journal"}
                peers = [name for name, version in versions.items() if version]
                loads = [self._load(name, job, sizes[name], 1) for name in ("journal", *peers)]
                rates = self._rates(loads, url)
                for peer in peers:
                    cells = measure.compare(rates["journal", 1], rates[peer, 1])
                    rows.append([f"{peer} {versions[peer]}", job, "1", str(loads[0].concurrency), *cells])
            caption = "Simpler jobs per second from a backlog. PgQueuer has no limit on its concurrency."
            measure.print_table(f"{caption} {self._conditions(url)}", PEER_COLUMNS, rows)

    def _rates(self, loads: list[Load], url: str) -> dict[tuple[str, int], list[float]]:
        cases = {(load.system, load.workers): partial(self._rate, load, url) for load in loads}
        return measure.in_rounds(cases, self.options.rounds)

    def limit(self) -> None:
        """Measure a backlog that waits for a full concurrency limit, at the longest distance."""
        systems = ["journal", "dbos"] if measure.installed_version("dbos") else ["journal"]
        with servers.distant(self.cluster, max(self.options.round_trips_ms)) as url:
            for workers in WORKERS[:1] if self.options.quick else WORKERS:
                jobs = 48 if self.options.quick else 120
                loads = [Load(system, "full limit", jobs, workers, LIMIT_SLOTS) for system in systems]
                cases = {load.system: partial(self._saturate, load, url) for load in loads}
                results = measure.in_rounds(cases, self.options.rounds)
                measure.print_table(
                    f"{jobs} jobs of two calls of {CALL_SECONDS * 1000:g} ms under a concurrency limit "
                    f"of {FULL_LIMIT}, which allows {LIMIT_RATE_MAX:g} jobs per second. "
                    f"Workers: {workers}, with {LIMIT_SLOTS} slots each. {self._conditions(url)}",
                    ["Measure", "Result"],
                    _limit_rows(results),
                )

    def _saturate(self, load: Load, url: str) -> Saturation:
        result = self.fleet.saturate(load, self.cluster, url)
        if load.system == "journal":
            if result.most_at_once() > FULL_LIMIT:
                raise RuntimeError(f"the provider saw {result.most_at_once()} calls at once; the limit is {FULL_LIMIT}")
            if len(result.calls) != 2 * load.jobs:
                raise RuntimeError(f"the provider saw {len(result.calls)} calls instead of {2 * load.jobs}")
        return result

    def baseline(self) -> None:
        """Compare CPU times with an earlier version, at the longest distance."""
        if self.options.baseline is None:
            return
        rows = []
        milliseconds = max(self.options.round_trips_ms)
        with fleet(1, self.options.baseline) as old, servers.distant(self.cluster, milliseconds) as url:
            for job, jobs in BASELINE_JOBS.items():
                load = self._load("journal", job, jobs, 1)
                cases = {workers: partial(self._cpu, workers, load, url) for workers in (self.fleet, old)}
                new_cpu, old_cpu = measure.in_rounds(cases, self.options.rounds).values()
                ratio = measure.ratios(new_cpu, old_cpu)
                times = [f"{median(series) * 1e6:,.0f}" for series in (new_cpu, old_cpu)]
                rows.append([job, *times, measure.spread(ratio, ".2f")])
            measure.print_table(
                f"CPU time in µs per job of a worker with `concurrency={CONCURRENCY}` and its server. "
                f"{self._conditions(url)}",
                ["Job", "Now", "Baseline", measure.RATIO_COLUMN],
                rows,
            )


def run(options: measure.Options) -> None:
    """Print all tables whose names match `--only`."""
    for name, part in (("idle", _idle), ("waiters", _waiters)):
        if options.selects(name):
            measure.progress(name)
            part(options)
    if not servers.has_postgres():
        return
    with servers.primary(options.disk) as cluster, fleet(max(WORKERS) + 1) as workers:
        suite = OnPostgres(options, cluster, workers)
        for name in ("peers", "limit", "simple", "baseline", "counts"):
            if options.selects(name):
                measure.progress(name)
                getattr(suite, name)()
