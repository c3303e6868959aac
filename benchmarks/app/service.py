"""Reactions and read models: the gain from more workers, memory over a long backlog, and an idle service's cost."""

import contextlib
import multiprocessing
import os
import sqlite3
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from multiprocessing.synchronize import Barrier, Event
from pathlib import Path
from typing import Any

from benchmarks import measure
from benchmarks.app.jobs.fleet import Places, new_location, run_on_both_stores
from journal import App, Committed, Transaction
from tests.support.postgres import Cluster

PROVIDER_SECONDS = 0.05
SLOTS = 8
COMMIT_EVENTS = 20
SPAWN = multiprocessing.get_context("spawn")


@dataclass
class Placed:
    """The only type of event."""

    number: int


def _place(tx: Transaction, first: int) -> None:
    for number in range(first, first + COMMIT_EVENTS):
        tx.append(f"order-{first}", Placed(number))


def _append(app: App, count: int) -> None:
    for first in range(0, count, COMMIT_EVENTS):
        app.journal.execute(_place, first, key=str(first))


def _mailing_app(location: str) -> tuple[App, Any]:
    app = App(location, events=Placed, concurrency=SLOTS)

    @app.effect
    def send() -> float:
        time.sleep(PROVIDER_SECONDS)
        return time.time()

    @app.reaction(Placed)
    def mail(_: Committed[Placed]) -> float:
        return send()

    return app, mail


def _work(location: str, ready: Barrier, stop: Event) -> None:
    app, _ = _mailing_app(location)
    with contextlib.closing(app):
        app.journal.head()
        ready.wait(timeout=120)
        with app.worker():
            stop.wait()


def _drain_rate(place: Cluster | Path, count: int, workers: int) -> float:
    """Return the events per second, from the start of the workers to the end of the last call."""
    with new_location(place) as location, contextlib.ExitStack() as stack:
        app, mail = _mailing_app(location)
        stack.callback(app.close)
        _append(app, count)
        events = list(app.journal.read())
        ready, stop = SPAWN.Barrier(workers + 1), SPAWN.Event()
        for _ in range(workers):
            process = SPAWN.Process(target=_work, args=(location, ready, stop))
            process.start()
            stack.callback(process.join)
        stack.callback(stop.set)
        ready.wait(timeout=120)
        started = time.time()
        time.sleep(count * PROVIDER_SECONDS / SLOTS / workers)  # Leave the cores and the relay to the workers.
        ended: float = max(mail.job(event).result(timeout=120) for event in reversed(events))
        return count / (ended - started)


def _workers(options: measure.Options, places: Places) -> None:
    count = 20 if options.quick else 800
    rows = []
    for store, place in places.items():
        rates = measure.in_rounds({each: partial(_drain_rate, place, count, each) for each in (3, 1)}, options.rounds)
        rows.append([store, *measure.compare(rates[3], rates[1])])
    measure.print_table(
        f"Events per second over a backlog of {count:,}, with {SLOTS} slots in each worker and a provider that takes "
        f"{PROVIDER_SECONDS * 1000:.0f} ms. {measure.flush_time(options.disk)}",
        ["Store", "Three workers", "One worker", measure.RATIO_COLUMN],
        rows,
    )


def _private_mib() -> float:
    """Return the resident memory without the pages of mapped files, such as the journal's."""
    _, resident, shared, *_ = map(int, Path("/proc/self/statm").read_text().split())
    return (resident - shared) * os.sysconf("SC_PAGE_SIZE") / 2**20


def _memory_at(location: Path, marks: range) -> list[float]:
    samples: list[float] = []
    with contextlib.closing(App(location, events=Placed, concurrency=SLOTS)) as app:

        @app.reaction(Placed, name="sample", start="beginning")
        def sample(event: Committed[Placed]) -> None:
            if event.data.number + 1 in marks:
                samples.append(_private_mib())

        with app.worker():
            while len(samples) < len(marks):
                time.sleep(0.1)
    return samples


def _memory(options: measure.Options, _: Places) -> None:
    count = 100 if options.quick else 100_000
    marks = range(count // 5, count + 1, count // 5)
    location = options.disk / "memory"
    with contextlib.closing(App(location, events=Placed)) as app:
        _append(app, count)
    with ProcessPoolExecutor(1, SPAWN) as pool:  # Memory that this process has freed would hide any growth.
        samples = pool.submit(_memory_at, location, marks).result()
    growth = max(samples) / samples[0]
    measure.print_table(
        "A worker's private memory in MiB on LMDB, by the number of events to which it has reacted.",
        [*(f"{mark:,}" for mark in marks), "Highest / first"],
        [[*(f"{each:.1f}" for each in samples), f"{growth:.2f}"]],
    )


def _idle_percent(location: str, database: Path, seconds: float) -> float:
    with contextlib.closing(App(location, events=Placed)) as app:
        for number in range(10):
            app.reaction(Placed, name=f"reaction-{number}")(lambda _: None)
        for number in range(3):
            reset = [f"CREATE TABLE IF NOT EXISTS model_{number} (id)"]
            app.read_model(partial(sqlite3.connect, database), reset=reset, name=f"model-{number}")(lambda _db, _: None)
        _append(app, COMMIT_EVENTS)
        app.recover()
        with app.worker():
            time.sleep(1)
            cpu, started = time.process_time(), time.perf_counter()
            time.sleep(seconds)
            return 100 * (time.process_time() - cpu) / (time.perf_counter() - started)


def _idle(options: measure.Options, places: Places) -> None:
    rows = []
    for store, place in places.items():
        with new_location(place) as location:
            percent = _idle_percent(location, options.disk / f"{store}.db", 0.1 if options.quick else 6)
        rows.append([store, f"{percent:.2f}"])
    caption = "An idle worker with ten reactions, and three read models in SQLite. The server's CPU time is excluded."
    measure.print_table(caption, ["Store", "CPU, % of a core"], rows)


def run(options: measure.Options) -> None:
    """Print all tables whose names match `--only`."""
    run_on_both_stores(options, {"workers": _workers, "memory": _memory, "idle": _idle})
