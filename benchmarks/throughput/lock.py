"""The time for which a commit holds the writer lock on PostgreSQL, and the resulting ceiling of one journal.

A temporary journal is instrumented so that the server reads its clock after taking the lock and after releasing it.
This excludes the wait for the lock, the flush and the network, but includes any wait for a core. Each round averages
all commits except a process's first.
"""

import re
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from statistics import mean, median
from typing import Any, NamedTuple

import journal
from benchmarks.support import measure, servers
from benchmarks.support.stores import JournalStore
from benchmarks.support.workloads import BATCH_EVENTS, SMALL_EVENTS, catch_up, take
from tests.support.postgres import Cluster, connect

EVENTS = [(1, 1, 300), (8, 1, 800), (64, 1, 2_000), (1, 10, 2_000), (1, 100, 5_000)]
"""The threads, the events per call and the number of events of each row."""

_PROBES = {
    ("apply_batch", "writer_lock IN EXCLUSIVE MODE;"): """
        DECLARE
            locked_at text := set_config('benchmark.locked_at', clock_timestamp()::text, false);
        BEGIN END;""",
    ("commit_v%", "'off', true);\n    COMMIT AND CHAIN;"): """
        DECLARE
            released_at timestamptz := clock_timestamp();
            locked_at timestamptz := nullif(current_setting('benchmark.locked_at', true), '');
        BEGIN
            IF locked_at IS NOT NULL THEN
                RAISE LOG 'owner % held the lock for % seconds and % records', b.owner,
                    extract(epoch FROM released_at - locked_at),
                    (SELECT coalesce(sum(cardinality(records)), 0) FROM unnest(b.stages));
                PERFORM set_config('benchmark.locked_at', '', false);
            END IF;
        END;""",
}
"""The code to insert into a routine, after the statement that acquires the lock and the one that releases it."""
_DEFINITION = """
SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'journal'::regnamespace AND proname LIKE %s
"""
_LOGGED = re.compile(r"owner (\S+) held the lock for (\S+) seconds and (\d+) records")


class Workload(NamedTuple):
    """A row of a table. `run` stores that many `events` in the journal at a URL, and returns their rate."""

    label: str
    events: int
    run: Callable[[str], float]


class Round(NamedTuple):
    """The events per second, the commits per event, and the mean records and seconds under the lock of a commit."""

    rate: float
    commits: float
    records: float
    seconds: float


def _add_probes(location: str) -> None:
    with connect(location, autocommit=True) as connection:
        for (routine, statement), probe in _PROBES.items():
            [(definition,)] = connection.execute(_DEFINITION, [routine])
            if definition.count(statement) != 1:
                raise RuntimeError(f"{routine} does not contain {statement!r} exactly once; update _PROBES")
            connection.execute(definition.replace(statement, statement + probe))


def _round(cluster: Cluster, workload: Workload) -> Round:
    with servers.new_location(cluster) as location, (cluster.directory / "server.log").open() as log:
        journal.open(location, create=True).close()
        _add_probes(location)
        log.read()
        rate = workload.run(location)
        commits = _LOGGED.findall(log.read())
    owners, sizes, times = set(), [], []
    for owner, seconds, records in commits:
        if owner in owners:  # The first commit of a connection also compiles the routines.
            sizes.append(int(records))
            times.append(float(seconds))
        owners.add(owner)
    return Round(rate, len(commits) / workload.events, mean(sizes), mean(times))


def _append(events: Sequence[Any], threads: int, batch: int, location: str) -> float:
    def call(start: int) -> None:
        operations = [(str(number), events[number]) for number in range(start, start + batch)]
        opened.append_all(f"stream-{start}", operations, expected=0)

    with journal.open(location, create=True) as opened, ThreadPoolExecutor(threads) as pool:
        started = time.perf_counter()
        list(pool.map(call, range(0, len(events), batch)))
        return len(events) / (time.perf_counter() - started)


def _print(options: measure.Options, cluster: Cluster, caption: str, workloads: list[Workload]) -> None:
    measure.progress(caption)
    cases = {workload.label: partial(_round, cluster, workload) for workload in workloads}
    rows = []
    for label, rounds in measure.in_rounds(cases, options.rounds).items():
        rate, commits, records, seconds = map(median, zip(*rounds, strict=True))
        ceiling = measure.spread([1 / (each.commits * each.seconds) for each in rounds], ",.0f")
        rows.append([label, f"{records:.1f}", f"{seconds * 1000:.2f}", f"{commits:.2f}", ceiling, f"{rate:,.0f}"])
    measure.print_table(
        f"{caption} The ceiling is the throughput that would saturate the lock. {measure.flush_time(options.disk)}",
        [
            "Load",
            "Records per commit",
            "ms of lock per commit",
            "Commits per event",
            "Ceiling per second",
            "Measured throughput",
        ],
        rows,
    )


def _events(options: measure.Options, cluster: Cluster) -> None:
    workloads = []
    for kind, samples, rows in (("Small", SMALL_EVENTS, EVENTS), ("Webhooks", options.webhooks, EVENTS[:1])):
        for threads, batch, count in rows:
            events = take(samples, count // 10 if options.quick else count)
            label = f"{kind}, {batch} per call, threads: {threads}"
            workloads.append(Workload(label, len(events), partial(_append, events, threads, batch)))
    _print(options, cluster, "Events that one process appends, each call to a new stream.", workloads)


def _consume(location: str) -> float:
    with closing(JournalStore(location)) as store:
        return catch_up(store, SMALL_EVENTS, effects=True)()


def _backlogs(options: measure.Options, cluster: Cluster) -> None:
    workloads = [Workload("`consumer`", BATCH_EVENTS, _consume)]
    caption = f"A backlog of {BATCH_EVENTS} events with one effect each. The few commits that set it up count too."
    _print(options, cluster, caption, workloads)


def run(options: measure.Options) -> None:
    """Print all tables whose names match `--only`."""
    if not servers.has_postgres():
        return
    with servers.primary(options.disk) as cluster:
        for name, print_case in (("events", _events), ("backlogs", _backlogs)):
            if options.selects(name):
                print_case(options, cluster)
