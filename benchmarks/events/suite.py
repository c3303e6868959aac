"""The event journal, compared with `eventsourcing`, hand-written SQLite and bare LMDB."""

import itertools
import logging
import multiprocessing
import random
import secrets
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection
from statistics import mean, median
from typing import Any

import msgspec

import journal
from benchmarks import measure, servers
from benchmarks.events import commands, history, types, workloads
from benchmarks.events.stores import Store
from benchmarks.events.systems import open_store
from benchmarks.events.workloads import Round, check, take
from tests.support.postgres import programs, sql, with_schema

SMALL_EVENTS = [{"type": "deposited", "cents": number, "reference": f"payment-{number}"} for number in range(1_000)]
FOLLOWED_PER_SECOND = 5

WORKLOADS: list[tuple[str, str, Callable[[Store, Sequence[Any]], Round]]] = [
    ("append", "Append", workloads.append),
    ("threads", f"Append from {workloads.THREADS} threads", partial(workloads.append, threads=workloads.THREADS)),
    ("batch", f"Append {workloads.BATCH_EVENTS} at once", partial(workloads.append, batch=workloads.BATCH_EVENTS)),
    ("across", "Append to two streams at once", workloads.append_across),
    ("decide", "Load, decide, append", workloads.decide),
    ("stream", f"Read a stream of {workloads.STREAM_EVENTS}", workloads.read_stream),
    ("log", f"Read a log of {workloads.LOG_EVENTS:,}", workloads.read_log),
    ("rebuild", f"Rebuild a state that grows to {workloads.REBUILD_EVENTS} items", workloads.rebuild),
    ("rebuild", "The same without `pure=True`", partial(workloads.rebuild, pure=False)),
    ("recover", "`recover`, new operations", partial(workloads.recover, settled=False)),
    ("recover", "`recover`, settled operations", partial(workloads.recover, settled=True)),
    ("consume", "`consume`, one effect per event", partial(workloads.catch_up, effects=True)),
    ("project", "`project`", partial(workloads.catch_up, effects=False)),
]
"""The name for `--only`, the label and the function of each row."""
WEBHOOK_PARTS = {"append", "threads", "batch", "stream"}
MISSING_PARTS = {
    "journal": set(),
    "eventsourcing": {"recover"},
    "eventsourcing with functions": {"recover"},
    "SQLite": {"across", "consume", "project"},
    "bare LMDB": {"across", "consume", "project", "recover"},
}


@dataclass(frozen=True)
class Comparison:
    """The systems that are compared on local files, or on the PostgreSQL server at `url`."""

    options: measure.Options
    title: str
    systems: Sequence[str]
    url: str = ""

    def run(self, *, is_nearest: bool) -> None:
        """Print the tables, with the rows that match `--only`. Some are measured only at the shortest distance."""
        print(f"\n## {self.title}\n\n{measure.flush_time(self.options.disk)}")
        if self.url:
            print(servers.round_trip_time(self.url))
        self._rates("small events", SMALL_EVENTS)
        if is_nearest:
            self._rates("webhooks", self.options.webhooks)
        if self.options.selects("follow"):
            self._follow()
        if is_nearest and self.options.selects("history"):
            self._history()
        if is_nearest and self.options.selects("types"):
            self._types()
        if is_nearest and self.options.selects("execute"):
            self._execute()
        if is_nearest and self.options.selects("open"):
            self._open()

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
                rows.append(self._row(label, cases, ",.0f"))
        if rows:
            size = mean(len(msgspec.json.encode(sample)) for sample in samples)
            self._print(f"Events per second, for {kind} of {size:,.0f} bytes on average. Higher is better.", rows)

    def _follow(self) -> None:
        self._progress("Follow")
        systems = self.systems if self.url else ["journal"]  # `eventsourcing` has no subscriptions on SQLite.
        pause_seconds = 1 / FOLLOWED_PER_SECOND / len(systems)
        with ExitStack() as stack:
            cases = {
                system: stack.enter_context(_followed(system, self._new_location(stack), pause_seconds))
                for system in systems
            }
            row = self._row(
                f"About {FOLLOWED_PER_SECOND} events a second", cases, ".1f", repeats=1 if self.options.quick else 10
            )
        self._print("Milliseconds from the call of `append` to a follower in another process. Lower is better.", [row])

    def _history(self) -> None:
        self._progress("History")
        quiet = logging.getLogger(__name__)
        quiet.setLevel(logging.ERROR)  # Each passed effect logs a warning.
        few, many = (2, 20) if self.options.quick else (20, 200)
        rows = []
        for label, prepare in history.HISTORIES.items():
            with ExitStack() as stack:
                cases = {}
                for count in (few, many):
                    opened = stack.enter_context(journal.open(self._new_location(stack), logger=quiet))
                    prepare(opened, count)
                    cases[count] = partial(history.request_ms, opened)
                times = measure.in_rounds(cases, self.options.rounds)
            rows.append([label, *_growth(times[few], times[many], 1.4)])
        measure.print_table(
            "Milliseconds for a request that calls `append`, `recover` and `save_cursor`. Lower is better.",
            ["History", f"After {few}", f"After {many}", *measure.RATIO_COLUMNS],
            rows,
        )

    def _types(self) -> None:
        self._progress("Types")
        few, many = 2, 60
        rows = []
        for label, declare in types.KINDS.items():
            with ExitStack() as stack:
                cases = {
                    count: stack.enter_context(types.reading(self._new_location(stack), declare, count))
                    for count in (few, many)
                }
                times = measure.in_rounds(cases, self.options.rounds)
            rows.append([label, *_growth(times[few], times[many], 1.5)])
        measure.print_table(
            "Microseconds of CPU time to read an event, by the number of declared types. Lower is better.",
            ["Types", f"With {few}", f"With {many}", *measure.RATIO_COLUMNS],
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
            ["Request", "`load`, `find`, `append`", "`execute`", *measure.RATIO_COLUMNS],
            [["Check a balance and store an event", *_growth(times["loop"], times["execute"], 1.4)]],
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
                rows.append(self._row(f"{count:,} events", cases, ".2f", repeats=3))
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

    def _row(self, label: str, cases: Mapping[str, Round], spec: str, *, repeats: int = 1) -> list[str]:
        if not self.options.quick:
            measure.in_rounds(cases, 1)  # Warm up.
        results = measure.in_rounds(cases, self.options.rounds * repeats)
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


def _growth(before: Sequence[float], after: Sequence[float], target: float) -> list[str]:
    """Return four cells: both median times, their ratio, and whether it stays within the target."""
    ratio = measure.ratios(after, before)
    medians = [f"{median(series):.2f}" for series in (before, after)]
    return [*medians, measure.spread(ratio, ".2f"), measure.at_most(median(ratio), target)]


@contextmanager
def _followed(system: str, location: str, pause_seconds: float) -> Iterator[Round]:
    """Provide a function that appends an event and returns the milliseconds until another process has it."""
    context, sequences = multiprocessing.get_context("spawn"), itertools.count()
    receiver, sender = context.Pipe(duplex=False)

    def delay_ms() -> float:
        time.sleep(random.uniform(0, 2 * pause_seconds))  # Do not fall into step with the follower's polling.
        sequence = next(sequences)
        events = take(SMALL_EVENTS, 1, sequence)
        started = time.monotonic()
        store.append("stream", events, sequence)
        if not receiver.poll(workloads.TIMEOUT_SECONDS):
            raise TimeoutError(f"the follower of {system} received no event")
        arrived, event = receiver.recv()
        check(store, [event], events)
        return float(arrived - started) * 1000

    with receiver, sender, closing(open_store(system, location)) as store:
        follower = context.Process(target=_report_arrivals, args=(system, location, sender))
        follower.start()
        try:
            delay_ms()  # The first event also waits for the process to start.
            yield delay_ms
        finally:
            follower.kill()
            follower.join()


def _report_arrivals(system: str, location: str, sender: Connection) -> None:
    for event in open_store(system, location).follow():
        sender.send((time.monotonic(), event))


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
        systems.append("eventsourcing")
    Comparison(options, "Local files", [*systems, "SQLite", "bare LMDB"]).run(is_nearest=True)
    if not (measure.installed_version("psycopg") and programs()):
        print("\nSkipped the events on PostgreSQL, which need psycopg and a PostgreSQL installation.")
        return
    if version:
        systems.append("eventsourcing with functions")
    with servers.primary(options.disk) as cluster:
        for milliseconds in options.round_trips_ms:
            title = f"PostgreSQL with a delay of {milliseconds:g} ms" if milliseconds else "PostgreSQL"
            with servers.distant(cluster, milliseconds) as url:
                comparison = Comparison(options, title, systems, url)
                comparison.run(is_nearest=milliseconds == min(options.round_trips_ms))
