"""Decides which operations and jobs may have made attempts that a restore has lost."""

from __future__ import annotations

from typing import Final

from journal._core.requests import Context, Read, Steps
from journal._format.records import RestoredRow
from journal._store import TIME_MAX, read_restored

BEFORE_RESTORE: Final = -1
"""The `root` of a job that may have run before a restore, although its operation reached the log after the confirmation.

Its descendants inherit it. It is before every position, so they all look up their effects.
"""


def last_restore(ctx: Context) -> Steps[RestoredRow | None]:
    """Return the journal's last restore. A remote store is asked only if it is known to have had one."""
    if ctx.store.is_remote and not ctx.store.is_restored:
        return None
    mark: RestoredRow | None = yield Read(read_restored)
    return mark


def may_have_lost(mark: RestoredRow, position: int) -> bool:
    """Return whether a restore may have lost an attempt for the operation, or the job's `root`, at `position`."""
    return not mark.confirmed_at or position <= mark.confirmed_head


def lost_until(ctx: Context) -> Steps[int]:
    """Return the time up to which a tick or an outbox entry may have had a job that a restore has lost, or -1."""
    mark = yield from last_restore(ctx)
    if mark is None:
        return -1
    return mark.confirmed_at or TIME_MAX
