"""The hash chain of the log. `apply_stage` in `postgres/sql/writes.sql` computes the same digests on the server."""

from __future__ import annotations

from journal._base.format.packing import digest, encode, pack_u64
from journal._base.format.records import LogRecord, OperationRecord, PrunedRecord, is_erased


def first_link(journal_id: str) -> bytes:
    """Return the digest that the hash chain starts with."""
    return digest(journal_id.encode())


def chain(link: bytes, position: int, record: LogRecord, body: bytes) -> bytes:
    """Return a record's digest. `link` is the digest of the previous record, or `first_link`.

    Except for an event, the digest covers `body`, the stored bytes. It so stays valid when a type gains a field.
    """
    if isinstance(record, OperationRecord):
        body = pack_u64(record.sequence) + chained_fields(record)
    return digest(link + pack_u64(position) + body)


def follows(link: bytes, position: int, record: LogRecord, body: bytes, stored: bytes) -> bool:
    """Return whether a record agrees with its `stored` digest. The other arguments are those of `chain`."""
    if stored == chain(link, position, record, body):
        return True
    # A rewritten record keeps the digest of the original. That of an event does not cover its payload.
    return isinstance(record, PrunedRecord) or (is_erased(record) and not isinstance(record, OperationRecord))


def chained_fields(record: OperationRecord) -> bytes:
    """Return the bytes of an event that the hash chain covers, apart from its position and sequence."""
    return encode((record.stream, record.epoch, record.op_id, record.actor, record.at, record.payload_hash))
