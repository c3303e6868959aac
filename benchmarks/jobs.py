"""Jobs of three effects on a disk, compared with DBOS on SQLite, and the cost and latency of an idle worker."""

import logging
import multiprocessing
import random
import sqlite3
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import measure
from benchmarks.peers import dbos_workflow
from benchmarks.workloads import THREADS, send
from journal import App

SLEEP_SECONDS = 86_400
TARGETS = {1: 2, THREADS: 8}
"""The multiple of DBOS's rate, by the number of jobs in flight."""


class Service:
    """An app whose jobs run three effects and return their start time. The orders `sleep` and `fail` suspend the job."""

    def __init__(self, path: Path, **options: Any) -> None:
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


def run(options: measure.Options) -> None:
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
