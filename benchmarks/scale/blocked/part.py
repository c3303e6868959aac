"""The memory and the latencies of a consumer behind one long blocked stream, and behind very many short ones.

PostgreSQL gets a tenth as many waiting events as LMDB. Each phase continues for up to 30 more seconds while the healthy
events catch up. The reports are compared with those for ten failing streams, and the first Prometheus scrape has its
own row because the collector caches its slow statistics.
"""

import math
import multiprocessing
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice, product
from statistics import median
from typing import Any, NamedTuple

import journal
from benchmarks.scale.blocked import reports, sender
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend
from benchmarks.support.measure import percentile, two_digits
from benchmarks.support.traffic import EVENTS_PER_SECOND, WORKERS

HEALTHY_STREAMS = 1_000
STEADY_SECONDS = 10
CAUGHT_UP_SECONDS = 0.1
"""The healthy events have caught up once none has waited for longer than this."""
CATCH_UP_SECONDS_MAX = 30
"""On a machine that is too slow for them, they never do."""
BATCH_EVENTS = 1_000
GROWTH_MB_MAX = 50
PHASE_SECONDS_MAX = 1_800
SHARES = {"LMDB": 1, "PostgreSQL": 0.1}
"""PostgreSQL gets smaller outages. One stream drains an event at a time, with several round trips for each."""
QUICK_SHARE = 0.001
RETRY = journal.Retry(maximum=60)
"""The default of a consumer."""
QUICK_RETRY = journal.Retry(initial=0.5, factor=1)


class Outage(NamedTuple):
    """The dead streams, and the events that wait in each."""

    streams: int
    length: int

    @property
    def events(self) -> int:
        """The number of waiting events."""
        return self.streams * self.length

    def scaled(self, share: float) -> "Outage":
        """Return a smaller outage of the same shape."""
        return Outage(math.ceil(self.streams * share), math.ceil(self.length * share))


OUTAGES = {"long": Outage(1, 200_000), "wide": Outage(10_000, 1)}
SMALL_OUTAGE = Outage(10, 1)
"""The reference for the times of the reports."""


@dataclass
class Webhook:
    """The sender declares the same type."""

    number: int
    is_healthy: bool


def run(options: measure.Options) -> None:
    """Measure the selected outages on each backend."""
    on_each_backend(options, OUTAGES, _print_tables)


def _print_tables(options: measure.Options, backend: Backend) -> None:
    share = QUICK_SHARE if options.quick else SHARES[backend.name]
    outages = [outage.scaled(share) for case, outage in OUTAGES.items() if backend.selects(case)]
    reference = backend.new_location()
    Trial(reference, SMALL_OUTAGE, is_quick=options.quick).begin()
    for outage in outages:
        print(f"\n### Failing streams: {outage.streams:,}. Waiting events: {outage.events:,}.")
        location = backend.new_location()
        trial = Trial(location, outage, is_quick=options.quick)
        trial.begin()
        reports.print_table(options, location, reference)
        trial.end()
        trial.print_tables()


def _store_backlog(location: str, outage: Outage) -> None:
    pairs = product(range(outage.length), range(outage.streams))
    events = ((f"dead-{stream}", str(number), Webhook(number, is_healthy=False)) for number, stream in pairs)
    with journal.open(location, events=Webhook, create=True) as j:
        while batch := list(islice(events, BATCH_EVENTS)):
            j.append_across(batch)


class Trial:
    """Takes a sender through one outage, while this process appends healthy events."""

    def __init__(self, location: str, outage: Outage, *, is_quick: bool) -> None:
        self._location = location
        self._outage = outage
        self._retry = QUICK_RETRY if is_quick else RETRY
        self._steady_seconds = 0.1 if is_quick else STEADY_SECONDS
        self._catch_up_seconds = 0 if is_quick else CATCH_UP_SECONDS_MAX
        self._board: Any = multiprocessing.RawValue(sender.Board)
        self._due_at: list[float] = []  # for each healthy event
        self._first_unsent = 0
        self._private_bytes: Callable[[], int] = int
        self._bytes_before = 0
        self._growth_mb = 0.0
        self._rereads = 0
        self._rows: list[list[str]] = []

    def begin(self) -> None:
        """Store the events of the dead streams, and run a sender until all of those wait."""
        board, outage = self._board, self._outage
        _store_backlog(self._location, outage)
        board.is_down = True
        with self._running_sender():
            self._measure("First read and first failures", lambda: board.failed_streams == outage.streams)
            steady_until = time.monotonic() + self._steady_seconds
            self._measure("Steady", lambda: time.monotonic() >= steady_until)

    def end(self) -> None:
        """Start another sender, and end the outage. Raise unless each webhook is sent once and in order."""
        board, outage = self._board, self._outage
        with self._running_sender():
            self._measure("Restart", lambda: board.dead_reads >= outage.events)
            self._rereads = board.dead_reads
            board.is_down = False
            self._wait_until(lambda: board.dead_sent > 0)  # The next retry can be a minute away.
            self._measure("Drain", lambda: board.dead_sent >= outage.events)
        if board.misordered:
            raise RuntimeError(f"{board.misordered} webhooks were repeated or out of order")

    def print_tables(self) -> None:
        """Print the latencies and the targets."""
        settled_reads = self._board.settled_reads
        measure.print_aligned(
            f"Another process appends {EVENTS_PER_SECOND} healthy events per second, for {WORKERS} workers."
            "\nLatency in ms from a scheduled append to the start of its effect. Lower is better."
            "\nThe waiting events are stored before the consumer starts. It runs in its own process with the default"
            " backoff, and healthy effects take 20 ms."
            "\nThe first read lasts until every failing stream has been tried, the restart until a new process has"
            " reread the waiting events, and the drain until each has been sent once and in order."
            "\nHealthy events can't start while the consumer reads the backlog, because any unread event might"
            " belong to the same stream.",
            ["Phase", "Duration, s", "Healthy events", "Median", "p99", "Maximum"],
            self._rows,
        )
        memory_target = measure.verdict(f"Under {GROWTH_MB_MAX}", is_met=self._growth_mb < GROWTH_MB_MAX)
        reads_target = measure.verdict("None", is_met=settled_reads == 0)
        rows = [
            ["Peak growth of private memory, MB", two_digits(self._growth_mb), memory_target],
            ["Settled events reread after the restart", f"{settled_reads:,}", reads_target],
            ["Waiting events reread, including retries", f"{self._rereads:,}", ""],
        ]
        measure.print_aligned(
            "The consumer's memory and reads during this outage.", ["Measure", "Result", "Target"], rows
        )

    @contextmanager
    def _running_sender(self) -> Iterator[None]:
        """Start a sender. The appends start with its consumer, so that no latency includes the start of Python."""
        must_stop = threading.Event()
        with (
            journal.open(self._location, events=Webhook) as j,
            sender.opened(self._location, self._board, self._retry) as private_bytes,
            ThreadPoolExecutor(1) as pool,
        ):
            self._private_bytes = private_bytes
            self._bytes_before = private_bytes()
            self._board.may_run = True
            appends = pool.submit(self._append_healthy, j, must_stop)
            try:
                yield
            finally:
                must_stop.set()
            appends.result()
            self._wait_until(lambda: self._lag_seconds() == 0)

    def _append_healthy(self, j: journal.Journal, must_stop: threading.Event) -> None:
        due = time.monotonic()
        while not must_stop.wait(max(due - time.monotonic(), 0)):
            number = len(self._due_at)
            self._due_at.append(due)
            stream = f"healthy-{number % HEALTHY_STREAMS}"
            j.append(stream, Webhook(number, is_healthy=True), op_id=str(number))
            due += 1 / EVENTS_PER_SECOND

    def _measure(self, phase: str, has_ended: Callable[[], bool]) -> None:
        """Note the latencies of a phase. It lasts until the healthy events have caught up too."""
        measure.progress(f"{self._outage.events:,} events in {self._outage.streams:,} streams: {phase}")
        first = len(self._due_at)
        started = time.monotonic()
        self._wait_until(has_ended)
        self._wait_until(lambda: len(self._due_at) >= first + 2)  # A percentile needs two.
        give_up_at = time.monotonic() + self._catch_up_seconds
        self._wait_until(lambda: self._lag_seconds() < CAUGHT_UP_SECONDS or time.monotonic() >= give_up_at)
        seconds = time.monotonic() - started
        numbers = range(first, len(self._due_at))
        self._wait_until(lambda: self._first_unsent >= numbers.stop)
        latencies_ms = [1_000 * (self._board.started_at[number] - self._due_at[number]) for number in numbers]
        figures = [median(latencies_ms), percentile(latencies_ms, 99), max(latencies_ms)]
        self._rows.append([phase, two_digits(seconds), f"{len(numbers):,}", *map(two_digits, figures)])

    def _lag_seconds(self) -> float:
        """Return the age of the first healthy event that has not started, or 0."""
        if self._first_unsent == len(self._due_at):
            return 0
        return time.monotonic() - self._due_at[self._first_unsent]

    def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Sample the sender's progress and memory until a condition holds."""
        deadline = time.monotonic() + PHASE_SECONDS_MAX
        while time.monotonic() < deadline:
            while self._board.started_at[self._first_unsent]:
                self._first_unsent += 1
            self._growth_mb = max(self._growth_mb, (self._private_bytes() - self._bytes_before) / 1e6)
            if condition():
                return
            time.sleep(0.05)
        raise RuntimeError(f"a phase has not ended within {PHASE_SECONDS_MAX} seconds")
