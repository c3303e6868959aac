"""Runs a service that is built on `App` in worker processes that a test can kill. See `shop.py`."""

import contextlib
import os
import time
from datetime import timedelta
from functools import partial
from types import ModuleType
from typing import Any

from journal import App, Journal
from journal.admin import Admin
from journal.values import JobInfo
from tests.support.workers import TIMEOUT_SECONDS, Override, SharedClock, Workers


class Example(Workers):
    """Workers that run jobs.

    Attributes:
        app: An app without handlers on the service's journal, for `jobs()` and `journal`.
        shares_clock: Whether the workers get the clock, through `App.override`. Otherwise they run as in production.
    """

    shares_clock = True

    def start(self, location: str | os.PathLike[str]) -> None:
        self.app = App(location, clock=self.clock)
        self.app.journal.head()  # This creates the journal, which the service does not.
        super().start(location)

    def stop(self) -> None:
        super().stop()
        self.app.close()

    def wait_until_idle(self) -> None:
        """Wait until no job is running, is due, or waits only for children that have finished."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            self.replace_killed()
            head = self.app.journal.head()
            busy = [job for job in self.app.jobs() if self._is_busy(job)]
            if not busy and head == self.app.journal.head():
                return
            assert time.monotonic() < deadline, busy
            time.sleep(0.1)

    def advance(self, duration: timedelta) -> None:
        """Advance the clock once the service is idle, so that no request outlasts its grace period."""
        self.wait_until_idle()
        self.clock.advance(duration)

    def finish(self) -> None:
        """Advance the clock until every job is finished or parked, or waits without a deadline."""
        self.wait_until_idle()
        while any(job.due_at for job in self.app.jobs(status="waiting")):
            self.advance(timedelta(days=3))
            self.wait_until_idle()

    def _is_busy(self, job: JobInfo) -> bool:
        if job.status != "waiting":
            return job.status in ("pending", "running")
        if job.reason == "job" and self._have_children_finished(job):
            return True  # A worker ends `wait_all` in a later commit than the one that finishes the last child.
        return job.reason == "limit" or (job.due_at is not None and job.due_at <= self.clock())

    def _have_children_finished(self, job: JobInfo) -> bool:
        children = self.app.jobs(parent=(job.handler, job.id))
        return all(child.status in ("completed", "failed", "cancelled") for child in children)

    def _override(self) -> Override:
        return partial(_override_app, self.clock) if self.shares_clock else contextlib.nullcontext


def _override_app(clock: SharedClock, service: ModuleType) -> Any:
    return service.app.override(os.environ["JOURNAL_URL"], clock=clock)


def uncertain_arguments(j: Journal) -> list[dict[str, Any]]:
    """Return the stored arguments of each uncertain effect."""
    details = [Admin(j).effect(record.key) for record in j.effects(phase="uncertain")]
    return [detail.arguments for detail in details if detail and detail.arguments]
