"""Operations that reach the log after a restore was confirmed, although their jobs may have run before it."""

from __future__ import annotations

from typing import Final

from journal._core.requests import Context, Read, Steps
from journal._store import TIME_MAX, read_restored

BEFORE_RESTORE: Final = -1
"""The `root` of such a job and of its descendants. It is before every position, so they look up their effects."""


def lost_until(ctx: Context) -> Steps[int]:
    """Return the time up to which a tick or an outbox entry may have had a job that a restore has lost, or -1."""
    if ctx.store.is_remote and not ctx.store.is_restored:
        return -1
    mark = yield Read(read_restored)
    if mark is None:
        return -1
    return int(mark.confirmed_at or TIME_MAX)
