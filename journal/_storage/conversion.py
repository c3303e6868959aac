"""The changes that turn the contents of a journal of format 7 (version 0.7) into those of format 8.

Both stores apply the result of `convert` in the transaction that changes the format's number, while no other process can
write. The records of the log stay as they are, so the current structs must decode them.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from journal._format.records import CompactionRecord, SnapshotRow
from journal._format.tables import BY_LAST_DROPPED
from journal._store import (
    PAGE_RECORDS,
    SNAPSHOTS,
    STREAMS,
    WORKERS,
    Reader,
    Write,
    decode_row,
    encode,
    prefix_end,
    scan_all,
)
from journal.errors import CorruptRecordError


def convert(reader: Reader) -> Write:
    """Return the rows to put or delete.

    Add each step of the migration here. A step does not see the changes of another. It must not read the whole log,
    because the service is stopped meanwhile. The write has no guards.
    """
    # No worker of version 0.7 can claim a job again.
    workers = [(key, None) for key in _keys(reader, WORKERS)]
    return Write(rows=[*workers, *_correct_snapshots(reader)])


def _correct_snapshots(reader: Reader) -> Iterator[tuple[bytes, bytes]]:
    """Yield a new row for each compacted stream whose snapshot has a position after its last applied event.

    Version 0.7 saved those if a compaction followed an import that only repeated the stream's events. The state and
    the sequence are right, and no other copy of the state exists.
    """
    for row in scan_all(reader, BY_LAST_DROPPED):
        if row.problem is not None:
            continue
        try:
            snapshot = _corrected_snapshot(reader, row.record)
        except CorruptRecordError:
            continue  # `verify` reports it.
        if snapshot is not None:
            yield SNAPSHOTS + row.record.stream.encode(), encode(snapshot)


def _corrected_snapshot(reader: Reader, compaction: CompactionRecord) -> SnapshotRow | None:
    """Return a compacted stream's snapshot with the position of its sequence, or `None` if it needs no change."""
    stream = compaction.stream
    snapshot_row, stream_row = reader.get([SNAPSHOTS + stream.encode(), STREAMS + stream.encode()])
    if snapshot_row is None or stream_row is None:
        return None
    snapshot = decode_row(snapshot_row, SnapshotRow)
    if snapshot.epoch != compaction.epoch or snapshot.position <= compaction.floor:
        return None
    later_count = int.from_bytes(stream_row.value) - snapshot.sequence
    position = reader.last_operation(stream, stream_row.position, skip=later_count)
    # Below the floor, retention may have deleted events, so counting them does not give a position.
    if compaction.floor <= position < snapshot.position:
        return replace(snapshot, position=position)
    return None


def _keys(reader: Reader, table: bytes) -> Iterator[bytes]:
    """Yield the keys of a table. Unlike a scan, this does not check its rows against the current format."""
    start = table
    while keys := reader.locate([(start, prefix_end(table))], PAGE_RECORDS)[0]:
        yield from keys
        start = max(keys) + b"\x00"
