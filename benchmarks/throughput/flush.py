"""Appends on a slow disk: the journal on LMDB and `eventsourcing` on SQLite, with a delay added to every flush.

The delay comes from `support/slow_flush.c`, which is preloaded for both systems. It delays `fsync`, `fdatasync` and
`msync`, as well as the synchronous write that LMDB uses as its second flush.
"""

import ctypes
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.support import measure, slow_disk, versions, workloads
from benchmarks.support.systems import open_store

DELAY_MS = 5
CASES = {"append": ("One caller", 1), "threads": (f"{workloads.THREADS} threads", workloads.THREADS)}
"""The label and the number of callers of each case."""
SYSTEMS = ("journal", "eventsourcing")


class Result(NamedTuple):
    """The appends per second and the flushes per append in one round."""

    rate: float
    flushes: float


def run(options: measure.Options) -> None:
    """Measure the cases whose names match `--only`."""
    cases = [case for name, case in CASES.items() if options.selects(name)]
    if not cases or not measure.installed_version("eventsourcing"):
        return
    if not slow_disk.has_compiler():
        return

    seconds = 0.05 if options.quick else 1.0
    rows = []
    with _process_with_slow_flushes(options.disk) as process:

        def run_round(system: str, callers: int) -> Result:
            return process.submit(_run_round, system, options.disk, callers, seconds).result()

        flush_time = process.submit(measure.flush_time, options.disk).result()
        for label, callers in cases:
            measure.progress(f"slow disk: {label}")
            calls = {system: partial(run_round, system, callers) for system in SYSTEMS}
            rounds = measure.in_rounds(calls, options.rounds)
            ours, theirs = ([each.rate for each in rounds[system]] for system in SYSTEMS)
            flushes = [f"{median(each.flushes for each in rounds[system]):.2f}" for system in SYSTEMS]
            rows.append([label, *measure.compare(ours, theirs), *flushes])
    measure.print_table(
        f"Appends per second on a slow disk, with {DELAY_MS} ms added to every flush, in rounds of {seconds:g} s. "
        f"The journal is on LMDB and eventsourcing is on SQLite. Higher is better. {flush_time}",
        ["Appends", *SYSTEMS, measure.RATIO_COLUMN, *(f"Flushes per append, {system}" for system in SYSTEMS)],
        rows,
    )


@contextmanager
def _process_with_slow_flushes(directory: Path) -> Iterator[ProcessPoolExecutor]:
    with versions.new_process(measure.CHECKOUT) as process:
        with slow_disk.for_new_processes(directory, DELAY_MS):
            process.submit(_count_flushes).result()  # The first call starts the process.
        yield process


def _count_flushes() -> int:
    return ctypes.c_long.in_dll(ctypes.CDLL(None), "flush_count").value


def _run_round(system: str, parent: Path, callers: int, seconds: float) -> Result:
    with tempfile.TemporaryDirectory(dir=parent) as directory, closing(open_store(system, directory)) as store:
        store.append("warm-up", workloads.SMALL_EVENTS[:1], 0)
        run_appends = workloads.append(store, workloads.SMALL_EVENTS, threads=callers, seconds=seconds)
        flushes_before = _count_flushes()
        rate = run_appends()
        flushes = _count_flushes() - flushes_before
        appends = len(store.read_all()) - 1  # The warm-up doesn't count.
    if not flushes:
        raise RuntimeError(f"no flush of {system} was delayed, so the comparison would be unfair")
    return Result(rate, flushes / appends)
