"""The public form of log records of every kind."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._core.effects.ledger import event_of
from journal._core.jobs.reading import key_of
from journal._core.validation import check_int, check_limit
from journal._records import (
    AppRecord,
    CallRecord,
    CompactionRecord,
    EffectEntry,
    JobRecord,
    LogRecord,
    OperationRecord,
    PrunedRecord,
    ResetRecord,
    StepRecord,
    is_erased,
    kind_of,
)
from journal._store import (
    PAGE_RECORDS,
    Reader,
    Row,
)
from journal.errors import CorruptRecordError
from journal.values import LogEntry

_LOG_FIELDS: Final[dict[type, tuple[str, ...]]] = {
    OperationRecord: ("stream", "epoch", "sequence", "op_id", "actor"),
    CompactionRecord: ("stream", "epoch", "through"),
    ResetRecord: ("stream", "epoch"),
    PrunedRecord: ("first",),
}


def log_pages(reader: Reader, after: Any, limit: Any) -> Iterator[list[LogEntry]]:
    """Iterate over all records. A corrupt one has the kind `corrupt`."""

    def pages(after: int, left: float) -> Iterator[list[LogEntry]]:
        while left and (rows := reader.read_log(after, int(min(left, PAGE_RECORDS)))):
            yield [log_entry(row) for row in rows]
            after, left = rows[-1].position, left - len(rows)

    return pages(check_int(after, "cursor"), check_limit(limit))


def log_entry(row: Row[LogRecord]) -> LogEntry:
    """Return the public form of a record."""
    if row.problem is None:
        try:
            return _decode_log_entry(row)
        except (ValueError, msgspec.DecodeError, CorruptRecordError):
            pass
    return LogEntry(row.position, "corrupt", 0, {"problem": row.problem or "its key or value cannot be decoded"})


def _decode_log_entry(row: Row[LogRecord]) -> LogEntry:
    stored = row.record
    if isinstance(stored, EffectEntry):
        fields = msgspec.structs.asdict(event_of(Row(row.key, row.position, stored)))
        del fields["position"], fields["at"]
    elif isinstance(stored, AppRecord):
        fields = describe(stored, with_content=True)
    elif isinstance(stored, StepRecord):
        fields = {"key": decode_key(stored.key), "value": decode_json(stored.value or b"null")}
    else:
        fields = {name: getattr(stored, name) for name in _LOG_FIELDS[type(stored)]}
        if isinstance(stored, OperationRecord) and stored.payload:
            fields["operation"] = decode_json(stored.payload)
    return LogEntry(
        row.position, kind_of(stored), stored.at, fields | {"erased": True} if is_erased(stored) else fields
    )


def describe(record: AppRecord, *, with_content: bool = False) -> dict[str, Any]:
    """Return a record's fields for logging. `with_content` adds its result, arguments or value, for a `LogEntry`."""
    job = key_of(record) if isinstance(record, JobRecord) else record.job
    fields: dict[str, Any] = {"handler": job[9:].decode(), "operation_position": int.from_bytes(job[:8])} if job else {}
    if isinstance(record, JobRecord):
        fields |= {name: getattr(record, name) for name in ("stream", "op_id", "status", "reason", "error", "wait")}
        fields |= {"due_at": record.due_at or None, "key": record.effect and decode_key(record.effect)}
        label, content = "result", record.result
    elif isinstance(record, CallRecord):
        fields |= {record.kind: record.name, "key": decode_key(record.key), "due_at": record.due_at or None}
        label, content = "arguments", record.arguments
    else:
        fields["wait"] = record.name
        label, content = "value", record.value
    if not isinstance(record, CallRecord) and record.actor:
        fields |= {"actor": record.actor, "note": record.note}
    return fields | {label: decode_json(content)} if content and with_content else fields
