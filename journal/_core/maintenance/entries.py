"""The public form of log records of every kind."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from journal import _records
from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._core.effects.ledger import event_of
from journal._core.jobs.reading import key_of
from journal._core.validation import check_int, check_limit
from journal._store import (
    PAGE_RECORDS,
    Reader,
    Row,
)
from journal.errors import CorruptRecordError
from journal.values import LogEntry

_LOG_FIELDS: Final[dict[type, tuple[str, ...]]] = {
    _records.OperationRecord: ("stream", "epoch", "sequence", "op_id", "actor"),
    _records.CompactionRecord: ("stream", "epoch", "through"),
    _records.ResetRecord: ("stream", "epoch"),
    _records.ReplicaRecord: ("stream", "replica", "actor"),
    _records.PrunedRecord: ("first",),
}


def log_pages(reader: Reader, after: Any, limit: Any) -> Iterator[list[LogEntry]]:
    """Iterate over all records. A corrupt one has the kind `corrupt`."""

    def pages(after: int, left: float) -> Iterator[list[LogEntry]]:
        while left and (rows := reader.read_log(after, int(min(left, PAGE_RECORDS)))):
            yield [log_entry(row) for row in rows]
            after, left = rows[-1].position, left - len(rows)

    return pages(check_int(after, "cursor"), check_limit(limit))


def log_entry(row: Row[_records.LogRecord]) -> LogEntry:
    """Return the public form of a record."""
    if row.problem is None:
        try:
            return _decode_log_entry(row)
        except (ValueError, msgspec.DecodeError, CorruptRecordError):
            pass
    return LogEntry(row.position, "corrupt", 0, {"problem": row.problem or "its key or value cannot be decoded"})


def _decode_log_entry(row: Row[_records.LogRecord]) -> LogEntry:
    stored = row.record
    if isinstance(stored, _records.EffectEntry):
        fields = msgspec.structs.asdict(event_of(Row(row.key, row.position, stored)))
        del fields["position"], fields["at"]
    elif isinstance(stored, _records.AppRecord):
        fields = describe(stored, with_content=True)
    elif isinstance(stored, _records.StepRecord):
        fields = {"key": decode_key(stored.key), "value": decode_json(stored.value or b"null")}
    else:
        fields = {name: getattr(stored, name) for name in _LOG_FIELDS[type(stored)]}
        if isinstance(stored, _records.OperationRecord) and stored.payload:
            fields["operation"] = decode_json(stored.payload)
    return LogEntry(
        row.position,
        _records.kind_of(stored),
        stored.at,
        fields | {"erased": True} if _records.is_erased(stored) else fields,
    )


def describe(record: _records.AppRecord, *, with_content: bool = False) -> dict[str, Any]:
    """Return a record's fields for logging. `with_content` adds its result, arguments or value, for a `LogEntry`."""
    job = key_of(record) if isinstance(record, _records.JobRecord) else record.job
    fields: dict[str, Any] = {"handler": job[9:].decode(), "operation_position": int.from_bytes(job[:8])} if job else {}
    if isinstance(record, _records.JobRecord):
        fields |= {name: getattr(record, name) for name in ("stream", "op_id", "status", "reason", "error", "wait")}
        fields |= {"due_at": record.due_at or None, "key": record.effect and decode_key(record.effect)}
        label, content = "result", record.result
    elif isinstance(record, _records.CallRecord):
        fields |= {record.kind: record.name, "key": decode_key(record.key), "due_at": record.due_at or None}
        label, content = "arguments", record.arguments
    else:
        fields["wait"] = record.name
        label, content = "value", record.value
    if not isinstance(record, _records.CallRecord) and record.actor:
        fields |= {"actor": record.actor, "note": record.note}
    return fields | {label: decode_json(content)} if content and with_content else fields
