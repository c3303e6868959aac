"""The job state machine, as a table."""

from __future__ import annotations

from typing import Final

from journal._records import UNFINISHED
from recovery.retry import Retry

TRANSITIONS: Final = {
    # A worker has seen the job but cannot run it yet.
    "queue": {"pending": "pending", "parked": "pending"},
    "claim": {"pending": "running", "waiting": "running"},
    "complete": {"running": "completed"},
    "wait": {"running": "waiting"},
    "park": {"pending": "parked", "running": "parked"},
    # The execution ended without a result: its worker stopped or died, or the job was cancelled.
    "release": {"running": "pending", "cancelled": "cancelled"},
    # The reason why the job could not run no longer applies.
    "wake": {"pending": "pending", "waiting": "pending", "parked": "pending"},
    "retry": {"parked": "pending"},
    "cancel": dict.fromkeys(UNFINISHED, "cancelled"),
}
"""For each event, the statuses in which it applies and the status that follows."""

DEATHS_BEFORE_ISOLATION: Final = 2
"""A job runs alone after its process has died this many times in a row.

A single death is usually caused by a deployment or by another job.
"""


def runs_alone(deaths: int) -> bool:
    """Return whether a job needs a worker to itself, after its process died `deaths` times in a row."""
    return deaths >= DEATHS_BEFORE_ISOLATION


def after_death(deaths: int, failures: int, retry: Retry) -> tuple[str, int]:
    """Return `(event, new failure count)` for a job whose process died. The event is "release" or "park".

    `deaths` and `failures` exclude this death, which counts as a failure only if the job was running alone.
    """
    if not runs_alone(deaths):
        return "release", failures
    return "release" if retry.allows(failures + 1) else "park", failures + 1
