"""Finds the effects that earlier walks have left unfinished, and decides which of them stop this walk.

An unfinished effect is *orphaned* if `intents` no longer returns it, for example because a deployment changed its key.
Going on could then repeat it under the new key. Each kind of walk has a class:

    UnfinishedEffects  `recover` with a position stops at an orphan that may have happened
    ConsumerEffects    `consumer` and `recover` with a name also stop at one that the same consumer has left behind
    RetriedEffects     the same for events that are read one by one: parked and deferred ones
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from operator import methodcaller
from typing import Final

from journal import errors
from journal._base import storage
from journal._base.codec.keys import decode_key, encode_key
from journal._base.format import records, tables
from journal._base.primitives import requests
from journal._engine.consumers.events.crashes import is_suspect
from journal._engine.consumers.events.effect_calls import ConsumerWork
from journal._engine.consumers.progress.ownership import live_owner
from journal._engine.effects import ledger, protocol
from journal._engine.log.cursors import read_row
from journal.values import Committed
from recovery.source import OnOrphaned

_UNFINISHED: Final = (records.INTENT, records.RELEASED, records.FAILED)
_UNFINISHED_TABLES: Final = (ledger.phase_prefix(records.INTENT), ledger.phase_prefix(records.FAILED))
_FEW_EFFECTS: Final = 8
"""Up to this many unfinished effects are cheaper to read than to search."""
_READ_FEW: Final = [
    methodcaller("scan", table, storage.prefix_end(table), _FEW_EFFECTS) for table in _UNFINISHED_TABLES
]
_RECENT_RECORDS: Final = 64
"""With more unfinished effects, a walk that starts this near the head searches the log for its own."""
_FAILURES_PER_EVENT: Final = 16
"""That search takes two scans for each event. On PostgreSQL, they cost as much as reading this many failures."""


class UnfinishedEffects:
    """The unfinished effects that one call of `recover` meets."""

    last_suspect = 0

    def __init__(self, ctx: requests.Context, on_orphaned: OnOrphaned, consumer: str = "") -> None:
        self._ctx = ctx
        self._on_orphaned = on_orphaned
        self._consumer = consumer

    def first_reads(self) -> Sequence[Callable[[storage.Reader], object]]:
        """Return the reads with which `read` starts, for `read_ahead`."""
        return () if self._on_orphaned == "ignore" else _READ_FEW

    def read(self, stream: str | None, first: int, head: int, reader: storage.Reader) -> dict[object, list[bytes]]:
        """Return the encoded keys of the effects that may be orphaned, by event.

        An event appears under its position, under `(stream, epoch, op_id)`, or under both. Those before position
        `first`, and those outside `stream`, may be left out.
        """
        return _keys_by_event(self._possible_orphans(_read_last_records(stream, first, head, reader)))

    def find_orphan(self, work: ConsumerWork) -> requests.Steps[errors.Key | None]:
        """Return the key of the event's first orphan, or `None`."""
        returned = {effect.encoded_key for effect in work.effects}
        for key in sorted(set(work.unfinished) - returned):
            with contextlib.suppress(errors.EffectPrunedError, errors.CorruptRecordError):
                # Another process or an operator may have finished the effect since we listed it. Read it again, or we
                # would stop at an orphan that no longer exists.
                state = yield from requests.Read(partial(ledger.read_state, encoded_key=key))
                if state is not None and (yield from self._stops_walk(key, state)):
                    return decode_key(key)
        return None

    def _possible_orphans(self, rows: Iterator[storage.Row]) -> list[records.StoredEffectEvent]:
        """Return the last record of each effect for which `_stops_walk` may be true."""
        if self._on_orphaned == "ignore":
            return []
        return [row.record for row in rows if row.problem is None and self._is_open(row.record)]

    def _stops_walk(self, key: bytes, state: ledger.State) -> requests.Steps[bool]:
        """Return whether the walk must stop at an effect that `intents` has not returned."""
        if not self._is_open(state.record):
            return False
        if (yield from requests.Read(partial(self._is_foreign, key))):  # That consumer will finish it.
            return False
        owner = yield from protocol.running_owner(self._ctx, state)
        return owner is None  # A process that is still running it will record the outcome.

    def _is_open(self, entry: records.StoredEffectEvent) -> bool:
        """Return whether an effect is unfinished and may have happened, unless `on_orphaned` ignores those."""
        if self._on_orphaned == "ignore":
            return False
        return entry.phase in _UNFINISHED and ledger.may_have_happened(entry)

    def _is_foreign(self, encoded_key: bytes, reader: storage.Reader) -> bool:
        """Return whether an effect was last attempted by another consumer, whose cursor still exists."""
        with contextlib.suppress(errors.CorruptRecordError):
            state = ledger.read_effect(reader, encoded_key)
            if state is not None and state.record.consumer not in ("", self._consumer):
                return read_row(reader, state.record.consumer) is not None
        return False


class ConsumerEffects(UnfinishedEffects):
    """Adds the effects that a consumer has left behind, which would be lost if its cursor moved past them.

    `read` also sets `last_suspect` to the position of the last event that may end the process.
    """

    def first_reads(self) -> Sequence[Callable[[storage.Reader], object]]:
        return _READ_FEW

    def _possible_orphans(self, rows: Iterator[storage.Row]) -> list[records.StoredEffectEvent]:
        entries = [row.record for row in rows if row.problem is None]
        suspects = [each.event_position for each in entries if is_suspect(each) and each.consumer == self._consumer]
        self.last_suspect = max(suspects, default=0)
        return [entry for entry in entries if self._is_open(entry) or self._is_left_behind(entry)]

    def _stops_walk(self, key: bytes, state: ledger.State) -> requests.Steps[bool]:
        if not self._is_left_behind(state.record):
            return (yield from super()._stops_walk(key, state))
        if self._on_orphaned == "stop":
            return True
        if ledger.is_permanent(state.record):  # Ignoring a declined charge would ship the order.
            return True
        owner = yield from requests.Read(partial(live_owner, owner=state.record.owner), is_long=True)
        # During a rolling deployment, the process that attempted the effect may be alive and about to retry it with
        # code that we lack. If we moved the cursor past the event first, the effect would be lost.
        return bool(owner)

    def _is_left_behind(self, entry: records.StoredEffectEvent) -> bool:
        """Return whether an effect of this consumer has failed, or another process left it unfinished."""
        if entry.consumer != self._consumer or entry.phase not in _UNFINISHED:
            return False
        if entry.owner != self._ctx.store.owner or ledger.is_permanent(entry):
            return True
        return entry.phase is records.FAILED and self._on_orphaned == "stop"


class RetriedEffects(ConsumerEffects):
    """Caches the unfinished effects between events, so that each retry doesn't have to scan them all again."""

    _keys: dict[object, list[bytes]] | None = None
    _restored_at = 0
    _read_through = 0
    _expires_at = 0

    def first_reads(self) -> Sequence[Callable[[storage.Reader], object]]:
        return ()

    def read(self, stream: str | None, first: int, head: int, reader: storage.Reader) -> dict[object, list[bytes]]:
        restored_at = self._ctx.store.restored_at
        # A failover since our last scan may have lost an outcome, which makes its effect unfinished again. The cache
        # would lack that orphan, and we could repeat it under a new key.
        has_failed_over = restored_at != self._restored_at
        if self._keys is None or has_failed_over or head > self._expires_at:
            # An uncertain effect is never an orphan, but `waits` has to know of it.
            rows = ledger.scan_phases(reader, records.INTENT, records.FAILED, records.UNCERTAIN)
            self._keys = _keys_by_event(_unfinished(rows))
            self._restored_at = restored_at
            # Only another scan removes the keys of finished effects. By then, it costs less than reading the log.
            self._expires_at = head + 2 * (len(self._keys) + storage.PAGE_RECORDS)
        else:
            for event, keys in _keys_by_event(_unfinished(_records_between(reader, self._read_through, head))).items():
                self._keys[event] = list({*self._keys.get(event, ()), *keys})
        self._read_through = head
        return self._keys


def keys_of(event: Committed, keys: dict[object, list[bytes]]) -> list[bytes]:
    """Return an event's part of the result of `UnfinishedEffects.read`."""
    return keys.get(event.position, []) + keys.get((event.stream, event.epoch, event.op_id), [])


def _unfinished(rows: Iterable[storage.Row]) -> Iterator[records.StoredEffectEvent]:
    """Yield the unfinished records. An effect may have finished since, so `find_orphan` reads its state again."""
    for row in rows:
        if isinstance(row.record, records.StoredEffectEvent) and row.record.phase in (*_UNFINISHED, records.UNCERTAIN):
            yield row.record


def _keys_by_event(entries: Iterable[records.StoredEffectEvent]) -> dict[object, list[bytes]]:
    keys: dict[object, list[bytes]] = defaultdict(list)
    for entry in entries:
        identity = decode_key(entry.key)[:3]
        keys[entry.event_position].append(entry.key)
        keys[identity].append(entry.key)
    return keys


def _records_between(reader: storage.Reader, after: int, through: int) -> Iterable[storage.Row]:
    while after < through and (page := reader.read_log(after, min(through - after, storage.PAGE_RECORDS))):
        yield from page
        after = page[-1].position


def _read_last_records(stream: str | None, first: int, head: int, reader: storage.Reader) -> Iterator[storage.Row]:
    """Yield the last records of some effects, including the unfinished ones of a stream's events from `first` on."""
    reader = storage.read_ahead(reader, *_READ_FEW)
    pages = [read(reader) for read in _READ_FEW]
    has_read_all = all(not page or isinstance(page, storage.LastPage) for page in pages)
    if has_read_all:
        yield from chain(*pages)
    elif (found := _search_log(stream, first, head, reader)) is not None:
        yield from found
    else:
        yield from ledger.scan_phases(reader, records.INTENT, records.FAILED)


def _has_failures(count: int, reader: storage.Reader) -> bool:
    """Return whether at least `count` effects are known to have failed, without reading their records."""
    table = ledger.phase_prefix(records.FAILED)
    with contextlib.suppress(errors.CorruptRecordError):
        return len(reader.locate([(table, storage.prefix_end(table))], count)[0]) == count
    return False


def _search_log(stream: str | None, first: int, head: int, reader: storage.Reader) -> Iterable[storage.Row] | None:
    """Find the records for `_read_last_records` in the rest of the log. Return `None` if that costs too much."""
    distance = head - first
    if distance >= _RECENT_RECORDS and not _has_failures(distance, reader):
        return None
    recent = reader.read_log(first - 1, max(distance + 1, _RECENT_RECORDS))
    logged = [row.record for row in recent if isinstance(row.record, records.OperationRecord)]
    operations = [each for each in logged if stream in (None, each.stream)]
    is_complete = recent and recent[-1].position >= head  # Large records can end the page early.
    is_cheaper = len(operations) <= _RECENT_RECORDS or _has_failures(len(operations) * _FAILURES_PER_EVENT, reader)
    if not is_complete or not is_cheaper:
        return None
    # An effect that has an event's position follows it in the log. One that has its ID in the key may precede it.
    effect_rows = [row for row in recent if isinstance(row.record, records.StoredEffectEvent)]
    latest = {row.record.key: row for row in effect_rows if row.record.phase is not records.LATE}
    scans = [partial(named_after, each, table) for each in operations for table in _UNFINISHED_TABLES]
    return chain(latest.values(), *storage.read_together(reader, *scans))


def named_after(operation: records.OperationRecord, table: bytes, reader: storage.Reader) -> list[storage.Row]:
    """Read the effects in a table whose keys start with an event's identity, as far as a row's key holds that."""
    prefix = encode_key((operation.stream, operation.epoch, operation.op_id[: tables.NAME_BYTES_MAX]))
    return list(storage.scan_all(reader, table + prefix[: tables.NAME_BYTES_MAX]))
