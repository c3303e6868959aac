"""The hash chain of the log. `apply_stage` in `postgres/sql/writes.sql` computes the same digests on the server."""

from __future__ import annotations

from journal._format.packing import digest, encode, pack_u64
from journal._format.records import LogRecord, OperationRecord


def chain(link: bytes, position: int, record: LogRecord) -> bytes:
    """Return a record's digest in the hash chain. `link` is the digest of the previous record, or of the journal ID."""
    if isinstance(record, OperationRecord):
        return digest(link + pack_u64(position) + pack_u64(record.sequence) + chained_fields(record))
    return digest(link + pack_u64(position) + encode(record))


def chained_fields(record: OperationRecord) -> bytes:
    """Return the bytes of an operation that the hash chain covers, apart from its position and sequence."""
    return encode((record.stream, record.epoch, record.op_id, record.actor, record.at, record.payload_hash))
