"""Run the script with each system, with a longer list and in an older journal, and print the tables.

The time runs from adding the rows to knowing which are left. It leaves out imports, and opening and closing the store.
The run fails if an effect is repeated or lost, or if a system doesn't report exactly the rows that failed.
"""

import importlib
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.support import measure
from benchmarks.throughput.rows import with_journal
from benchmarks.throughput.rows.job import FAILS_EVERY, Job

SPEEDUP_MIN = 4
LENGTH_FACTOR = 10
LENGTH_GROWTH_MAX = 12
AGE_GROWTH_MAX = 1.1
"""An old journal should cost no more than a new one. The tenth allows for noise."""
PEERS = {"dbos": False, "dbos with WAL": True}
"""Whether each peer's SQLite file has a write-ahead log."""


class Sizes(NamedTuple):
    """The rows of the list, the rows of each night, and the number of the late night."""

    rows: int = 1_000
    nightly_rows: int = 100
    late_night: int = 100


def run(options: measure.Options) -> None:
    """Measure the cases `rate`, `length` and `age`, if they match `--only`."""
    sizes = Sizes(5, 5, 4) if options.quick else Sizes()
    _first_night(options, with_journal.run_night, FAILS_EVERY)  # This loads the modules that are imported late.
    if options.selects("rate") and measure.installed_version("dbos"):
        _compare_rates(options, sizes.rows)
    growths = {"length": _compare_lengths, "age": _compare_ages}
    rows = [compare(options, sizes) for case, compare in growths.items() if options.selects(case)]
    measure.print_aligned(
        "Milliseconds for the journal's script, as the list gets longer and the journal older. Each night adds "
        f"{sizes.nightly_rows} rows, and finishes those that the previous night has deferred. One row in {FAILS_EVERY} "
        f"is also rejected, and then dismissed. Lower is better. {measure.flush_time(options.disk)}",
        ["Comparison", "Before", "After", measure.RATIO_COLUMN, "Target"],
        rows,
    )


def _first_night(options: measure.Options, run_night: Callable[[Path, Job], float], size: int) -> float:
    with tempfile.TemporaryDirectory(dir=options.disk) as directory:
        return run_night(Path(directory), Job(size))


def _compare_rates(options: measure.Options, size: int) -> None:
    measure.progress("rows: rate")
    with_dbos = importlib.import_module("benchmarks.throughput.rows.with_dbos")
    systems = {peer: partial(with_dbos.run_night, has_wal=has_wal) for peer, has_wal in PEERS.items()}
    cases = {
        system: partial(_first_night, options, run_night, size)
        for system, run_night in {"journal": with_journal.run_night, **systems}.items()
    }
    rounds = measure.in_rounds(cases, options.rounds)
    rates = {system: [size / seconds for seconds in times] for system, times in rounds.items()}
    rows = []
    for peer in PEERS:
        is_met = median(measure.ratios(rates["journal"], rates[peer])) >= SPEEDUP_MIN
        target = measure.verdict(f"At least {SPEEDUP_MIN}", is_met=is_met)
        rows.append([peer, *measure.compare(rates["journal"], rates[peer]), target])
    measure.print_aligned(
        f"Rows per second for a list of {size:,}, with two instant effects for each row and one row in {FAILS_EVERY} "
        "deferred. The journal is on LMDB with INFO logging, and DBOS is on SQLite without logging. Higher is better. "
        f"{measure.flush_time(options.disk)}",
        ["Peer", "journal", "The peer", measure.RATIO_COLUMN, "Target"],
        rows,
    )


def _compare_lengths(options: measure.Options, sizes: Sizes) -> list[str]:
    measure.progress("rows: length")
    short, long = sizes.rows, sizes.rows * LENGTH_FACTOR
    cases = {size: partial(_first_night, options, with_journal.run_night, size) for size in (short, long)}
    seconds = measure.in_rounds(cases, options.rounds)
    return _growth(f"{short:,} and {long:,} rows", seconds[short], seconds[long], LENGTH_GROWTH_MAX)


def _compare_ages(options: measure.Options, sizes: Sizes) -> list[str]:
    """Compare the second night of new journals with an old one, which gets a night older in each round."""
    measure.progress("rows: age")

    def run_night(directory: Path, night: int) -> float:
        return with_journal.run_night(directory, Job(sizes.nightly_rows, night, has_rejections=True))

    def second_night() -> float:
        with tempfile.TemporaryDirectory(dir=options.disk) as directory:
            run_night(Path(directory), 1)
            return run_night(Path(directory), 2)

    for night in range(1, sizes.late_night):
        run_night(options.disk, night)
    late_nights = count(sizes.late_night)
    cases = {"early": second_night, "late": lambda: run_night(options.disk, next(late_nights))}
    seconds = measure.in_rounds(cases, options.rounds)
    return _growth(f"Nights 2 and {sizes.late_night}", seconds["early"], seconds["late"], AGE_GROWTH_MAX)


def _growth(label: str, before: Sequence[float], after: Sequence[float], ratio_max: float) -> list[str]:
    ratios = measure.ratios(after, before)
    medians = [f"{median(seconds) * 1000:,.0f}" for seconds in (before, after)]
    target = measure.verdict(f"At most {ratio_max}", is_met=median(ratios) <= ratio_max)
    return [label, *medians, measure.spread(ratios, ".2f"), target]
