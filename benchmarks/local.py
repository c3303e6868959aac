"""The default suite: appends, effects and `recover` on local files. It needs only the library's own dependencies."""

import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from statistics import median
from typing import Any, NamedTuple

from benchmarks import measure
from benchmarks.events import workloads
from benchmarks.events.stores import Store
from benchmarks.events.systems import open_store
from benchmarks.events.workloads import BATCH_EVENTS, SMALL_EVENTS, THREADS, Round

PEER = "eventsourcing"
WORKLOAD_SECONDS = 7
BACKLOG_FLUSH_SECONDS = 0.2
"""The longest time that one flush for each event of a backlog may take."""
BACKLOG_EVENTS_MIN = 2


class Workload(NamedTuple):
    """A row of the table. `part` is its name for `--only`."""

    part: str
    label: str
    prepare: Callable[[Store, Sequence[Any]], Round]


def run(options: measure.Options) -> None:
    """Print one table, with the rows that match `--only`."""
    version = measure.installed_version(PEER)
    flush_seconds = measure.flush_seconds(options.disk)
    backlog = BACKLOG_EVENTS_MIN if options.quick else _backlog_events(flush_seconds)
    selected = [workload for workload in _workloads(backlog) if options.selects(workload.part)]

    rows = []
    for number, workload in enumerate(selected, 1):
        measure.progress(f"{number} of {len(selected)}: {workload.label}")
        rows.append(_row(options, workload, has_peer=version is not None))

    header = ["Workload", "Rounds", "journal"]
    caption = (
        f"Median events per second in {options.disk.parent}. Higher is better.\n"
        f"One flush took {flush_seconds * 1000:.2f} ms. Effects and `recover` start with a backlog of {backlog} events."
    )
    if version:
        header += [PEER, measure.RATIO_COLUMN]
        caption += (
            f"\nThe journal uses LMDB, and {PEER} {version} uses SQLite. A ratio below 1 means the journal is slower."
            "\nOnly the journal records an effect before it runs, and has `recover`."
        )
    header, *rows = _aligned([header, *rows])
    measure.print_table(caption, header, rows)


def _backlog_events(flush_seconds: float) -> int:
    """Return a size that keeps a round short on a slow disk, because a round cannot be interrupted."""
    if flush_seconds * BATCH_EVENTS <= BACKLOG_FLUSH_SECONDS:
        return BATCH_EVENTS
    return max(BACKLOG_EVENTS_MIN, int(BACKLOG_FLUSH_SECONDS / flush_seconds))


def _workloads(backlog: int) -> list[Workload]:
    return [
        Workload("append", "Append", workloads.append),
        Workload("threads", f"Append from {THREADS} threads", partial(workloads.append, threads=THREADS)),
        Workload("batch", f"Append {BATCH_EVENTS} at once", partial(workloads.append, batch=BATCH_EVENTS)),
        Workload("consume", "Effects in `consume`", partial(workloads.catch_up, effects=True, count=backlog)),
        Workload("reactions", "Effects in reactions", partial(workloads.reactions, count=backlog)),
        Workload("recover", "`recover`, new events", partial(workloads.recover, settled=False, count=backlog)),
        Workload("recover", "`recover`, settled events", partial(workloads.recover, settled=True, count=backlog)),
    ]


def _row(options: measure.Options, workload: Workload, *, has_peer: bool) -> list[str]:
    is_compared = has_peer and workload.part != "recover"
    systems = ["journal", PEER] if is_compared else ["journal"]
    deadline = time.monotonic() + WORKLOAD_SECONDS
    with ExitStack() as stack:
        cases = {}
        for system in systems:
            directory = stack.enter_context(tempfile.TemporaryDirectory(dir=options.disk))
            store = stack.enter_context(closing(open_store(system, directory)))
            cases[system] = workload.prepare(store, SMALL_EVENTS)
        rates = measure.in_rounds(cases, 1) if options.quick else _rounds_until(deadline, cases)

    ours = rates["journal"]
    row = [workload.label, str(len(ours))]
    if is_compared:
        return row + measure.compare(ours, rates[PEER])
    row.append(f"{median(ours):,.0f}")
    if has_peer:
        row += ["", ""]
    return row


def _rounds_until(deadline: float, cases: Mapping[str, Round]) -> dict[str, list[float]]:
    """Warm up, and run at least one round. The order alternates to cancel out drift."""
    measure.in_rounds(cases, 1)
    rates: dict[str, list[float]] = {system: [] for system in cases}
    order = list(cases)
    while True:
        for system in order:
            rates[system].append(cases[system]())
        if time.monotonic() >= deadline:
            return rates
        order.reverse()


def _aligned(rows: list[list[str]]) -> list[list[str]]:
    """Pad the cells, so that the table is readable in a terminal."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [[cell.ljust(width) for cell, width in zip(row, widths, strict=True)] for row in rows]
