"""`App(retention=..., forget_after=...)`: finds what has expired, and deletes it a batch at a time.

A *pass* is a series of scans. `expiry` decides what each batch of jobs or calls may lose, and `deletion` builds the
write. A *full* pass also reads what earlier passes had to keep. Any number of workers may run passes at once, and a
pass may stop after any commit.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Container
from functools import partial
from typing import Any, Final

import msgspec

from journal import _store as store
from journal._core.removal.deletion import (
    BATCH_ROWS_MAX,
    SWEPT_KEY,
    WEIGHT_MAX,
    Deletion,
    SplitError,
    read_old_records,
)
from journal._core.requests import Context, Read, Steps, unconfirmed
from journal._format import job_index as keys, records
from journal._store import TIME_MAX, Decision, Reader, Receipt, Row, pack_u64
from journal.app._engine.retention.expiry import Expiry, Scope
from journal.errors import JournalFullError

_DESCENDANTS_MAX: Final = 128
"""A job with more descendants is deleted after them, so that a pass never has to go through a large tree."""
_PAUSE_SECONDS_PER_KEPT_ROW: Final = 0.02
"""The pause between full passes, for each row that one has read in vain. Reading a row takes 1% of this."""
_TOMBSTONE_RECORD_ROWS: Final = 8
"""A `TombstoneRecord` takes as long to delete as this many jobs."""


class Periods(msgspec.Struct, frozen=True):
    """The options `retention` and `forget_after`, in nanoseconds."""

    retention: int
    forget_after: int | None = None


class _RetentionScan(msgspec.Struct):
    """One part of a pass.

    Attributes:
        read: Takes a reader, `start` and the size of a batch, and returns the next rows.
        expire: Adds the changes for those rows to a `Deletion`. It may return the next `start`.
    """

    start: bytes
    read: Callable[[Reader, bytes, int], list[Row[Any]]]
    expire: Callable[[Deletion, list[Row[Any]]], bytes | None]


class Retention:
    """One worker's passes. `Scope` documents the arguments."""

    def __init__(self, ctx: Context, periods: Periods, handlers: Container[str], callees: Container[str]) -> None:
        self._ctx = ctx
        self._periods = periods
        self._new_scope = partial(Scope, ctx, handlers, callees, descendants_max=_DESCENDANTS_MAX)
        self._scans: deque[_RetentionScan] = deque()
        self._size = BATCH_ROWS_MAX
        self._cutoff = -1
        self._full_pass_at = -math.inf
        self._kept_rows = 0

    def run_pass(self) -> Steps[None]:
        """Run a full pass."""
        self._begin(is_full=True)
        while self._scans:
            yield from unconfirmed(self._run_batch())

    def advance(self) -> Steps[bool]:
        """Run the next batch of a pass, and return whether the pass has more."""
        if not self._scans:
            pause = self._kept_rows * _PAUSE_SECONDS_PER_KEPT_ROW
            self._begin(is_full=self._ctx.monotonic() >= self._full_pass_at + pause)
        yield from unconfirmed(self._run_batch())
        return bool(self._scans)

    def _begin(self, *, is_full: bool) -> None:
        now, forget_after = self._ctx.now(), self._periods.forget_after
        scope = self._new_scope(now - self._periods.retention, -1 if forget_after is None else now - forget_after)
        if is_full:
            self._cutoff, self._full_pass_at, self._kept_rows = -1, self._ctx.monotonic(), 0
        after, self._cutoff = self._cutoff, scope.cutoff

        def scan(start: bytes, end: bytes, expire: Callable[[Expiry, list[Row[Any]]], bytes | None]) -> _RetentionScan:
            return _RetentionScan(
                start,
                lambda reader, first, size: reader.scan(first, end, size),
                lambda deletion, rows: expire(Expiry(scope, deletion), rows),
            )

        self._scans = deque(
            [
                scan(*_time_range(keys.FINISH_TIMES, after, scope.cutoff), Expiry.expire_jobs),
                scan(*_time_range(keys.DIRECT_CALLS, after, scope.cutoff), Expiry.expire_direct_calls),
                _RetentionScan(b"", partial(read_old_records, scope.cutoff, now), _delete_superseded),
            ]
        )
        if is_full:
            self._scans.append(scan(keys.MARKERS, store.prefix_end(keys.MARKERS), Expiry.expire_operations))
        if forget_after is not None:
            start, end = _time_range(keys.TOMBSTONES, -1, scope.forget_cutoff)
            self._scans.append(
                _RetentionScan(start, partial(_read_tombstones, end), partial(_forget, scope.forget_cutoff))
            )

    def _run_batch(self) -> Steps[None]:
        scan = self._scans[0]
        rows = yield from Read(lambda reader: scan.read(reader, scan.start, self._size), is_long=True)
        if not rows:
            self._scans.popleft()
            return
        try:
            start = yield from self._delete(scan, list(store.checked(rows)))
        except (SplitError, JournalFullError) as error:
            if self._size > 1:
                self._size //= 2
                return
            if isinstance(error, JournalFullError):
                scan.start = rows[-1].key + b"\x00"  # A smaller job may still fit.
                raise
            start = None
        scan.start = start or rows[-1].key + b"\x00"

    def _delete(self, scan: _RetentionScan, rows: list[Row[Any]]) -> Steps[bytes | None]:
        """Delete what some rows allow, and return the next `start` unless that follows them.

        If a row has changed since it was read, usually because of another worker, they are left to the next full pass.
        """
        at = self._ctx.now()

        def plan(reader: Reader) -> tuple[bytes | None, Decision | None, int]:
            deletion = Deletion(reader, at, is_smallest=self._size == 1)
            start = scan.expire(deletion, rows)
            return start, deletion.finish(), deletion.weight

        start, decision, weight = yield from Read(plan, is_long=True)
        if decision is None:
            self._kept_rows += len(rows)
        else:
            result = yield from decision
            if not (isinstance(result, Receipt) and result.write.answer):
                start = None
        if 2 * weight <= WEIGHT_MAX:
            self._size = min(2 * self._size, BATCH_ROWS_MAX)
        return start


def _time_range(table: bytes, after: int, through: int) -> store.KeyRange:
    """Return the keys for a range of times, in a table whose most recent row is first."""

    def first_key(time: int) -> bytes:
        return store.prefix_end(table) if time < 0 else table + pack_u64(TIME_MAX - time)

    return first_key(through), first_key(after)


def _read_tombstones(end: bytes, reader: Reader, start: bytes, size: int) -> list[Row[records.TombstoneRecord]]:
    return reader.scan(start, end, math.ceil(size / _TOMBSTONE_RECORD_ROWS))


def _forget(cutoff: int, deletion: Deletion, rows: list[Row[records.TombstoneRecord]]) -> None:
    """Delete the tombstones of whatever finished by `cutoff`. The others of their records get a new one."""
    deletion.delete(*rows)
    for row in rows:
        deletion.tombstones += [each for each in row.record.tombstones if each.finished_at > cutoff]


def _delete_superseded(deletion: Deletion, rows: list[Row[Any]]) -> None:
    """Delete the records of limits, schedules and pauses that some rows supersede, or that say that nothing applies."""
    for row in rows:
        if isinstance(row.record, records.LimitRecord | records.ScheduleRecord | records.PauseRecord):
            if row.record.previous:
                deletion.prune(row.record.previous)
            if not store.index_keys(row.record):
                deletion.prune(row.position)
    deletion.put(SWEPT_KEY, rows[-1].key)
