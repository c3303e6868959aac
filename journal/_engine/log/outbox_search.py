"""Finds the outbox entries of some streams without reading the whole backlog before every write.

The outbox has no index by stream. But an entry never changes its ID or its stream, so a handle can remember which IDs
belong to other streams, and only read the rest. Those include the gaps, because transactions commit out of ID order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from journal._base import storage
from journal._base.format.packing import pack_u64
from journal._base.format.tables import OUTBOX, UNCHECKED, WAITING_ENTRIES
from journal._base.primitives.requests import Context
from journal._engine.log.outbox_entries import claimed_stream
from journal._engine.log.outbox_order import SEARCH_ROWS, Entries, read_waiting, select

_TABLES: Final = (UNCHECKED, OUTBOX)
_ALL_IDS: Final = range(2**63)
_BACKLOG_MIN: Final = 64
"""A shorter outbox is simply read again, which takes one round trip instead of two."""


class _SeenEntries(msgspec.Struct, frozen=True):
    """The entries that a handle has seen. A thread replaces it as a whole, so that a reader needs no lock.

    Attributes:
        newest: The entry with the highest ID. After a failover, the server can give lost IDs to new entries, but not
            any lower than this one's while it still has that row.
        room: How many more entries to remember before starting again, which forgets the drained ones.
        ids: The IDs, by the hash of their stream.
        gaps: All other IDs.
    """

    newest: storage.StoredRow[None]
    room: int
    ids: dict[int, tuple[int, ...]] = {}
    gaps: tuple[range, ...] = (_ALL_IDS,)

    def extended(self, newest: storage.StoredRow[None], stream_hashes: dict[int, int]) -> _SeenEntries:
        """Add entries, given the hash of each ID's stream."""
        added = sorted(stream_hashes)
        ids: dict[int, list[int]] = {}
        for entry_id in added:
            ids.setdefault(stream_hashes[entry_id], []).append(entry_id)
        merged = self.ids | {stream: (*self.ids.get(stream, ()), *ids[stream]) for stream in ids}
        gaps = tuple(part for gap in self.gaps for part in _split(gap, added))
        return _SeenEntries(newest, self.room - len(added), merged, gaps)

    def candidates(self, streams: Collection[str]) -> list[range]:
        """Return the IDs that may belong to some streams."""
        return [*self.gaps, *(range(each, each + 1) for stream in streams for each in self.ids.get(hash(stream), ()))]


def read_streams(ctx: Context, streams: Collection[str], reader: storage.Reader) -> Entries:
    """Return the waiting entries of some streams, in the order in which they have to be appended."""
    if (backlog := ctx.outbox_backlog) and (entries := _read_candidates(ctx, backlog, streams, reader)) is not None:
        return entries

    page = reader.scan(*WAITING_ENTRIES, SEARCH_ROWS)
    ctx.outbox_backlog = None
    if isinstance(page, storage.LastPage):
        if len(page) >= _BACKLOG_MIN:
            ctx.outbox_backlog = _remember(page[-1], page)
        return select(page, streams)

    # Read the newest entry before the pages. Otherwise a failover between two pages could lose the entries of the
    # first, and a new entry would seem to vouch for them.
    for newest in storage.checked(reader.scan_back(*WAITING_ENTRIES, 1)):
        backlog = _remember(newest, storage.scan_range(reader, *WAITING_ENTRIES, SEARCH_ROWS))
        if (entries := _read_candidates(ctx, backlog, streams, reader)) is not None:
            return entries
    return read_waiting(reader, streams)


def _remember(newest: storage.StoredRow[None], rows: Iterable[storage.StoredRow[None]]) -> _SeenEntries:
    hashes = _stream_hashes(row for row in storage.checked(rows) if _id_of(row.key) <= _id_of(newest.key))
    return _SeenEntries(newest, room=2 * len(hashes)).extended(newest, hashes)


def _read_candidates(
    ctx: Context, backlog: _SeenEntries, streams: Collection[str], reader: storage.Reader
) -> Entries | None:
    """Read the entries that aren't known to belong to other streams. Return `None` if the backlog is out of date."""
    candidates = backlog.candidates(streams)
    ranges = [(table + pack_u64(ids.start), table + pack_u64(ids.stop)) for table in _TABLES for ids in candidates]
    found = sorted({key[1:] for keys in reader.locate(ranges, storage.PAGE_RECORDS) for key in keys})
    if len(found) >= storage.PAGE_RECORDS:
        return None
    # Look in both tables. Another handle could have deferred an entry since we located it, and we would overtake it.
    keys = [table + suffix for table in _TABLES for suffix in found]
    newest, *results = reader.get([backlog.newest.key, *keys])
    if newest != backlog.newest:
        return None
    rows = list(filter(None, results))
    # The caller is about to drain its own streams' entries, so none of them could serve as `newest`.
    if others := [row for row in rows if claimed_stream(row) not in streams]:
        backlog = backlog.extended(max(backlog.newest, *others, key=lambda row: row.key[1:]), _stream_hashes(others))
    ctx.outbox_backlog = backlog if backlog.room > 0 else None
    return select(rows, streams)


def _id_of(key: bytes) -> int:
    return int.from_bytes(key[1:])


def _stream_hashes(rows: Iterable[storage.StoredRow[None]]) -> dict[int, int]:
    return {_id_of(row.key): hash(claimed_stream(row)) for row in rows}


def _split(gap: range, ids: list[int]) -> Iterable[range]:
    """Return what is left of a range without some sorted IDs."""
    inside = ids[bisect_left(ids, gap.start) : bisect_left(ids, gap.stop)]
    return filter(None, map(range, [gap.start, *(each + 1 for each in inside)], [*inside, gap.stop]))
