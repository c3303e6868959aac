"""Run the sagas with each system, search for the unfinished ones in a large journal, and print the tables.

The time runs from starting the first saga until all are recorded as done. It leaves out imports, and opening and
closing the store. The run fails if a step is repeated, lost or out of order.
"""

import importlib
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.support import measure, servers
from benchmarks.throughput.sagas import with_journal
from benchmarks.throughput.sagas.job import STEPS, Job
from tests.support.postgres import Cluster

SPEEDUP_MIN = 2
POSTGRES_RATIO_MIN = 0.6
"""DBOS records no intents, and so needs fewer commits. We still aim at its rate."""
COLUMNS = ["Load", "Peer", "journal", "The peer", measure.RATIO_COLUMN, "Target"]
WARM_UP_SAGAS = 3
LOADS = {"run": "In the caller", "burst": "A burst"}
"""The label of each case."""
PEERS = {"dbos": False, "dbos with WAL": True}
"""Whether each peer's SQLite file has a write-ahead log."""


class Sizes(NamedTuple):
    """The sagas of a round, and those of the journal in which `unfinished` searches."""

    sagas: int = 200
    finished: int = 100_000
    unfinished: int = 100


def run(options: measure.Options) -> None:
    """Measure the cases `run`, `burst` and `unfinished`, if they match `--only`."""
    sizes = Sizes(5, 50, 5) if options.quick else Sizes()
    cases = list(filter(options.selects, LOADS))
    if cases and measure.installed_version("dbos"):
        measure.print_aligned(
            f"Sagas per second, for {sizes.sagas} sagas of {len(STEPS)} instant steps. One caller either runs each "
            "saga itself, or starts them all as a burst for the background. The journal is on LMDB with INFO logging, "
            f"and DBOS is on SQLite without logging. Higher is better. {measure.flush_time(options.disk)}",
            COLUMNS,
            [row for case in cases for row in _compare_rates(options, case, sizes.sagas)],
        )
        if servers.has_postgres():
            _compare_on_postgres(options, cases, sizes.sagas)
    if options.selects("unfinished"):
        _compare_histories(options, sizes)


def _compare_on_postgres(options: measure.Options, cases: list[str], size: int) -> None:
    with servers.primary(options.disk) as cluster:
        measure.print_aligned(
            "The same sagas on PostgreSQL, per second. Both systems use one server, with a new database for each "
            f"round. Higher is better. {servers.round_trip_time(cluster.url)} "
            f"One commit took {servers.commit_seconds(cluster.url) * 1000:.1f} ms.",
            COLUMNS,
            [row for case in cases for row in _compare_rates(options, case, size, cluster)],
        )


def _rate(
    options: measure.Options, cluster: Cluster | None, run_sagas: Callable[[Path, str | None, Job], float], size: int
) -> float:
    job = Job(size)
    with (
        tempfile.TemporaryDirectory(dir=options.disk) as directory,
        nullcontext() if cluster is None else servers.new_location(cluster) as url,
    ):
        seconds = run_sagas(Path(directory), url, job)
    job.check()
    return size / seconds


def _compare_rates(options: measure.Options, case: str, size: int, cluster: Cluster | None = None) -> list[list[str]]:
    """Return a row for each peer. Without a `cluster`, the systems use local files."""
    measure.progress(f"sagas: {case}" if cluster is None else f"sagas: {case} on PostgreSQL")
    with_dbos = importlib.import_module("benchmarks.throughput.sagas.with_dbos")
    settings, ratio_min = (PEERS, SPEEDUP_MIN) if cluster is None else ({"dbos": False}, POSTGRES_RATIO_MIN)
    peers = {peer: partial(with_dbos.run_sagas, has_wal=has_wal) for peer, has_wal in settings.items()}
    systems = {
        system: partial(_rate, options, cluster, partial(run_sagas, is_burst=case == "burst"))
        for system, run_sagas in {"journal": with_journal.run_sagas, **peers}.items()
    }
    for rate in systems.values():
        rate(WARM_UP_SAGAS)  # This loads the modules that are imported late.
    rates = measure.in_rounds({system: partial(rate, size) for system, rate in systems.items()}, options.rounds)
    rows = []
    for peer in peers:
        is_met = median(measure.ratios(rates["journal"], rates[peer])) >= ratio_min
        target = measure.verdict(f"At least {ratio_min}", is_met=is_met)
        rows.append([LOADS[case], peer, *measure.compare(rates["journal"], rates[peer]), target])
    return rows


def _compare_histories(options: measure.Options, sizes: Sizes) -> None:
    measure.progress("sagas: unfinished")
    with ExitStack() as stack:
        searches = {
            finished: stack.enter_context(
                with_journal.with_history(options.disk / str(finished), finished=finished, unfinished=sizes.unfinished)
            )
            for finished in (0, sizes.finished // 10, sizes.finished)
        }
        seconds = measure.in_rounds(searches, options.rounds)
    measure.print_aligned(
        f"Milliseconds for `unfinished` to list {sizes.unfinished} open sagas on LMDB. Lower is better.",
        ["Finished sagas", "Time, min / median / max"],
        [
            [f"{finished:,}", measure.spread([each * 1000 for each in times], ",.0f")]
            for finished, times in seconds.items()
        ],
    )
