"""Run the sagas with each system, search for the unfinished ones in a large journal, and print the tables.

The time runs from starting the first saga until all are recorded as done, and any worker has caught up. It leaves out
imports, and opening and closing the store. The run fails if a step is repeated, lost or out of order.
"""

import importlib
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.support import measure, servers, slow_disk
from benchmarks.throughput.sagas import with_journal
from benchmarks.throughput.sagas.job import STEPS, Job, Load
from tests.support.postgres import Cluster

DISTANT, LOCAL, LMDB = "Distant PostgreSQL", "Local PostgreSQL", "LMDB"
TARGETS = {
    DISTANT: {Load.ALONE: 1.5, Load.BESIDE_WORKER: 1.2, Load.BURST: 1.2},
    LOCAL: {Load.BESIDE_WORKER: 0.65},
    LMDB: {Load.BESIDE_WORKER: 1.2, Load.BURST: 2},
}
"""The cases, each with the lowest ratio to DBOS's rate that we aim at."""
ROUND_TRIP_MS, FLUSH_MS = 1, 2
"""What the distant server adds."""
WARM_UP_SAGAS = 3

RunSagas = Callable[[Path, str | None, Job], float]


class Sizes(NamedTuple):
    """The sagas of a round, and those of the journal in which `unfinished` searches."""

    sagas: int = 200
    finished: int = 10_000
    unfinished: int = 100


class Store(NamedTuple):
    """Where both systems run. `new_url` provides a new database, or `None` for local files."""

    name: str
    timings: str
    new_url: Callable[[], AbstractContextManager[str | None]]


def run(options: measure.Options) -> None:
    """Measure the cases that match `--only`, such as `LMDB A burst` and `unfinished`."""
    sizes = Sizes(5, 50, 5) if options.quick else Sizes()
    selected = {name: [load for load in TARGETS[name] if options.selects(f"{name} {load}")] for name in TARGETS}
    if any(selected.values()) and measure.installed_version("dbos"):
        _print_rates(options, selected, sizes.sagas)
    if options.selects("unfinished"):
        _compare_histories(options, sizes)


def _print_rates(options: measure.Options, selected: dict[str, list[Load]], size: int) -> None:
    timings, rows = [], []
    for name, loads in selected.items():
        if loads and (name == LMDB or servers.has_postgres()) and (name != DISTANT or slow_disk.has_compiler()):
            with _open_store(name, options.disk) as store:
                timings.append(f"{name}: {store.timings}")
                rows += _compare_rates(options, store, loads, size)
    caption = (
        f"Sagas per second, for {size} sagas of {len(STEPS)} instant steps from one caller. Higher is better. "
        "The journal has INFO logging, and DBOS has none. Against LMDB, DBOS is on SQLite with a write-ahead log. "
        f"The distant server adds {ROUND_TRIP_MS} ms to each round trip and {FLUSH_MS} ms to each flush."
    )
    columns = ["Store", "Load", "journal", "DBOS", measure.RATIO_COLUMN, "Target"]
    measure.print_aligned("\n".join([caption, *timings]), columns, rows)


@contextmanager
def _open_store(name: str, directory: Path) -> Iterator[Store]:
    if name == LMDB:
        yield Store(name, measure.flush_time(directory), nullcontext)
        return
    is_distant = name == DISTANT
    server = servers.primary_with_slow_flushes(directory, FLUSH_MS) if is_distant else servers.primary(directory)
    with server as cluster, servers.distant(cluster, ROUND_TRIP_MS if is_distant else 0) as url:
        timings = f"{servers.round_trip_time(url)} One commit took {servers.commit_seconds(url) * 1000:.1f} ms."
        yield Store(name, timings, partial(_new_database, cluster, url))


@contextmanager
def _new_database(cluster: Cluster, url: str) -> Iterator[str]:
    """Provide a new database of a cluster, at the address of `url`, which may be that of a relay."""
    with servers.new_location(cluster) as location:
        yield f"{url.rpartition('/')[0]}/{location.rpartition('/')[2]}"


def _rate(options: measure.Options, store: Store, run_sagas: RunSagas, size: int) -> float:
    """Return the sagas per second on new connections. A server process can be 10% slower for as long as it lives."""
    job = Job(size)
    with tempfile.TemporaryDirectory(dir=options.disk) as directory, store.new_url() as url:
        seconds = run_sagas(Path(directory), url, job)
    job.check()
    return size / seconds


def _compare_rates(options: measure.Options, store: Store, loads: list[Load], size: int) -> list[list[str]]:
    """Return a row for each load. DBOS needs no separate worker, so it runs once for both loads of `run`."""
    measure.progress(f"sagas: {store.name}")
    with_dbos = importlib.import_module("benchmarks.throughput.sagas.with_dbos")
    peers = {load: "dbos, a burst" if load == Load.BURST else "dbos" for load in loads}
    systems: dict[str, RunSagas] = {}
    for load, peer in peers.items():
        systems[load] = partial(with_journal.run_sagas, load=load)
        systems[peer] = partial(with_dbos.run_sagas, is_burst=load == Load.BURST)
    if not options.quick:
        for system in (loads[-1], peers[loads[-1]]):
            _rate(options, store, systems[system], WARM_UP_SAGAS)  # This loads the modules that are imported late.
    cases = {system: partial(_rate, options, store, run_sagas, size) for system, run_sagas in systems.items()}
    rates = measure.in_rounds(cases, options.rounds)
    rows = []
    for load, peer in peers.items():
        ratio_min = TARGETS[store.name][load]
        is_met = median(measure.ratios(rates[load], rates[peer])) >= ratio_min
        target = measure.verdict(f"At least {ratio_min}", is_met=is_met)
        rows.append([store.name, load, *measure.compare(rates[load], rates[peer]), target])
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
