"""The event journal, compared with `eventsourcing`, hand-written SQLite and bare LMDB.

Every system flushes each commit and detects conflicting writers, and SQLite runs in WAL mode with `synchronous=FULL`.
An empty cell means that a system lacks the feature, or that the workload hasn't been written for it. The webhooks and
the cases `execute`, `open` and `gaps` run only at the lowest `--round-trip`.

Each comparison starts with new stores and an uncounted round, and reads come from the page cache. `rebuild`, `consume`
and `project` reopen the journal in every round while the other systems stay open. Because a new PostgreSQL connection
has no cached plans, every system does ten reads before the clock starts.

`eventsourcing` reads its log in pages of 1,000, and uses aggregates only in `decide`, `command` and `latency`. Its
database functions don't lock the table, so positions can become visible out of order, and `gaps` counts the events that
a reader misses as a result. In `project` and `sql`, the journal's time includes starting the projection and saving its
cursor. In `sql`, both systems run one statement per event and commit a page at a time, which is faster than
`eventsourcing`'s usual transaction per event.

The hand-written stores show what the storage alone costs. They don't have checksums, event IDs, snapshots or group
commit. In `recover`, the SQLite store makes one commit per event to the journal's two, and can't reconcile.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from statistics import mean, median
from typing import Any

import msgspec

import journal
from benchmarks.support import measure, servers, workloads
from benchmarks.support.backends import Backend, vacuum
from benchmarks.support.stores import Store
from benchmarks.support.systems import open_store
from benchmarks.support.workloads import SMALL_EVENTS, Round, check
from benchmarks.throughput.events import commands, gaps, latencies, wins

FOLLOWED_PER_SECOND = 5

WORKLOADS: list[tuple[str, str, Callable[[Store, Sequence[Any]], Round]]] = [
    ("append", "Append", workloads.append),
    ("threads", f"Append from {workloads.THREADS} threads", partial(workloads.append, threads=workloads.THREADS)),
    ("batch", f"Append {workloads.BATCH_EVENTS} at once", partial(workloads.append, batch=workloads.BATCH_EVENTS)),
    ("across", "Append to two streams at once", workloads.append_across),
    ("decide", "Load, decide, append", workloads.decide),
    ("command", "Command on a stream that is not cached", workloads.command),
    ("stream", f"Read a stream of {workloads.STREAM_EVENTS}", workloads.read_stream),
    ("log", f"Read a log of {workloads.LOG_EVENTS:,}", workloads.read_log),
    ("rebuild-uncopied", f"Rebuild a state that grows to {workloads.REBUILD_EVENTS} items", workloads.rebuild),
    ("rebuild-copied", "The same without `copy=False`", partial(workloads.rebuild, copy=True)),
    ("recover", "`recover`, new events", partial(workloads.recover, settled=False)),
    ("recover", "`recover`, settled events", partial(workloads.recover, settled=True)),
    ("consume", "`consumer`, one effect per event", partial(workloads.catch_up, effects=True)),
    ("project", "`projection`", partial(workloads.catch_up, effects=False, count=workloads.PROJECTED_EVENTS)),
    ("sql", "SQL read model, one statement per event", workloads.read_model),
]
"""The name for `--only`, the label and the function of each row."""
WEBHOOK_CASES = {"append", "threads", "batch", "stream"}
MISSING_CASES = {
    "journal": set(),
    "eventsourcing": {"recover"},
    "eventsourcing with functions": {"recover"},
    "SQLite": {"across", "command", "consume", "project", "sql"},
    "bare LMDB": {"across", "command", "consume", "project", "sql", "recover"},
}


@dataclass(frozen=True)
class Comparison:
    """The systems that are compared on local files, or on the PostgreSQL server at `url`."""

    options: measure.Options
    title: str
    systems: Sequence[str]
    url: str = ""
    rates: dict[str, wins.Rates] = field(default_factory=dict)
    """The results of `run` for small events, by case."""

    def run(self, *, is_nearest: bool) -> None:
        """Print the tables, with the rows that match `--only`. Some are measured only at the shortest distance."""
        print(f"\n## {self.title}\n\n{measure.flush_time(self.options.disk)}")
        if self.url:
            print(servers.round_trip_time(self.url))
        else:
            print("A slower flush favours SQLite, which flushes once for each commit. LMDB flushes twice.")
        self._rates("small events", SMALL_EVENTS)
        if is_nearest:
            self._rates("webhooks", self.options.webhooks)
        if self.options.selects("follow"):
            self._follow()
        if self.options.selects("latency"):
            self._latency()
        if is_nearest:
            self._run_nearest()

    def _run_nearest(self) -> None:
        if self.options.selects("execute"):
            self._execute()
        if self.options.selects("open"):
            self._open()
        if self.url and self.options.selects("gaps"):
            self._gaps()

    def _rates(self, kind: str, samples: Sequence[Any]) -> None:
        rows = []
        for case, label, workload in WORKLOADS:
            if not self.options.selects(case) or (case not in WEBHOOK_CASES and samples is not SMALL_EVENTS):
                continue
            self._progress(f"{label} ({kind})")
            systems = [system for system in self.systems if case not in MISSING_CASES[system]]
            with ExitStack() as stack:
                cases = {}
                for system in systems:
                    store = stack.enter_context(closing(open_store(system, self._new_location(stack))))
                    cases[system] = workload(store, samples)
                rates = self._measure(cases)
            row = self._row(label, rates, ",.0f")
            if samples is SMALL_EVENTS:
                self.rates[case] = rates
            rows.append(row)
        if rows:
            size = mean(len(msgspec.json.encode(sample)) for sample in samples)
            self._print(
                f"Throughput in events per second, for {kind} of {size:,.0f} bytes on average. Higher is better.",
                rows,
            )

    def _follow(self) -> None:
        row = self._latency_row(f"About {FOLLOWED_PER_SECOND} events a second", "follower")
        self._print("Latency in ms from calling `append` to a follower in another process. Lower is better.", [row])

    def _latency(self) -> None:
        rows = [
            self._latency_row("To the start of its effect", "consumer"),
            self._latency_row("To the commit of its read model", "read model"),
        ]
        self._print("Latency in ms from the start of a command until another process reacts. Lower is better.", rows)

    def _latency_row(self, label: str, role: latencies.Role) -> list[str]:
        self._progress(f"Latency of a {role}")
        systems = self.systems if self.url else ["journal"]  # `eventsourcing` has no subscriptions on SQLite.
        pause_seconds = 1 / FOLLOWED_PER_SECOND / len(systems)
        with ExitStack() as stack:
            cases = {
                system: stack.enter_context(latencies.watched(system, self._new_location(stack), role, pause_seconds))
                for system in systems
            }
            return self._row(label, self._measure(cases, repeats=1 if self.options.quick else 5), ".1f")

    def _gaps(self) -> None:
        self._progress("Gaps")
        count = 80 if self.options.quick else 1_000
        rows = []
        for system in self.systems:
            with ExitStack() as stack:
                seen = gaps.count_seen(system, self._new_location(stack), count, self.options.rounds)
            skipped = count * len(seen) - sum(seen)
            rows.append([system, ", ".join(map(str, seen)), str(skipped)])
        measure.print_table(
            f"Events seen by a reader that pages by position, while {gaps.WRITERS} writers append {count:,}.",
            ["System", "Seen in each round", "Total missed"],
            rows,
        )

    def _execute(self) -> None:
        self._progress("Execute")
        with ExitStack() as stack:
            opened = stack.enter_context(journal.open(self._new_location(stack), state=commands.BALANCE, create=True))
            cases = {name: partial(commands.cpu_us, opened, way) for name, way in commands.WAYS.items()}
            times = measure.in_rounds(cases, self.options.rounds)
        measure.print_table(
            "Microseconds of this process's CPU time for a request. Lower is better.",
            ["Request", "`load`, `find`, `append`", "`execute`", measure.RATIO_COLUMN],
            [["Check a balance and store an event", *measure.growth(times["loop"], times["execute"])]],
        )

    def _open(self) -> None:
        rows = []
        for count in [1_000] if self.options.quick else [1_000, 50_000]:
            with ExitStack() as stack:
                locations = {system: self._new_location(stack) for system in self.systems}
                self._progress(f"Store {count:,} events")
                for system, location in locations.items():
                    _fill(system, location, count)
                cases = {system: partial(_open_ms, system, location) for system, location in locations.items()}
                rows.append(self._row(f"{count:,} events", self._measure(cases, repeats=3), ".2f"))
        self._print(
            f"Milliseconds to open a store and read a stream of {workloads.STREAM_EVENTS}. Lower is better.", rows
        )

    def _new_location(self, stack: ExitStack) -> str:
        return Backend(self.options, self.url).new_location(stack)

    def _measure(self, cases: Mapping[str, Round], *, repeats: int = 1) -> dict[str, list[float]]:
        if not self.options.quick:
            measure.in_rounds(cases, 1)  # Warm up.
        return measure.in_rounds(cases, self.options.rounds * repeats)

    def _row(self, label: str, results: Mapping[str, list[float]], spec: str) -> list[str]:
        ours = results["journal"]
        row = [label, str(len(ours)), format(median(ours), spec)]
        for system in self.systems[1:]:
            if theirs := results.get(system):
                row += [format(median(theirs), spec), measure.spread(measure.ratios(ours, theirs), ".3g")]
            else:
                row += ["", ""]
        return row

    def _print(self, caption: str, rows: Sequence[Sequence[str]]) -> None:
        header = ["Workload", "Rounds", "journal"]
        for system in self.systems[1:]:
            header += [system, "Ratio"]
        measure.print_table(caption, header, rows)

    def _progress(self, step: str) -> None:
        measure.progress(f"{self.title}: {step}")


def _fill(system: str, location: str, count: int) -> None:
    with closing(open_store(system, location)) as store:
        for stored in range(0, count, len(SMALL_EVENTS)):
            store.append(f"stream-{stored}", SMALL_EVENTS, 0)
        store.append("last", SMALL_EVENTS[: workloads.STREAM_EVENTS], 0)
    vacuum(location)


def _open_ms(system: str, location: str) -> float:
    started = time.perf_counter()
    with closing(open_store(system, location)) as store:
        events = store.read("last")
        seconds = time.perf_counter() - started
    check(store, events, SMALL_EVENTS[: workloads.STREAM_EVENTS])
    return seconds * 1000


def run(options: measure.Options) -> None:
    """Print the tables for local files, and for PostgreSQL at each distance."""
    print("\nA ratio is the journal's figure divided by that of the system on its left, as min / median / max.")
    systems = ["journal"]
    if version := measure.installed_version("eventsourcing"):
        print(f"For local files, the journal uses LMDB and eventsourcing {version} uses SQLite.")
        systems.append(wins.DEFAULT)
    local = Comparison(options, "Local files", [*systems, "SQLite", "bare LMDB"])
    local.run(is_nearest=True)
    rates = {local.title: local.rates}
    if not servers.has_postgres():
        return
    if version:
        systems.append(wins.FUNCTIONS)
    with servers.primary(options.disk) as cluster:
        for milliseconds in options.round_trips_ms:
            title = f"PostgreSQL with a delay of {milliseconds:g} ms" if milliseconds else "PostgreSQL"
            with servers.distant(cluster, milliseconds) as url:
                comparison = Comparison(options, title, systems, url)
                comparison.run(is_nearest=milliseconds == min(options.round_trips_ms))
            rates[title] = comparison.rates
    if not options.quick:
        wins.print_wins(rates)
