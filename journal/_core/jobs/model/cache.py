"""The histories of jobs that a worker has suspended for a short sleep, which save the reads of the next replay.

An entry is only a hint. It is used only by the claim that directly follows the suspension, and that claim guards each of
its rows. If one has changed, the claim conflicts, and the next one reads the history.
"""

from __future__ import annotations

from itertools import takewhile
from typing import Any, Final

import msgspec

from journal._format.records import CallKind, CallRecord, JobRecord
from journal._store import Row, encode, index_keys

_JOBS_MAX: Final = 2_000
_BYTES_MAX: Final = 8_192
"""The encoded size of one entry. It bounds the guards of a claim and, with `_JOBS_MAX`, the memory of a worker."""
_LIFETIME_SECONDS: Final = 10
"""Bounds how long an entry stays in memory after any process has cancelled and erased its job."""


class CachedHistory(msgspec.Struct, frozen=True):
    """A job's history as of its `suspension`. `restored_at` is as in `Write`, and the other fields as in `History`."""

    suspension: Row[JobRecord]
    restored_at: int
    calls: dict[tuple[CallKind, bytes], Row[CallRecord]]
    results: dict[tuple[CallKind, bytes], Row[Any]]
    payload: bytes

    def guards(self) -> dict[bytes, int]:
        """Return the guards for the claim."""
        return {index_keys(row.record)[0]: row.position for row in (*self.calls.values(), *self.results.values())}


class HistoryCache:
    """The entries of one worker. Only its dispatcher's thread may use them. Each `now` is in monotonic seconds."""

    def __init__(self) -> None:
        self._entries: dict[int, tuple[float, CachedHistory]] = {}  # by the position of the suspension, oldest first

    def add(self, history: CachedHistory, now: float) -> None:
        """Keep a history if there is room, and its job is due before the entry expires."""
        job = history.suspension.record
        is_due_soon = (job.due_at or 0) - job.at < _LIFETIME_SECONDS * 10**9
        if is_due_soon and len(self._entries) < _JOBS_MAX and len(encode(history)) <= _BYTES_MAX:
            self._entries[history.suspension.position] = now + _LIFETIME_SECONDS, history

    def take(self, job: Row[JobRecord]) -> CachedHistory | None:
        """Remove and return the history of a job, if it has not changed since this worker suspended it."""
        _, history = self._entries.pop(job.position, (0, None))
        # After a failover, another record may have that position.
        return history if history and history.suspension.record == job.record else None

    def expire(self, now: float) -> None:
        """Drop the entries that are too old."""
        for position in list(takewhile(lambda each: self._entries[each][0] <= now, self._entries)):
            del self._entries[position]
