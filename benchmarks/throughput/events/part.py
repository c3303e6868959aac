"""The event journal, compared with `eventsourcing`, hand-written SQLite and bare LMDB."""

import secrets
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from statistics import mean, median
from typing import Any

import msgspec

import journal
from benchmarks.regressions.calls import part as baseline, sampler
from benchmarks.scale import decoding, history, million, tags
from benchmarks.support import measure, servers, workloads
from benchmarks.support.stores import Store
from benchmarks.support.systems import open_store
from benchmarks.support.workloads import SMALL_EVENTS, Round, check
from benchmarks.throughput.events import commands, gaps, latencies, wins
from tests.support.postgres import sql, with_schema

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
    ("consume", "`consume`, one effect per event", partial(workloads.catch_up, effects=True)),
    ("project", "`project`", partial(workloads.catch_up, effects=False, count=workloads.PROJECTED_EVENTS)),
    ("sql", "SQL read model, one statement per event", workloads.read_model),
]
"""The name for `--only`, the label and the function of each row."""
WEBHOOK_PARTS = {"append", "threads", "batch", "stream"}
MISSING_PARTS = {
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
    """The results of `run` for small events, by part."""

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
        parts = {
            "history": self._history,
            "idle": self._idle,
            "types": self._types,
            "execute": self._execute,
            "open": self._open,
        }
        if self.url:
            parts["gaps"] = self._gaps
        for name, part in parts.items():
            if self.options.selects(name):
                part()
        if self.options.baseline and self.options.selects("baseline"):
            self._progress("Baseline")
            baseline.print_table(self.options, self.options.baseline, self._new_location, sampler.CALLS_COMPARED)
            if not self.url:
                baseline.print_import(self.options, self.options.baseline)
        if self.options.baseline and self.options.selects("states"):
            self._progress("States")
            baseline.print_table(self.options, self.options.baseline, self._new_location, sampler.STATES_COMPARED)
        if "million" in self.options.only and self.options.selects("million"):
            self._progress("Million")
            million.print_table(self.options, self._new_location)
        if ("tags" in self.options.only or self.options.quick) and self.options.selects("tags"):
            self._tags()

    def _rates(self, kind: str, samples: Sequence[Any]) -> None:
        rows = []
        for part, label, workload in WORKLOADS:
            if not self.options.selects(part) or (part not in WEBHOOK_PARTS and samples is not SMALL_EVENTS):
                continue
            self._progress(f"{label} ({kind})")
            systems = [system for system in self.systems if part not in MISSING_PARTS[system]]
            with ExitStack() as stack:
                cases = {}
                for system in systems:
                    store = stack.enter_context(closing(open_store(system, self._new_location(stack))))
                    cases[system] = workload(store, samples)
                rates = self._measure(cases)
            row = self._row(label, rates, ",.0f")
            if samples is SMALL_EVENTS:
                self.rates[part] = rates
            rows.append(row)
        if rows:
            size = mean(len(msgspec.json.encode(sample)) for sample in samples)
            self._print(
                f"Events per second, for {kind} of {size:,.0f} bytes on average. Higher is better.",
                rows,
            )

    def _follow(self) -> None:
        row = self._delays(f"About {FOLLOWED_PER_SECOND} events a second", "follower")
        self._print("Milliseconds from the call of `append` to a follower in another process. Lower is better.", [row])

    def _latency(self) -> None:
        rows = [
            self._delays("To the start of its effect", "consumer"),
            self._delays("To the commit of its read model", "read model"),
        ]
        self._print("Milliseconds from the start of a command, which another process handles. Lower is better.", rows)

    def _delays(self, label: str, role: latencies.Role) -> list[str]:
        self._progress(f"Delay of a {role}")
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
            ["System", "Seen in each round", "Skipped in all"],
            rows,
        )

    def _history(self) -> None:
        self._progress("History")
        few, many = (2, 20) if self.options.quick else (20, 200)
        with ExitStack() as stack:
            cases = {}
            for count in (few, many):
                opened = stack.enter_context(journal.open(self._new_location(stack)))
                history.compact_streams(opened, count)
                cases[count] = partial(history.request_ms, opened)
            times = measure.in_rounds(cases, self.options.rounds)
        rows = [["Compacted streams", *measure.growth(times[few], times[many])]]
        measure.print_table(
            "Milliseconds for a request that calls `append`, `recover` and `save_cursor`. Lower is better.",
            ["History", f"After {few}", f"After {many}", measure.RATIO_COLUMN],
            rows,
        )

    def _idle(self) -> None:
        self._progress("Idle")
        few, many = (10, 100) if self.options.quick else (10, 4_000)
        with ExitStack() as stack:
            cases = {}
            for count in (few, many):
                opened = stack.enter_context(journal.open(self._new_location(stack)))
                cases[count] = history.idle_recovery(opened, count)
            times = measure.in_rounds(cases, self.options.rounds)
        measure.print_table(
            "Milliseconds for a `recover` with nothing to do, from the cursor that the last one returned. "
            "Lower is better.",
            ["History", f"After {few}", f"After {many:,}", measure.RATIO_COLUMN],
            [["Effects", *measure.growth(times[few], times[many])]],
        )

    def _types(self) -> None:
        self._progress("Types")
        few, many = 2, 60
        rows = []
        for label, declare in decoding.KINDS.items():
            with ExitStack() as stack:
                cases = {
                    count: stack.enter_context(decoding.reading(self._new_location(stack), declare, count))
                    for count in (few, many)
                }
                times = measure.in_rounds(cases, self.options.rounds)
            rows.append([label, *measure.growth(times[few], times[many])])
        measure.print_table(
            "Microseconds of CPU time to read an event, by the number of declared types. Lower is better.",
            ["Types", f"With {few}", f"With {many}", measure.RATIO_COLUMN],
            rows,
        )

    def _execute(self) -> None:
        self._progress("Execute")
        with ExitStack() as stack:
            opened = stack.enter_context(journal.open(self._new_location(stack), state=commands.BALANCE))
            cases = {name: partial(commands.cpu_us, opened, way) for name, way in commands.WAYS.items()}
            times = measure.in_rounds(cases, self.options.rounds)
        measure.print_table(
            "Microseconds of this process's CPU time for a request. Lower is better.",
            ["Request", "`load`, `find`, `append`", "`execute`", measure.RATIO_COLUMN],
            [["Check a balance and store an event", *measure.growth(times["loop"], times["execute"])]],
        )

    def _tags(self) -> None:
        self._progress("Tags")
        peer_url = self.url if wins.DEFAULT in self.systems else ""
        tags.print_reads(self.options, self._new_location, peer_url=peer_url)
        tags.print_appends(self.options, self._new_location)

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
        if not self.url:
            return stack.enter_context(tempfile.TemporaryDirectory(dir=self.options.disk))
        schema = f"run_{secrets.token_hex(4)}"
        sql(self.url, f"CREATE SCHEMA {schema}")
        stack.callback(sql, self.url, f"DROP SCHEMA {schema} CASCADE")
        return with_schema(self.url, schema)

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
    if location.startswith("postgresql:"):
        sql(location, "VACUUM ANALYZE")  # Otherwise autovacuum may run during the measurement.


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
