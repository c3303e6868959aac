"""The storage that expired jobs leave, with and without `forget_after`. No space is ever returned to the system."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from benchmarks import measure, servers
from journal import App
from journal.testing import ManualClock
from tests.support.postgres import with_schema

DAY = 86_400


class Service:
    """An app with a retention of one day, in which one job sleeps throughout. Every tenth job calls two effects."""

    def __init__(self, location: Path | str, **options: Any) -> None:
        self.location, self.clock = location, ManualClock()
        concurrency = 64 if isinstance(location, str) else 1  # whichever is faster
        self.app = app = App(location, clock=self.clock, concurrency=concurrency, retention=DAY, **options)
        effects = [app.effect(name=name)(lambda _order: os.urandom(12).hex()) for name in ("charge", "mail")]

        @app.handler
        def fulfil(order: dict[str, Any]) -> list[str]:
            if order["sleeps"]:
                app.sleep("delay", 10_000 * DAY)
            return [effect(order) for effect in effects] if order["number"] % 10 == 0 else []

        self.fulfil = fulfil
        self.sleeping = fulfil.submit({"sleeps": True}, id="sleeping")

    def run_days(self, days: int, jobs_per_day: int) -> int:
        """Run jobs with random IDs of 20 bytes, and return the size of the journal in bytes."""
        for _ in range(days):
            self.fulfil.submit_all(
                (os.urandom(10).hex(), {"sleeps": False, "number": number, "text": os.urandom(150).hex()})
                for number in range(jobs_per_day)
            )
            self.app.recover()
            self.clock.advance(DAY)
            self.app.recover()
            if isinstance(self.location, str):
                self.app.journal.vacuum()  # a plain VACUUM, in place of autovacuum
        if [job.id for job in self.app.jobs()] != [self.sleeping.id] or list(self.app.journal.verify()):
            raise AssertionError("jobs have not expired, or the journal is corrupt")
        return self.app.journal.stats().used_bytes


def _rows(store: str, locations: list[Any], options: measure.Options) -> Iterator[list[str]]:
    days, daily = (1, 20) if options.quick else (50, 2_000)
    with contextlib.closing((service := Service(locations[0])).app):
        counted = max(days // 5, 1)
        before, after = service.run_days(counted, daily), service.run_days(2 * counted, daily)
    size = (after - before) / (2 * counted * daily)
    name = f"Bytes per job from {counted * daily:,} to {3 * counted * daily:,} jobs, without `forget_after`"
    yield [store, name, f"{size:.0f}"]

    with contextlib.closing((service := Service(locations[1], forget_after=10 * DAY)).app):
        before, after = service.run_days(days, daily), service.run_days(2 * days, daily)
    percent = 100 * (after - before) / before
    name = f"Growth in % from {days * daily:,} to {3 * days * daily:,} jobs, with a `forget_after` of 10 days"
    yield [store, name, f"{percent:.1f} ({before / 1e6:.1f} to {after / 1e6:.1f} MB)"]


def run(options: measure.Options) -> None:
    """Print the figures of each store."""
    caption, header = "Storage with a retention of one day.", ["Store", "Measure", "Result"]
    measure.print_table(caption, header, list(_rows("LMDB", [options.memory / name for name in "ab"], options)))
    if servers.has_postgres():
        with servers.primary(options.disk) as cluster:
            urls = [with_schema(cluster.url, name) for name in "ab"]
            measure.print_table(caption, header, list(_rows("PostgreSQL", urls, options)))
