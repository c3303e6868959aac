"""A webhook sender that calls `forget_events` daily: the space that it uses, and the cost of deleting an event."""

import logging
import tempfile
import tracemalloc
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import psutil

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend
from journal import Committed, Intent
from journal.testing import ManualClock

PERIOD = timedelta(days=2)
LAYOUTS: dict[str, Callable[[int], str]] = {
    "Four long streams": lambda number: f"hooks/tenant-{number % 4}",
    "A stream for each order": lambda number: f"hooks/order-{number}",
}
NewLocation = Callable[[], Path | str]


class GoneError(Exception):
    """The endpoint rejects a delivery."""


class Sender:
    """Appends each delivery in its own commit, and sends it with `recover`. One in 50 fails permanently."""

    def __init__(self, location: Path | str, layout: str, bodies: Sequence[Any]) -> None:
        self.clock = ManualClock()
        silent = logging.Logger("sender", logging.CRITICAL)  # noqa: LOG001 - not part of the hierarchy
        self.j = journal.open(location, clock=self.clock, logger=silent, create=True)
        self._is_on_postgres = isinstance(location, str)
        self._stream_of = LAYOUTS[layout]
        self._bodies = bodies
        self._appended = 0

    def deliver(self, count: int) -> None:
        """Append and handle some events."""
        for number in range(self._appended, self._appended + count):
            self.j.append(self._stream_of(number), self._bodies[number % len(self._bodies)], op_id=str(number))
        self._appended += count
        settled = self.j.recover("sender", intents=_intents)
        if settled.ran + settled.failed_permanently != count:
            raise AssertionError(f"expected {count} deliveries, not {settled!r}")

    def forget(self) -> int:
        """Delete the old events, and return their number."""
        return self.j.store.forget_events("hooks/", older_than=PERIOD, with_streams=True, past_failures=True).events

    def run_days(self, days: int, daily: int) -> int:
        """Run the service, and return the bytes in use."""
        for _ in range(days):
            self.deliver(daily)
            self.clock.advance(timedelta(days=1))
            self.forget()
            if self._is_on_postgres:
                self.j.store.vacuum()  # a plain VACUUM, in place of autovacuum
        return self.j.store.stats().used_bytes


def _send(number: int) -> int:
    if number % 50 == 0:
        raise GoneError
    return 200


def _intents(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("send"), partial(_send, int(event.op_id)), idempotent=False, permanent=GoneError)]


def _space(new_location: NewLocation, layout: str, options: measure.Options) -> list[str]:
    days, daily = (1, 5) if options.quick else (20, 81)
    sender = Sender(new_location(), layout, options.webhooks)
    with sender.j:
        early = sender.run_days(days, daily)
        late = sender.run_days(4 * days, daily)
        if findings := list(sender.j.store.verify()):
            raise AssertionError(findings[0])
    return [f"{early / 1e6:.2f}", f"{late / 1e6:.2f}", f"{late / early:.2f}"]


def _cpu_seconds() -> float:
    """Return the CPU time of the whole machine, which includes that of the server."""
    times = psutil.cpu_times()
    return times.user + times.system


def _cpu(new_location: NewLocation, layout: str, options: measure.Options) -> list[str]:
    count = 50 if options.quick else 1_500
    handling, deleting = [], []
    for _ in range(options.rounds):
        sender = Sender(new_location(), layout, options.webhooks)
        with sender.j:
            started = _cpu_seconds()
            sender.deliver(count)
            handled = _cpu_seconds()
            deleted = 0
            for _ in range(2):  # The second call deletes the emptied streams.
                sender.clock.advance(2 * PERIOD)
                deleted += sender.forget()
            handling.append(1000 * (handled - started) / count)
            deleting.append(1000 * (_cpu_seconds() - handled) / deleted)
    return measure.growth(handling, deleting)


def _memory(new_location: NewLocation, layout: str, options: measure.Options) -> list[str]:
    cells = []
    for count in (5, 20) if options.quick else (1_000, 4_000):
        sender = Sender(new_location(), layout, [{"order": 1}])  # Large bodies would hide a small leak.
        with sender.j:
            sender.deliver(count)
            sender.clock.advance(2 * PERIOD)
            tracemalloc.start()
            deleted = sender.forget()
            _, peak = tracemalloc.get_traced_memory()
            tracemalloc.stop()
        cells.append(f"{peak / 1e6:.1f} for {deleted:,}")
    return cells


_CASES = {
    "space": (_space, "MB in use, with 81 webhooks a day and two days' retention", ["Day 20", "Day 100", "Ratio"]),
    "cpu": (_cpu, "Total CPU time in ms per webhook", ["Append and handle", "Delete", measure.RATIO_COLUMN]),
    "memory": (_memory, "Peak MB allocated by one `forget_events` call", ["Few events", "Many events"]),
}


def _print_tables(options: measure.Options, backend: Backend) -> None:
    def new_location() -> Path | str:
        return backend.new_location() if backend.url else Path(tempfile.mkdtemp(dir=options.memory))

    if not backend.url:
        print("These journals are on tmpfs, because no table measures the time spent waiting for the disk.")
    for case, (measure_row, caption, header) in _CASES.items():
        if backend.selects(case):
            rows = [[layout, *measure_row(new_location, layout, options)] for layout in LAYOUTS]
            measure.print_table(f"{caption}. Logging is off.", ["Streams", *header], rows)


def run(options: measure.Options) -> None:
    """Measure the selected cases on each backend."""
    on_each_backend(options, _CASES, _print_tables)
