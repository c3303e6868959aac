"""The public form of log records of every kind."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from journal._base.codec.keys import decode_key
from journal._base.codec.payloads import decode_json
from journal._base.format import records
from journal._base.primitives.validation import check_int, check_limit
from journal._base.storage import PAGE_RECORDS, Reader, StoredRow
from journal._base.support.times import UNIX_EPOCH, to_datetime
from journal._engine.effects.ledger import event_of
from journal._engine.log.streams import shown_name
from journal.errors import CorruptRecordError
from journal.values import LogEntry

_LOG_FIELDS: Final[dict[type, tuple[str, ...]]] = {
    records.OperationRecord: ("stream", "epoch", "sequence", "op_id", "actor"),
    records.ResetRecord: ("stream", "epoch"),
    records.ReplicaRecord: ("stream", "replica", "actor"),
    records.TagsRecord: ("tags", "state"),
    records.SubmissionRecord: ("stream", "op_id"),
    records.PrunedRecord: ("first",),
    records.GapRecord: ("first", "backup_head"),
}


def log_pages(reader: Reader, after: Any, limit: Any) -> Iterator[list[LogEntry]]:
    """Iterate over all records. A corrupt one has the kind `corrupt`."""

    def pages(after: int, left: int) -> Iterator[list[LogEntry]]:
        while left and (rows := reader.read_log(after, min(left, PAGE_RECORDS))):
            yield [log_entry(row) for row in rows]
            after, left = rows[-1].position, left - len(rows)

    return pages(check_int(after, "cursor"), check_limit(limit))


def log_entry(row: StoredRow[records.LogRecord]) -> LogEntry:
    """Return the public form of a record."""
    if row.problem is None:
        with contextlib.suppress(ValueError, msgspec.DecodeError, CorruptRecordError):
            return _decode_log_entry(row)
    return LogEntry(
        row.position, "corrupt", UNIX_EPOCH, {"problem": row.problem or "its key or value cannot be decoded"}
    )


def _decode_log_entry(row: StoredRow[records.LogRecord]) -> LogEntry:
    stored = row.record
    if isinstance(stored, records.StoredEffectEvent):
        fields = msgspec.structs.asdict(event_of(StoredRow(row.key, row.position, stored)))
        del fields["position"], fields["at"]
    elif isinstance(stored, records.StepRecord):
        fields = {"key": decode_key(stored.key), "value": decode_json(stored.value or b"null")}
    elif isinstance(stored, records.CompactionRecord):
        fields = {"stream": shown_name(stored.stream), "epoch": stored.epoch, "floor": stored.floor}
    else:
        fields = {name: getattr(stored, name) for name in _LOG_FIELDS[type(stored)]}
        if isinstance(stored, records.OperationRecord) and stored.payload:
            fields["data"] = decode_json(stored.payload)
            if stored.metadata:
                fields["metadata"] = decode_json(stored.metadata)
    return LogEntry(
        row.position,
        records.kind_of(stored),
        to_datetime(stored.at),
        fields | {"erased": True} if records.is_erased(stored) else fields,
    )
