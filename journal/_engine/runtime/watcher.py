"""Wakes the calls that wait for a commit: followers and consumers.

A commit of this handle wakes them at once. One thread polls for all of them, and finds the commits of other handles. It
compares the store with what each call has seen, so it also finds a commit between a call's read and its wait.

A poll may see commits that are not durable. It only chooses the calls to wake, and those read for themselves.

On PostgreSQL, a notice wakes a consumer as soon as another handle has appended an event. Notices can be lost or false,
so the polls go on. They only stay at their idle rate for as long as they find nothing that wasn't announced.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from typing import Any, Final

from journal._base import storage
from journal._base.format import tables
from journal._base.format.records import CursorRow, OperationRecord
from journal._base.primitives.requests import IDLE_POLL_SECONDS, Block, Steps, Watch
from journal._engine.log.reading import Scan
from journal._engine.log.waiting import ANY_EVENT, ANY_RECORD, stream_key
from journal._engine.logging.log_writer import EventLog
from journal._engine.runtime.subscription import Subscription
from journal._engine.runtime.threads import ThreadCall, ThreadPool, Wakeup

_PAUSE_SECONDS_MIN: Final = 0.005
"""The pause between polls while they find changes. On average, it delays an event about as much as a commit does."""
_BACKOFF: Final = 0.02
"""The pause as a share of the time since a poll last found a change. It reaches 0.1 seconds after five seconds."""
_REST_FACTOR: Final = 2
"""A pause is this many times as long as a slow poll, which leaves the connection and the GIL to other work."""
_CHECKED_WATCHES_MAX: Final = 1_024
"""More watches take turns to have their keys read, which bounds the size of a query."""
_TURN_SECONDS: Final = 0.25
"""How often one call that is behind the head is woken anyway, so that an idle consumer can pass other records."""


class Watcher:
    """The waiting calls of one handle. No caller takes a lock, because a signal handler may interrupt it."""

    def __init__(self, store: storage.Store, pool: ThreadPool, log: EventLog) -> None:
        self._store = store
        self._pool = pool
        self._watches: dict[Watch, None] = {}  # oldest first
        self._poller_lock = threading.Lock()
        self._wakeup = Wakeup()
        self._restored_at = store.restored_at
        self._found_at = self._turn_at = -math.inf
        self._subscription = Subscription(store, log)
        self._announced = 0  # the position in the latest notice
        self._unannounced_at = -math.inf  # when a poll last woke a consumer, unless a notice has arrived since

    def wait(self, watch: Watch) -> Steps[None]:
        """Sleep until a watch is woken, or until its deadline."""
        try:
            self._watches[watch] = None
            self.poll_soon()
            while not watch.is_due and (seconds := watch.deadline - time.monotonic()) > 0:
                if not self._poller_lock.locked():
                    self._pool.start(ThreadCall(self._run_poller))
                yield Block(watch, seconds if seconds < math.inf else None)
        finally:
            self._watches.pop(watch, None)

    def poll_soon(self) -> None:
        """Shorten the current pause between polls to the minimum."""
        self._wakeup.set()

    def close(self) -> None:
        """Let the waiting calls find that the store is closed, and stop listening for notices."""
        self.poll_soon()
        self._subscription.close()

    def committed(self, writes: list[storage.Pending]) -> None:
        """Wake the calls that wait for one of these writes."""
        if not self._watches:
            return
        keys: set[bytes] = set()
        for write in writes:
            if type(write.result) is storage.Receipt:
                _add_written_keys(keys, write.result.write)
        watches = [each for each in self._watches.copy() if each.cursor_key in keys or not keys.isdisjoint(each.keys)]
        self._wake(watches)

    def _on_notice(self, position: int) -> None:
        """Wake the consumers for which there may be a new event at or before a position."""
        self._announced = position
        self._unannounced_at = -math.inf
        behind = [watch for watch in self._watches.copy() if _is_consumer(watch) and watch.after < position]
        of_all_streams = [watch for watch in behind if ANY_EVENT in watch.keys]
        self._wake(of_all_streams)
        if len(of_all_streams) < len(behind):  # A notice doesn't name the stream. One poll checks all of theirs.
            self.poll_soon()

    def _wake(self, watches: list[Watch]) -> None:
        for watch in watches:
            watch.wake()
            # Avoid a lost wakeup by removing the watch last. If we removed it first and a signal handler
            # then raised, its call would still be asleep, and the poller would no longer know about it.
            self._watches.pop(watch, None)

    def _run_poller(self) -> None:
        # Avoid a lost wakeup. Another thread may add a watch after the inner loop has ended, find the lock
        # still held, and not start a poller. Look for watches again after releasing the lock.
        while self._watches and self._poller_lock.acquire(blocking=False):
            try:
                while watches := list(self._watches.copy()):
                    self._poll_and_pause(watches)
            finally:
                self._poller_lock.release()

    def _poll_and_pause(self, watches: list[Watch]) -> None:
        started = time.monotonic()
        try:
            self._poll(watches)
        except BaseException:  # noqa: BLE001 - all calls read for themselves, and raise the error
            self._wake(watches)
            time.sleep(IDLE_POLL_SECONDS)
        now = time.monotonic()
        shortest = min(max(_PAUSE_SECONDS_MIN, (now - started) * _REST_FACTOR), IDLE_POLL_SECONDS)
        if self._wakeup.wait(max(shortest, self._longest_pause(watches, now))):
            time.sleep(max(now + shortest - time.monotonic(), 0))

    def _longest_pause(self, watches: list[Watch], now: float) -> float:
        found_at = max(self._found_at, self._unannounced_at)
        limits: Iterator[float] = map(attrgetter("poll_seconds"), watches)
        return min((now - found_at) * _BACKOFF, *limits)

    def _poll(self, watches: list[Watch]) -> None:
        """Wake the watches that are due. This takes one round trip unless the head has moved."""
        due, behind = self._find_due(watches)
        is_closed = self._store.closed_reason is not None
        was_restored = self._store.restored_at != self._restored_at
        if is_closed or was_restored:  # Each call finds that out through its own read.
            self._restored_at = self._store.restored_at
            due = watches

        now = time.monotonic()
        self._note_found(due, now)
        if now >= self._turn_at:
            self._turn_at = now + _TURN_SECONDS
            due += behind[:1]
        self._wake(due)

    def _note_found(self, due: list[Watch], now: float) -> None:
        """Speed up the polls after they have found some changes, except for those that a notice has announced."""
        for watch in due:
            # A poll can find a commit of this handle before `committed` does. Faster polls wouldn't help with those.
            if not watch.must_drain and self._store.may_be_last_writer():
                continue
            if watch.must_drain or not _is_consumer(watch):  # Notices don't help with these.
                self._found_at = now
            elif watch.after >= self._announced:
                self._unannounced_at = now
                # Waiting until now usually saves a connection in a process that consumes only its own events.
                self._subscription.start(self._on_notice)

    def _find_due(self, watches: list[Watch]) -> tuple[list[Watch], list[Watch]]:
        """Return the watches that have something to read or drain. Also return those behind the head."""
        reader: storage.Reader = self._store
        if self._store.is_remote:  # A recent commit of this handle has told us as much as a poll would.
            reader = self._store.unconfirmed(self._longest_pause(watches, time.monotonic()) / 2)
        with_cursor = [watch for watch in watches if watch.cursor_key]
        drainer = next((watch for watch in watches if watch.drains_from), None)
        reads: list[Callable[[storage.Reader], Any]] = [
            lambda reader: reader.head(),
            lambda reader: with_cursor and reader.get(sorted({watch.cursor_key for watch in with_cursor})),
            lambda reader: drainer and reader.scan(drainer.drains_from, storage.prefix_end(tables.OUTBOX), 1),
        ]
        reader = storage.read_ahead(reader, *reads, partial(self._read_likely_events, watches))
        head, rows, entries = [read(reader) for read in reads]

        cursors = {row.key: storage.decode_row(row, CursorRow) for row in rows if row}
        due = [watch for watch in with_cursor if cursors.get(watch.cursor_key) != watch.cursor]
        behind = [watch for watch in watches if watch.after != head]
        due += _find_changed(reader, behind, head)
        if drainer and entries:
            drainer.must_drain = True
            due.append(drainer)
        return due, behind

    def _read_likely_events(self, watches: list[Watch], reader: storage.Reader) -> None:
        """Start the scan of `_find_changed`, for `read_ahead`, if this handle already knows that the log has grown."""
        start = _first_unchecked(watches)
        if start is not None and start < self._store.known_head():
            Scan(reader, None, start).first()


def _is_consumer(watch: Watch) -> bool:
    """Return whether a watch belongs to a consumer or a projection. Only they watch both a cursor and events."""
    return bool(watch.cursor_key and watch.keys)


def _first_unchecked(watches: list[Watch]) -> int | None:
    """Return the position after which an event of any stream would wake one of some watches, or `None`."""
    return min((max(watch.after, watch.checked) for watch in watches if ANY_EVENT in watch.keys), default=None)


def _find_changed(reader: storage.Reader, watches: list[Watch], head: int) -> list[Watch]:
    """Return the watches with a key that was written after their position. Check each once for each head."""
    unchecked = [watch for watch in watches if watch.checked != head]
    batch = sorted(unchecked, key=attrgetter("checked"))[:_CHECKED_WATCHES_MAX]
    keys = {key for watch in batch for key in watch.keys} - {ANY_RECORD, ANY_EVENT}
    rows = reader.get(sorted(keys)) if keys else []
    written = {row.key: row.position for row in rows if row}
    written[ANY_RECORD] = head
    start = _first_unchecked(batch)
    if start is not None:
        scan = Scan(reader, None, start)
        written[ANY_EVENT] = head if scan.first(pages_max=2) or not scan.is_done else 0
    for watch in batch:
        watch.checked = head
    return [watch for watch in batch if any(written.get(key, 0) > watch.after for key in watch.keys)]


def _add_written_keys(keys: set[bytes], write: storage.Write) -> None:
    for key, _ in write.rows:
        keys.add(key)
    for record in write.records:
        keys.add(ANY_RECORD)
        if type(record) is OperationRecord:
            keys.update((stream_key(record.stream), ANY_EVENT))
