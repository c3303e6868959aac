"""Changes single events in `RANGES`, the index of each stream. A commit adds whole ranges itself."""

from __future__ import annotations

from journal._backends.lmdb import format as lmdb_format
from journal._backends.lmdb.reader import Snapshot
from journal._base.format.packing import pack_u64
from journal._base.storage import prefix_end
from journal.errors import CorruptRecordError


def extend(snapshot: Snapshot, stream: str, position: int) -> None:
    """Add a stream's next event."""
    prefix = lmdb_format.range_prefix(stream)
    key = prefix + pack_u64(position - 1)
    value = snapshot.txn.get(key)
    snapshot.delete(key)
    first = lmdb_format.from_bytes(value[:8]) if value else position
    _put(snapshot, prefix, first, position)


def remove(snapshot: Snapshot, position: int, operation: bytes) -> None:
    """Remove an event that is being pruned. `operation` is its value in the log."""
    record = lmdb_format.decode_record(position, operation)
    prefix = lmdb_format.range_prefix(record.stream)
    for key, value in snapshot.rows(prefix + pack_u64(position), prefix_end(prefix), 1):
        if not value:
            raise CorruptRecordError(position, "its index entry has a wrong checksum", stream=record.stream)
        first, last = lmdb_format.from_bytes(value[:8]), lmdb_format.from_bytes(key[-8:])
        if first <= position:
            snapshot.delete(key)
            _put(snapshot, prefix, first, position - 1)
            _put(snapshot, prefix, position + 1, last)


def _put(snapshot: Snapshot, prefix: bytes, first: int, last: int) -> None:
    if first <= last:
        snapshot.put(prefix + pack_u64(last), pack_u64(first))
