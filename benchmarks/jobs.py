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
from statistics import mean, median
from typing import Any

from benchmarks import counts, measure, servers
from benchmarks.fleet import Fleet, Load, Saturation, fleet, new_location, reached_through
from benchmarks.worker import CALL_SECONDS, FULL_LIMIT
from journal import App
from tests.support.postgres import Cluster, connect, programs, with_schema

SLEEP_SECONDS = 86_400
THREADS = 64
CONCURRENCY = 32
WORKERS = (1, 4)

PEERS = {
    "realistic": {"journal": 600, "dbos": 400},
    "steps": {"journal": 1_200, "absurd-sdk": 800},
    "async no-op": {"journal": 3_000, "pgqueuer": 5_000, "procrastinate": 600},
}
"""The systems that run each kind of job, and a number of jobs that takes each a few seconds."""
DBOS_TARGET = 5
LIMIT_SLOTS = 16
LIMIT_RATE_MAX = FULL_LIMIT / (2 * CALL_SECONDS)
BASELINE_TARGETS = {"limited effect": 0.5, "limited handler": 0.3, "ordered": 0.8, "no-op": 1.1, "effects": 1.1}
"""The CPU time as a multiple of version 0.3, with a round trip of 2 ms."""
_IS_LOCKED = """
SELECT count(*) > 0 FROM pg_locks WHERE relation = 'journal.writer_lock'::regclass AND mode LIKE '%ExclusiveLock'
"""


class Service:
    """An app whose jobs run three effects and return their start time. The orders `sleep` and `fail` suspend the job."""

    def __init__(self, path: Path | str, **options: Any) -> None:
        quiet = logging.getLogger(__name__)
        quiet.setLevel(logging.ERROR)
        self.app = app = App(path, concurrency=THREADS, logger=quiet, **options)

        def call(order: str) -> str:
            if order == "fail":
                raise TimeoutError
            return "receipt"

        effects = [app.effect(name=name)(call) for name in ("charge", "ship", "mail")]

        @app.handler("orders")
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
        ["Measure", "Result", "Target"],
        [
            ["CPU, % of a core", f"{percent:.2f}", measure.at_most(percent, 1)],
            [
                "ms from `submit` in another process to the start, min / median / max",
                measure.spread(delays),
                measure.at_most(median(delays), 100),
            ],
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
    few, many = (5, 40) if options.quick else (500, 4_000)
    cases = {count: partial(_cpu_with_waiters, options.memory, count) for count in (few, many)}
    costs = measure.in_rounds(cases, options.rounds)
    ratio = measure.ratios(costs[many], costs[few])
    measure.print_table(
        "CPU time per job, by the number of tasks that wait in `result_async`.",
        ["Measure", *measure.RATIO_COLUMNS],
        [[f"{many:,} against {few}", measure.spread(ratio, ".2f"), measure.at_most(median(ratio), 1.7)]],
    )


def _limit_rows(results: dict[str, list[Saturation]]) -> Iterator[list[str]]:
    rates = {system: [each.rate() for each in rounds] for system, rounds in results.items()}
    for system, rounds in results.items():
        yield [f"Jobs per second, {system}", measure.spread(rates[system]), ""]
        yield [f"Most calls at once, {system}", str(max(each.most_at_once() for each in rounds)), ""]
    shares = [100 * rate / LIMIT_RATE_MAX for rate in rates["journal"]]
    yield ["% of the limit used", measure.spread(shares, ".0f"), measure.at_least(median(shares), 60)]
    if "dbos" in rates:
        yield ["Rate against DBOS", *measure.compare(rates["journal"], rates["dbos"], 1.5)[2:]]
    delays = [1000 * delay for each in results["journal"] for delay in each.plain_delays]
    yield ["ms from `submit` to the start of a plain job", measure.spread(delays, ",.0f"), ""]


class OnPostgres:
    """The measurements that need a server."""

    def __init__(self, options: measure.Options, cluster: Cluster, workers: Fleet) -> None:
        self.options, self.cluster, self.fleet = options, cluster, workers

    def _load(self, system: str, job: str, jobs: int, workers: int, concurrency: int = CONCURRENCY) -> Load:
        if self.options.quick:
            return Load(system, job, 24, workers, 2)
        return Load(system, job, jobs, workers, concurrency)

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
        rows = [[count.name, f"{count.value:.3g}", measure.at_most(count.value, count.target)] for count in found]
        measure.print_table("Counts on PostgreSQL.", ["Measure", "Result", "Target"], rows)

    def peers(self) -> None:
        """Compare the rates at which one and four workers drain a backlog. Empty jobs run at the first distance only."""
        versions = {
            name: measure.installed_version(name) for sizes in PEERS.values() for name in sizes if name != "journal"
        }
        jobs = list(PEERS)
        for milliseconds in self.options.round_trips_ms:
            with servers.distant(self.cluster, milliseconds) as url:
                rows = [row for job in jobs for row in self._peer_rows(job, versions, url)]
                caption = "Jobs per second from a backlog on PostgreSQL with default durability. The server shares the machine."
                if "async no-op" in jobs:
                    caption += " PgQueuer has no limit on its concurrency."
                    jobs.remove("async no-op")
                measure.print_table(
                    f"{caption} {self._conditions(url)}",
                    ["Peer", "Job", "Workers", "Concurrency", "Journal", "Peer's rate", *measure.RATIO_COLUMNS],
                    rows,
                )

    def _peer_rows(self, job: str, versions: dict[str, str | None], url: str) -> list[list[str]]:
        peers = [name for name in PEERS[job] if versions.get(name)]
        if not peers:
            return []
        rows = []
        for workers in WORKERS[:1] if self.options.quick else WORKERS:
            loads = [self._load(name, job, PEERS[job][name], workers) for name in ("journal", *peers)]
            cases = {load.system: partial(self._rate, load, url) for load in loads}
            rates = measure.in_rounds(cases, self.options.rounds)
            for peer in peers:
                cells = measure.compare(rates["journal"], rates[peer], DBOS_TARGET if peer == "dbos" else None)
                rows.append([f"{peer} {versions[peer]}", job, str(workers), str(loads[0].concurrency), *cells])
        return sorted(rows)

    def limit(self) -> None:
        """Measure a backlog that waits for a full concurrency limit, at the longest distance."""
        systems = ["journal", "dbos"] if measure.installed_version("dbos") else ["journal"]
        with servers.distant(self.cluster, max(self.options.round_trips_ms)) as url:
            for workers in WORKERS[:1] if self.options.quick else WORKERS:
                jobs = 48 if self.options.quick else 150
                loads = [Load(system, "full limit", jobs, workers, LIMIT_SLOTS) for system in systems]
                cases = {load.system: partial(self._saturate, load, url) for load in loads}
                results = measure.in_rounds(cases, self.options.rounds)
                measure.print_table(
                    f"{jobs} jobs of two calls of {CALL_SECONDS * 1000:g} ms under a concurrency limit of {FULL_LIMIT}, "
                    f"which allows {LIMIT_RATE_MAX:g} jobs per second. Workers: {workers}, with {LIMIT_SLOTS} slots "
                    f"each. {self._conditions(url)}",
                    ["Measure", "Result", "Target"],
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

    def ceiling(self) -> None:
        """Measure one journal at full load, with and without the submissions."""
        rows = []
        with servers.distant(self.cluster, min(self.options.round_trips_ms)) as url:
            for workers in WORKERS:
                load = self._load("journal", "effects", 800, workers, THREADS)
                locked: list[bool] = []
                cases = {"singly": partial(self._serve, load, url, locked), "backlog": partial(self._rate, load, url)}
                rates = measure.in_rounds(cases, self.options.rounds)
                cells = measure.compare(rates["singly"], rates["backlog"])[:3]
                rows.append([str(workers), *cells, f"{mean(locked):.0%}"])
            measure.print_table(
                f"Jobs of three effects per second in one journal, with `concurrency={THREADS}`. Another process submits "
                f"each job singly, from {THREADS} threads. If the journal's lock is often free, the limit is the "
                f"machine's cores. {self._conditions(url)}",
                [
                    "Workers",
                    "With submissions",
                    "From a backlog",
                    measure.RATIO_COLUMNS[0],
                    "Lock held, with submissions",
                ],
                rows,
            )

    def _serve(self, load: Load, url: str, locked: list[bool]) -> float:
        with new_location(self.cluster) as location, connect(location, autocommit=True) as connection:
            distant = reached_through(url, location)
            return self.fleet.serve(load, distant, lambda: locked.append(connection.execute(_IS_LOCKED).fetchone()[0]))

    def baseline(self) -> None:
        """Compare CPU times with an earlier version, at the longest distance."""
        if self.options.baseline is None:
            return
        rows = []
        milliseconds = max(self.options.round_trips_ms)
        with fleet(1, self.options.baseline) as old, servers.distant(self.cluster, milliseconds) as url:
            for job, target in BASELINE_TARGETS.items():
                load = self._load("journal", job, 2_000 if job == "no-op" else 400, 1)
                cases = {workers: partial(self._cpu, workers, load, url) for workers in (self.fleet, old)}
                new_cpu, old_cpu = measure.in_rounds(cases, self.options.rounds).values()
                ratio = measure.ratios(new_cpu, old_cpu)
                times = [f"{median(series) * 1e6:,.0f}" for series in (new_cpu, old_cpu)]
                rows.append([job, *times, measure.spread(ratio, ".2f"), measure.at_most(median(ratio), target)])
            measure.print_table(
                f"CPU time in µs per job of a worker with `concurrency={CONCURRENCY}` and its server. The targets are "
                f"for version 0.3 as the baseline, and a round trip of 2 ms. {self._conditions(url)}",
                ["Job", "Now", "Baseline", *measure.RATIO_COLUMNS],
                rows,
            )


def run(options: measure.Options) -> None:
    """Print all tables whose names match `--only`."""
    for name, part in (("idle", _idle), ("waiters", _waiters)):
        if options.selects(name):
            part(options)
    if not (measure.installed_version("psycopg") and programs()):
        print("\nSkipped the jobs on PostgreSQL, which need psycopg and a PostgreSQL installation.")
        return
    with servers.primary(options.disk) as cluster, fleet(max(WORKERS) + 1) as workers:
        suite = OnPostgres(options, cluster, workers)
        for name in ("peers", "limit", "ceiling", "baseline", "counts"):
            if options.selects(name):
                measure.progress(name)
                getattr(suite, name)()
