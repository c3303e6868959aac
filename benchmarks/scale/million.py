"""A journal of a million events, against a small one. Each step runs in a new process, whose memory is sampled."""

import multiprocessing
import os
import random
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, wait
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median

import psutil

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend, vacuum
from benchmarks.support.stores import COUNT, JournalStore
from benchmarks.support.totals import Totals
from benchmarks.support.workloads import SMALL_EVENTS, STREAM_EVENTS, check
from journal.contrib.sql import ReadModel
from tests.support.postgres import sql

BATCH_STREAMS = 40
COMMANDS = 100
_REBUILD_SECONDS_MAX = 3_600
_SIZE = """
SELECT sum(pg_total_relation_size(oid)) FROM pg_class
WHERE relkind = 'r' AND relnamespace = current_schema::regnamespace
"""


def run(options: measure.Options) -> None:
    """Measure each size once on each backend."""
    on_each_backend(options, ["million"], _print_table)


def _print_table(options: measure.Options, backend: Backend) -> None:
    columns = {}
    for count in [10_000] if options.quick else [10_000, 1_000_000]:
        with ExitStack() as stack:
            columns[f"{count:,} events"] = _measure(backend.new_location(stack), count, options.disk)
    labels = next(iter(columns.values()))
    measure.print_table(
        f"A journal with streams of {STREAM_EVENTS} events and a warm page cache. In parentheses is the highest "
        "private memory of the process and its children, which excludes mapped files and any server."
        "\nEach step runs in a new process, whose memory is sampled ten times a second. The read model is in SQLite."
        " The size on PostgreSQL includes indexes but not the write-ahead log.",
        ["Measure", *columns],
        [[label, *(column[label] for column in columns.values())] for label in labels],
    )


def _measure(location: str, count: int, disk: Path) -> dict[str, str]:
    steps: dict[str, Callable[[], float]] = {
        f"Store them, {BATCH_STREAMS * STREAM_EVENTS:,} in each commit, s": partial(_fill_seconds, location, count),
        "Open the journal and read a stream, ms": partial(_open_ms, location),
        "Rebuild a read model in SQLite, s": partial(_rebuild_seconds, location, count, disk),
        "Command on a stream that is not cached, ms": partial(_command_ms, location, count),
        "`verify`, s": partial(_verify_seconds, location),
    }
    results = {}
    for label, step in steps.items():
        results[label] = _in_new_process(step)
        measure.progress(f"{count:,} events: {label}: {results[label]}")
    results["Size on disk, MB"] = f"{_size_bytes(location) / 1e6:,.1f}"
    return results


def _in_new_process(step: Callable[[], float]) -> str:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), measure.hide_creation_warnings) as pool:
        process = psutil.Process(pool.submit(os.getpid).result())
        running = pool.submit(step)
        samples = []
        while wait([running], timeout=0.1).not_done:
            samples.append(_private_bytes(process))
        samples.append(_private_bytes(process))
        return f"{running.result():,.2f} ({max(samples) / 1e6:,.0f} MB)"


def _private_bytes(process: psutil.Process) -> int:
    return sum(measure.private_bytes(each.pid) for each in (process, *process.children()))


def _size_bytes(location: str) -> int:
    if location.startswith("postgresql:"):
        return int(sql(location, _SIZE)[0][0])
    return sum(path.stat().st_size for path in Path(location).rglob("*"))


def _fill_seconds(location: str, count: int) -> float:
    started = time.perf_counter()
    with closing(JournalStore(location)) as store:
        for first in range(0, count // STREAM_EVENTS, BATCH_STREAMS):
            streams = [f"stream-{number}" for number in range(first, first + BATCH_STREAMS)]
            store.create_streams(streams, SMALL_EVENTS[:STREAM_EVENTS])
    seconds = time.perf_counter() - started
    vacuum(location)
    return seconds


def _open_ms(location: str) -> float:
    times = []
    for number in range(5):
        started = time.perf_counter()
        with closing(JournalStore(location)) as store:
            events = store.read(f"stream-{number}")
            times.append(time.perf_counter() - started)
        check(store, events, SMALL_EVENTS[:STREAM_EVENTS])
    return median(times) * 1000


def _command_ms(location: str, count: int) -> float:
    times = []
    with closing(JournalStore(location)) as store:
        store.use_reducer(COUNT)
        for number in random.sample(range(count // STREAM_EVENTS), COMMANDS):
            started = time.perf_counter()
            before = store.execute(f"stream-{number}", SMALL_EVENTS[0])
            times.append(time.perf_counter() - started)
            check(store, before, STREAM_EVENTS)
    return median(times) * 1000


def _rebuild_seconds(location: str, count: int, disk: Path) -> float:
    with tempfile.TemporaryDirectory(dir=disk) as directory, journal.open(location) as j:
        totals = Totals(directory)
        model = ReadModel("totals", totals.connect, lambda db, event: totals.apply(db, event.data), reset=totals.reset)
        head = j.head()
        started = time.perf_counter()
        with model.running(j):  # Its first start is a rebuild.
            j.wait_for_cursor("totals", head, timeout=_REBUILD_SECONDS_MAX)
        seconds = time.perf_counter() - started
        if totals.count() != count:
            raise RuntimeError(f"the read model has {totals.count()} events instead of {count}")
    return seconds


def _verify_seconds(location: str) -> float:
    with journal.open(location) as j:
        started = time.perf_counter()
        if findings := list(j.store.verify()):
            raise RuntimeError(f"verify found {findings[0]}")
        return time.perf_counter() - started
