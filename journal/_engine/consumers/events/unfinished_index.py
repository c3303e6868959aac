"""Keeps the unfinished effects in memory, by event, because no stored index leads from an event to its effects.

Permanent failures pile up for years, so scanning them is slow. A handle shares its last scan between all its calls and
consumers, and updates it from the log, which has every change that any process has made since.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import decode_key
from journal._base.format import records
from journal._base.primitives.requests import Context
from journal._engine.consumers.events.crashes import is_suspect
from journal._engine.effects import ledger
from journal.values import Committed

_LISTED: Final = (records.INTENT, records.RELEASED, records.FAILED, records.UNCERTAIN)


class UnfinishedIndex:
    """The last records of some unfinished effects. Other threads may read it while one thread calls `add`.

    An effect belongs to the event whose position it has, and to the one whose `(stream, epoch, op_id)` starts its key.

    Attributes:
        is_intact: Whether none of the rows was corrupt.
    """

    def __init__(self, rows: Iterable[storage.Row]) -> None:
        self.is_intact = True
        self._records: dict[bytes, records.StoredEffectEvent] = {}
        self._suspects: dict[bytes, records.StoredEffectEvent] = {}
        self._keys: dict[object, list[bytes]] = {}
        self.add(rows)

    def add(self, rows: Iterable[storage.Row]) -> None:
        """Let each effect's last record among some rows replace its previous one."""
        latest = {}
        for row in rows:
            if row.problem is not None:
                self.is_intact = False
            elif isinstance(row.record, records.StoredEffectEvent) and row.record.phase is not records.LATE:
                latest[row.record.key] = row.record
        for entry in latest.values():
            self._replace(entry)

    def _replace(self, entry: records.StoredEffectEvent) -> None:
        key, is_listed = entry.key, entry.phase in _LISTED
        before = _events_of(self._records[key]) if key in self._records else set()
        after = _events_of(entry) if is_listed else set()
        # List the key before storing the record, and never remove it from a list that should keep it. Otherwise a walk
        # in another thread, or the next one after a KeyboardInterrupt here, could miss an orphan and repeat it under
        # a new key. A key too many only costs a read.
        for event in after - before:
            self._keys.setdefault(event, []).append(key)
        if is_listed:
            self._records[key] = replace(entry, proof=None, error=None)  # These can be large.
        else:
            self._records.pop(key, None)
        if is_suspect(entry):
            self._suspects[key] = entry
        else:
            self._suspects.pop(key, None)
        for event in before - after:
            self._keys[event].remove(key)
            if not self._keys[event]:
                del self._keys[event]

    def keys_of(
        self, event: Committed, is_wanted: Callable[[records.StoredEffectEvent], bool] | None = None
    ) -> list[bytes]:
        """Return the encoded keys of an event's effects, or of those whose record `is_wanted`. They may repeat."""
        keys = self._keys.get(event.position, []) + self._keys.get((event.stream, event.epoch, event.op_id), [])
        if not keys or is_wanted is None:
            return keys
        return [entry.key for entry in map(self._records.get, keys) if entry is not None and is_wanted(entry)]

    def keys_at(self, position: int) -> list[bytes]:
        """Return the encoded keys of the effects that have an event's position."""
        return list(self._keys.get(position, ()))

    def last_suspect(self, consumer: str) -> int:
        """Return the position of a consumer's last event that may end the process, or 0."""
        suspects = self._suspects.copy().values()
        return max((entry.event_position for entry in suspects if entry.consumer == consumer), default=0)


class SharedIndex(UnfinishedIndex):
    """All the unfinished effects of a journal."""

    _expires_at = 0

    def __init__(self, ctx: Context) -> None:
        self._store = store = ctx.store
        self._lock = ctx.new_lock()
        # Read these two before the scan. Another process may change an effect that the scan has already passed, or a
        # failover may lose its outcome. In the other order, we would take that change for known and miss an orphan.
        self._restored_at = store.restored_at
        self._read_through = store.head()
        super().__init__(ledger.scan_phases(store, records.INTENT, records.FAILED, records.UNCERTAIN))
        self._expires_at = self._read_through + 2 * (len(self._records) + storage.PAGE_RECORDS)

    def can_reach(self, head: int) -> bool:
        """Return whether `catch_up` is correct, and costs less than another scan."""
        # A failover since the scan may have lost an outcome, which makes its effect unfinished again. We would lack
        # that orphan, and could repeat it under a new key.
        return self._store.restored_at == self._restored_at and head <= self._expires_at

    def catch_up(self, head: int) -> None:
        """Apply the log up to a position, unless the index is already past it."""
        for page in _pages_between(self._store, self._read_through, head):
            # Another thread may have applied some of these records and later ones while we were reading. Applying them
            # again would bring back an old state, in which an orphan could look harmless.
            with self._lock:
                self.add(row for row in page if row.position > self._read_through)
                self._read_through = max(self._read_through, page[-1].position)


def kept_index(ctx: Context, head: int) -> SharedIndex | None:
    """Return the handle's index if it can catch up with a position. Otherwise, free its memory."""
    index: SharedIndex | None = ctx.unfinished_index
    if index is not None and not index.can_reach(head):
        index = ctx.unfinished_index = None
    return index


def scan_index(ctx: Context) -> SharedIndex:
    """Scan all unfinished effects, and keep the result as the handle's index."""
    index = ctx.unfinished_index = SharedIndex(ctx)
    return index


def current_index(ctx: Context, head: int) -> SharedIndex:
    """Return all unfinished effects as they were at a position of the log, or later."""
    index = kept_index(ctx, head) or scan_index(ctx)
    index.catch_up(head)
    return index


def _events_of(entry: records.StoredEffectEvent) -> set[object]:
    """Return the position and the identity under which an effect is listed, as far as it has them."""
    key = decode_key(entry.key)
    events: set[object] = {entry.event_position} if entry.event_position else set()
    if isinstance(key, tuple) and len(key) >= 3:
        events.add(key[:3])
    return events


def _pages_between(reader: storage.Reader, after: int, through: int) -> Iterator[list[storage.Row]]:
    while after < through and (page := reader.read_log(after, min(through - after, storage.PAGE_RECORDS))):
        yield page
        after = page[-1].position
