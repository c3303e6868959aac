"""Run a new list with each system, and later nights of two long lists with the journal, and print the tables.

The time runs from passing the rows to knowing which are left. It leaves out imports, and opening and closing the store.
The run fails if an effect is repeated or lost, or if a system doesn't report exactly the rows that failed.
"""

import importlib
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.support import measure
from benchmarks.throughput.rows import with_journal
from benchmarks.throughput.rows.daily_files import NEW_ROWS, LongList
from benchmarks.throughput.rows.job import FAILS_EVERY, Job
from benchmarks.throughput.rows.later_nights import EDITS, StoredList

LENGTH_FACTOR = 10
LENGTH_GROWTH_MAX = 12
DAILY_GROWTH_MAX = 2


class Peer(NamedTuple):
    """Whether the peer's SQLite file has a write-ahead log, and how many times as fast the journal should be."""

    has_wal: bool
    speedup_min: int


PEERS = {"dbos": Peer(has_wal=False, speedup_min=4), "dbos with WAL": Peer(has_wal=True, speedup_min=2)}


def run(options: measure.Options) -> None:
    """Measure the cases `rate`, `nights` and `days`, if they match `--only`."""
    new_rows, unchanged_rows = (5, 20) if options.quick else (1_000, 10_000)
    _first_night(options, with_journal.run_night, FAILS_EVERY)  # This loads the modules that are imported late.
    if options.selects("rate") and measure.installed_version("dbos"):
        _compare_rates(options, new_rows)
    if options.selects("nights"):
        _compare_later_nights(options, unchanged_rows, unchanged_rows * LENGTH_FACTOR)
    if options.selects("days"):
        _compare_daily_files(options, *((20, 200) if options.quick else (2_000, 200_000)))


def _first_night(options: measure.Options, run_night: Callable[[Path, Job], float], size: int) -> float:
    with tempfile.TemporaryDirectory(dir=options.disk) as directory:
        return run_night(Path(directory), Job(size))


def _compare_rates(options: measure.Options, size: int) -> None:
    measure.progress("rows: rate")
    with_dbos = importlib.import_module("benchmarks.throughput.rows.with_dbos")
    systems = {name: partial(with_dbos.run_night, has_wal=peer.has_wal) for name, peer in PEERS.items()}
    cases = {
        system: partial(_first_night, options, run_night, size)
        for system, run_night in {"journal": with_journal.run_night, **systems}.items()
    }
    rounds = measure.in_rounds(cases, options.rounds)
    rates = {system: [size / seconds for seconds in times] for system, times in rounds.items()}
    rows = []
    for name, peer in PEERS.items():
        is_met = median(measure.ratios(rates["journal"], rates[name])) >= peer.speedup_min
        target = measure.verdict(f"At least {peer.speedup_min}", is_met=is_met)
        rows.append([name, *measure.compare(rates["journal"], rates[name]), target])
    measure.print_aligned(
        f"Rows per second for a list of {size:,}, with two instant effects for each row and one row in {FAILS_EVERY} "
        "deferred. The journal is on LMDB with INFO logging, and DBOS is on SQLite without logging. Higher is better. "
        f"{measure.flush_time(options.disk)}",
        ["Peer", "journal", "The peer", measure.RATIO_COLUMN, "Target"],
        rows,
    )


def _compare_later_nights(options: measure.Options, short: int, long: int) -> None:
    measure.progress("rows: nights")
    cases = {size: StoredList(options.disk, size).run_night for size in (short, long)}
    seconds = measure.in_rounds(cases, options.rounds)
    ratios = measure.ratios(seconds[long], seconds[short])
    medians = [f"{median(seconds[size]) * 1000:,.0f}" for size in (short, long)]
    target = measure.verdict(f"At most {LENGTH_GROWTH_MAX}", is_met=median(ratios) <= LENGTH_GROWTH_MAX)
    measure.print_aligned(
        f"Milliseconds for a later night, which passes the whole list again with {EDITS} edits. Each edit has one "
        "instant effect, and the unchanged rows were stored without effects. The journal is on LMDB with INFO logging. "
        f"Lower is better. {measure.flush_time(options.disk)}",
        ["Unchanged rows", "Shorter list", "Longer list", measure.RATIO_COLUMN, "Target"],
        [[f"{short:,} and {long:,}", *medians, measure.spread(ratios, ".2f"), target]],
    )


def _compare_daily_files(options: measure.Options, short: int, long: int) -> None:
    measure.progress("rows: days")
    lists = {size: LongList(options.disk, size) for size in (short, long)}
    rows = []
    for name, run_case, unit in (("Milliseconds", LongList.run_day, 1e-3), ("Kilobytes", LongList.trace_day, 1e3)):
        costs = measure.in_rounds({size: partial(run_case, each) for size, each in lists.items()}, options.rounds)
        ratios = measure.ratios(costs[long], costs[short])
        target = measure.verdict(f"At most {DAILY_GROWTH_MAX}", is_met=median(ratios) <= DAILY_GROWTH_MAX)
        medians = [f"{median(costs[size]) / unit:,.0f}" for size in (short, long)]
        rows.append([name, *medians, measure.spread(ratios, ".2f"), target])
    measure.print_aligned(
        f"Time and peak Python memory for {NEW_ROWS} new rows with one instant effect each, behind finished rows that "
        "were stored without effects. The journal is on LMDB with INFO logging. Lower is better. "
        f"{measure.flush_time(options.disk)}",
        ["Cost", f"Behind {short:,}", f"Behind {long:,}", measure.RATIO_COLUMN, "Target"],
        rows,
    )
