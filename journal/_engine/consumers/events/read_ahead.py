"""Reads the effects of the next events together, so that a settled event needs no round trip of its own.

`intents` must not be called before an event's turn, so we don't know those keys yet. But most keys start with their
event's identity, as those from `Committed.effect_key` do, or with their stream and a word, as in
`(stream, "step", name)`. Only successes are kept. The caller reads the row of any other effect as usual.
"""

from __future__ import annotations

import contextlib
from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter, methodcaller
from typing import Final

import msgspec

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.format import tables
from journal._base.format.records import ACCEPTED, StoredEffectEvent
from journal._base.primitives.requests import Context
from journal._engine.effects.calls import EffectCall
from journal._engine.log.pacing import FRESH_SECONDS, grown
from journal.errors import CorruptRecordError
from journal.values import Committed

_EVENTS_MIN: Final = 8
"""Reading ahead takes another round trip, which fewer events would not repay."""
_EFFECTS_PER_PREFIX: Final = 16
"""Bounds what is read in vain for a long stream."""
_WORDS_MAX: Final = 4
"""How many words after a stream's name are remembered. That part of a key may be an ID, which never comes again."""


class _Page(msgspec.Struct, frozen=True):
    """Some accepted effects by their row's key, and what the handle knew when it read them."""

    rows: dict[bytes, storage.StoredRow] = {}
    head: int = 0
    restored_at: int = 0
    expires_at: float = 0


class ReadAhead:
    """What one walk on a remote store has read ahead. Several workers may use it, so each change is one assignment.

    Attributes:
        events: The page of events that the walk is going through.
    """

    def __init__(self, ctx: Context) -> None:
        self.events: Sequence[Committed] = ()
        self._ctx = ctx
        self._page = _Page()
        self._streak = 0  # the lookups that have found all of their effects, since the last read ahead
        self._events_min = _EVENTS_MIN  # It doubles with each read ahead, until one has been useful.
        self._has_event_keys = False
        self._words: tuple[object, ...] = ()

    def find(self, keys: list[bytes]) -> list[storage.StoredRow | None] | None:
        """Return the rows if all of them were read ahead, and are still fresh."""
        page, store = self._page, self._ctx.store
        rows = list(map(page.rows.get, keys))
        # If this handle has seen a later commit, it may be a `clear_effect` or a restore that our caller knows about.
        is_latest = store.known_head() <= page.head and store.restored_at == page.restored_at
        if None in rows or not is_latest or self._ctx.monotonic() >= page.expires_at:
            return None
        self._streak += 1
        self._events_min = _EVENTS_MIN
        return rows

    def read(self, calls: list[EffectCall], reader: storage.Reader) -> list[storage.StoredRow | None]:
        """Read the rows of one event's effects. After a few settled events, also read those of the next ones."""
        keys = [call.row_key for call in calls]
        if all(map(self._learn_prefix, calls)) and grown(self._streak) >= self._events_min:
            count = min(grown(self._streak), storage.PAGE_RECORDS)
            self._streak = 0
            self._events_min *= 2
            with contextlib.suppress(CorruptRecordError):  # It may be another event's, which reports it in its turn.
                return self._read_with_next(keys, calls[0].origin.position, count, reader)
        rows = reader.get(keys)
        self._streak = 0 if None in rows else self._streak + 1
        return rows

    def _learn_prefix(self, call: EffectCall) -> bool:
        """Remember how a key starts. Return `False` if that says nothing about the keys of other events."""
        key, event = call.key, call.origin.event
        if event is None or not isinstance(key, tuple) or len(key) < 2 or key[0] != event.stream:
            return False
        if key[1:3] == (event.epoch, event.op_id):
            self._has_event_keys = True
        elif key[1] not in self._words:
            self._words = (key[1], *self._words)[:_WORDS_MAX]
        return True

    def _read_with_next(
        self, keys: list[bytes], position: int, count: int, reader: storage.Reader
    ) -> list[storage.StoredRow | None]:
        events = self.events
        start = max(bisect_right(events, position, key=attrgetter("position")) - 1, 0)
        restored_at = self._ctx.store.restored_at
        expires_at = self._ctx.monotonic() + FRESH_SECONDS  # The reply may take long, and be old when it arrives.
        locate = methodcaller("locate", self._ranges(events[start : start + count]), _EFFECTS_PER_PREFIX)
        rows: list[storage.StoredRow | None]
        head, rows, located = storage.read_together(reader, methodcaller("head"), methodcaller("get", keys), locate)
        row_keys = {position: key for found in located for key, position in found.items()}
        # Unlike `get`, this read ends early if the results are large.
        records = reader.read_records(sorted(row_keys)) if row_keys else []
        accepted = {row_keys[row.position]: row for row in records if _is_success(row, row_keys.get(row.position))}
        self._page = _Page(accepted, head, restored_at, expires_at)
        return rows

    def _ranges(self, events: Sequence[Committed]) -> list[storage.KeyRange]:
        starts: set[tuple[object, ...]] = {(event.stream, word) for word in self._words for event in events}
        if self._has_event_keys:
            starts.update((event.stream, event.epoch, event.op_id) for event in events)
        prefixes = (tables.EFFECTS + encode_key(start)[: tables.NAME_BYTES_MAX] for start in starts)
        return [(prefix, storage.prefix_end(prefix)) for prefix in prefixes]


def _is_success(row: storage.StoredRow, row_key: bytes | None) -> bool:
    """Return whether a record is an intact success, and belongs to the index row that has led to it."""
    entry = row.record
    is_accepted = row.problem is None and type(entry) is StoredEffectEvent and entry.phase is ACCEPTED
    return is_accepted and row_key in tables.index_keys(entry)
