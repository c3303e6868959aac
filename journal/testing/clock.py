"""A manually advanced clock."""

from __future__ import annotations

import math
from datetime import datetime, timedelta
from typing import Final

from journal import App
from journal._core.validation import to_deadline
from journal.admin import Admin
from journal.app.scope import reject_in_job
from journal.app.worker.dispatcher import Dispatcher

_NANOSECONDS: Final = 1_000_000_000
_START: Final = 1_767_225_600 * _NANOSECONDS
_SECONDS_MAX: Final = 2**63 // _NANOSECONDS
"""About 292 years, the range of a 64-bit count of nanoseconds."""
_JUMPS_MAX: Final = 1_000
"""The most times that `fast_forward` moves the clock without progress, in case a job sleeps in an endless loop."""


class ManualClock:
    """A clock for the `clock` option of `App` or `journal.open` that changes only when `advance` is called.

    Args:
        now: The initial time in nanoseconds since the Unix epoch. Defaults to 2026-01-01 00:00 UTC.

    Raises:
        TypeError: If `now` is not an integer.
    """

    def __init__(self, now: int = _START) -> None:
        if type(now) is not int:
            raise TypeError(f"now must be an integer number of nanoseconds, as from time.time_ns(); got {now!r}")
        self.now = now

    def __call__(self) -> int:
        """Return the current time in nanoseconds since the Unix epoch."""
        return self.now

    def advance(self, seconds: float | timedelta) -> None:
        """Move the clock forward, or backward if `seconds` is negative.

        Raises:
            ValueError: If `seconds` is neither a number nor a `timedelta`, or exceeds 292 years.
        """
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if not is_duration(seconds):
            raise ValueError(f"seconds must be a number that does not exceed 292 years; got {seconds!r}")
        self.now += round(seconds * _NANOSECONDS)


def fast_forward(app: App, clock: ManualClock, *, until: datetime | timedelta | float | None = None) -> None:
    """Run an app's jobs in a test without waiting, by moving its `ManualClock` past each wait.

    It calls `app.recover()` and moves the clock to the next due time, until no job is waiting for a time. This skips
    the sleeps, delays, rate limits, retries, grace periods and timeouts of all jobs.

    Args:
        app: The app, whose `clock` option must be `clock`.
        clock: The clock to move.
        until: A `datetime` with a time zone, or a duration from now, at which the clock ends. Schedules run only if you
            pass it.

    Raises:
        RuntimeError: `until` is not given, and 1,000 moves of the clock have not reduced the unfinished jobs.
    """
    sessions = app._sessions  # noqa: SLF001 - private to users
    reject_in_job(sessions, "fast_forward()")
    end = None if until is None else max(clock.now, to_deadline(until, "until", clock.now))
    jumps, unfinished = 0, math.inf
    while True:
        worker = Dispatcher(sessions, app._concurrency)  # noqa: SLF001 - private to users
        worker.recover()
        due = worker.next_due(with_ticks=end is not None)
        if end is not None:
            due = None if clock.now >= end else min(due or end, end)
        if due is None:
            return
        if end is None or due <= clock.now:
            if jumps % _JUMPS_MAX == 0:
                unfinished = _check_progress(app, unfinished)
            jumps += 1
        clock.now = max(clock.now, due)


def _check_progress(app: App, before: float) -> int:
    """Return the number of jobs that are pending or waiting. Raise `RuntimeError` unless it is less than `before`."""
    status = Admin(app.journal).status()
    if status.pending + status.waiting >= before:
        raise RuntimeError(
            f"jobs are still waiting after the clock was advanced {_JUMPS_MAX} times; "
            "pass the app's own clock, or pass until= if a job never finishes"
        )
    return status.pending + status.waiting


def is_duration(seconds: object) -> bool:
    """Return whether `seconds` is a number within the range of the clock."""
    return isinstance(seconds, int | float) and abs(seconds) <= _SECONDS_MAX
