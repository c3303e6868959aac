"""Jobs per second and their costs, compared with other job systems and with version 0.2."""

import asyncio
import logging
import multiprocessing
import random
import re
import secrets
import sqlite3
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import counts, measure, servers
from benchmarks.fleet import Fleet, fleet
from benchmarks.peers import dbos_workflow
from benchmarks.workloads import THREADS, send
from journal import App
from tests.support.postgres import Cluster, programs, sql, with_schema

SLEEP_SECONDS = 86_400
TARGETS = {1: 2, THREADS: 8}
"""The multiple of DBOS's rate, by the number of jobs in flight."""


class Service:
    """An app whose jobs run three effects and return their start time. The orders `sleep` and `fail` suspend the job."""

    def __init__(self, path: Path | str, **options: Any) -> None:
        quiet = logging.getLogger(__name__)
        quiet.setLevel(logging.ERROR)
        self.app = app = App(path, concurrency=THREADS, logger=quiet, **options)

        def call(order: str) -> str:
            if order == "fail":
                raise TimeoutError
            return send()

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


def _on_lmdb(options: measure.Options) -> None:
    """Print the figures of an idle worker, and then the throughput."""
    service = Service(options.disk / "journal")
    systems: dict[str, Callable[[str], object]] = {"journal": service.complete}
    with closing(service.app), service.app.worker(), ExitStack() as stack, ThreadPoolExecutor(THREADS) as pool:
        _print_idle_worker(options.disk / "journal", quick=options.quick)
        caption = (
            f"Jobs of three effects per second. {measure.flush_time(options.disk)} The journal flushes every commit."
        )
        if not options.quick and (version := measure.installed_version("dbos")):
            db = stack.enter_context(closing(sqlite3.connect(options.disk / "dbos")))
            db.executescript("PRAGMA journal_mode=WAL")
            workflow = stack.enter_context(dbos_workflow(f"sqlite:///{options.disk / 'dbos'}", steps=3))
            if db.execute("SELECT * FROM pragma_journal_mode, pragma_synchronous").fetchall() != [("wal", 2)]:
                raise RuntimeError("the comparison needs an SQLite build that defaults to synchronous=FULL in WAL mode")
            systems |= {"`start_workflow`": partial(workflow, in_background=True), "direct call": workflow}
            caption += f" So does DBOS {version}, on SQLite in WAL mode with `synchronous=FULL`."
        rows = []
        for callers, target in TARGETS.items():
            seconds = 0 if options.quick else 0.2 if callers == 1 else 0.8
            for call in systems.values():
                measure.throughput(pool, call, 1, 0)  # warm-up
            cases = {name: partial(measure.throughput, pool, call, callers, seconds) for name, call in systems.items()}
            rates = measure.in_rounds(cases, options.duration(5 if callers == 1 else 15))
            own = rates.pop("journal")
            compared = [[str(callers), name, *measure.compare(own, peer, target)] for name, peer in rates.items()]
            rows += compared or [[str(callers), "not run", f"{median(own):,.0f}", "", "", ""]]
    measure.print_table(caption, ["In flight", "DBOS API", "Journal", "DBOS", *measure.RATIO_COLUMNS], rows)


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
    costs = measure.in_rounds(cases, options.duration(10))
    ratio = measure.ratios(costs[many], costs[few])
    measure.print_table(
        "CPU time per job, by the number of tasks that wait in `result_async`.",
        ["Measure", *measure.RATIO_COLUMNS],
        [[f"{many:,} against {few}", measure.spread(ratio, ".2f"), measure.at_most(median(ratio), 1.7)]],
    )


class OnPostgres:
    """The measurements that need a server."""

    def __init__(self, options: measure.Options, cluster: Cluster, workers: Fleet) -> None:
        self.options, self.cluster, self.fleet = options, cluster, workers

    def _rate(self, system: str, job: str, count: int, workers: int, concurrency: int = 8) -> Callable[[], float]:
        count = 40 if self.options.quick else count
        drain = partial(self.fleet.drain, system, self.cluster, job, count, workers=workers, concurrency=concurrency)
        return lambda: drain().rate

    def counts(self) -> None:
        """Print the counts that the tests also check."""
        if self.options.quick:
            return
        new_url = lambda: with_schema(self.cluster.url, f"s{secrets.token_hex(4)}")  # noqa: E731 - passed on
        found = [count for count_of in counts.MEASURES for count in count_of(new_url)]
        rows = [[count.name, f"{count.value:.3g}", measure.at_most(count.value, count.target)] for count in found]
        measure.print_table("Counts on PostgreSQL.", ["Measure", "Result", "Target"], rows)

    def peers(self) -> None:
        """Compare the rates at which one and four workers drain a backlog."""
        rows = []
        for peer, job, concurrency, count in (
            ("pgqueuer", "async no-op", 8, 4_000),
            ("pgqueuer", "async no-op", 64, 4_000),
            ("procrastinate", "async no-op", 8, 1_500),
            ("dbos", "steps", 8, 500),
        ):
            if self.options.quick or not (version := measure.installed_version(peer)):
                continue
            for workers in (1, 4):
                cases = {system: self._rate(system, job, count, workers, concurrency) for system in ("journal", peer)}
                rates = measure.in_rounds(cases, self.options.duration(25))
                cells = measure.compare(rates["journal"], rates[peer])[:3]
                rows.append([f"{peer} {version}", job, str(workers), str(concurrency), *cells])
        measure.print_table(
            "Jobs per second from a backlog on PostgreSQL with default durability. The server shares the machine. "
            f"PgQueuer has no limit on its concurrency. {measure.flush_time(self.options.disk)}",
            ["Peer", "Job", "Workers", "Concurrency", "Journal", "Peer's rate", measure.RATIO_COLUMNS[0]],
            rows,
        )

    def baseline(self) -> None:
        """Compare CPU times with version 0.2."""
        if self.options.baseline is None:
            return
        cluster, disk = self.cluster, self.options.disk
        measures: list[tuple[str, Callable[[Fleet], float], float | None]] = [
            ("No-op job on PostgreSQL", lambda own: own.drain("journal", cluster, "no-op", 2_000).cpu, 0.45),
            ("Job of 3 steps on PostgreSQL", lambda own: own.drain("journal", cluster, "steps", 400).cpu, 0.4),
            ("Job of 3 effects on PostgreSQL", lambda own: own.drain("journal", cluster, "effects", 400).cpu, 0.85),
            ("No-op job on LMDB", lambda own: own.drain("journal", disk, "no-op", 2_000).cpu, 0.85),
            ("Commit of 64 job writes, server only", lambda own: own.server_cpu_of_commits(cluster, 300), 0.7),
            ("Replay of a recorded effect on LMDB", lambda own: own.cpu_of_replay(disk, 500), None),
            ("The same on PostgreSQL, worker only", lambda own: own.cpu_of_replay(cluster, 500), None),
        ]
        rows = []
        with fleet(1, self.options.baseline) as old:
            for name, cpu, target in measures:
                cases = {"new": partial(cpu, self.fleet), "old": partial(cpu, old)}
                new_cpu, old_cpu = measure.in_rounds(cases, self.options.duration(20)).values()
                ratio = measure.ratios(new_cpu, old_cpu)
                times = [f"{median(series) * 1e6:,.0f}" for series in (new_cpu, old_cpu)]
                verdict = "" if target is None else measure.at_most(median(ratio), target)
                rows.append([name, *times, measure.spread(ratio, ".2f"), verdict])
        measure.print_table(
            "CPU time in µs of a worker with `concurrency=8` and its server.",
            ["Measure", "Now", "Version 0.2", *measure.RATIO_COLUMNS],
            rows,
        )

    def scaling(self) -> None:
        """Compare four workers with one while each flush is slow. This changes the server's settings."""
        for setting in ("commit_delay = 40000", "commit_siblings = 0"):
            sql(self.cluster.url, f"ALTER SYSTEM SET {setting}")
        sql(self.cluster.url, "SELECT pg_reload_conf()")
        cases = {workers: self._rate("journal", "no-op", 500 * workers, workers) for workers in (1, 4)}
        rates = measure.in_rounds(cases, self.options.duration(25))
        measure.print_table(
            "No-op jobs per second on PostgreSQL with a flush of 40 ms and `concurrency=8`.",
            ["4 workers", "1 worker", *measure.RATIO_COLUMNS],
            [measure.compare(rates[4], rates[1], 2.5)],
        )


def run(options: measure.Options) -> None:
    """Print all tables whose names match `--only`."""
    for name, part in (("lmdb", _on_lmdb), ("waiters", _waiters)):
        if re.search(options.only, name):
            part(options)
    if not (measure.installed_version("psycopg") and programs()):
        print("\nSkipped the jobs on PostgreSQL, which need psycopg and a PostgreSQL installation.")
        return
    with servers.primary(options.disk) as cluster, fleet(4) as workers:
        suite = OnPostgres(options, cluster, workers)
        for name in ("counts", "peers", "baseline", "scaling"):
            if re.search(options.only, name):
                getattr(suite, name)()
