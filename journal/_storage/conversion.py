"""Converts the log of format 4, which version 0.3 wrote, to the current format.

Each store's migration reads its log with `read_record`, calls `check_finished`, writes the result of `rechain`, and derives
the index rows from that. Data rows are kept as they are.

When a field of a record changes, convert it in `_convert`. If its type is not in `_FIELDS` yet, add the fields that it had
in format 4. A new field with a suitable default needs nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from journal import _store
from journal._format import records
from journal._format.chain import chain, first_link, follows
from journal._format.job_index import call_count_key, split_count_key
from journal._storage.verify import LogItem
from journal.errors import CorruptRecordError, UnsupportedFormatError

_JOB_FIELDS: Final = """
    handler stream epoch op_id operation submitted_at at previous status order generation failures deaths owner due_at
    reason error result effect wait required_declarations actor note traceback worker claim is_isolated ready_at
    ready_after assignee priority is_new is_behind is_unprepared holds_order debounced_at topics gather awaited_limits
    limited_since counts permit path_accepted_at has_stalled labels parent parent_id root cancels_children divergence
    is_expired not_before
"""
_CALL_FIELDS: Final = """
    job kind key name is_keyed arguments at previous generation runs failed_lookups due_at seen_outcome error
    has_excluded resend is_job_scoped first age is_main cancelled_after is_skipped outcome has_given_up throttled_since
    traceback sources answer checked_restore value_hash outer
"""
_LIMIT_FIELDS: Final = (
    "count at previous concurrency rate period starts holders reservations held_until has_waiters check_at"
)
_FIELDS: Final[dict[int, tuple[type[records.Stored], list[str]]]] = {
    7: (records.JobRecord, _JOB_FIELDS.split()),
    8: (records.CallRecord, _CALL_FIELDS.split()),
    14: (records.LimitRecord, _LIMIT_FIELDS.split()),
}
"""By tag, the current type of a record and its fields in format 4, under their current names. Other records are unchanged."""

CHECKED_TABLES: Final = (_store.CURSORS, _store.HANDLERS, _store.OUTBOX)
"""The tables whose rows `check_finished` needs."""
_HANDLER_CURSOR: Final = _store.CURSORS + b"handler:"
_ADVICE: Final = (
    "with version 0.3, stop submitting, run a worker until `journal jobs` lists only completed and cancelled jobs and the "
    "outbox is empty, and retry or cancel those that do not finish; then run `journal store migrate`. "
    "If this is a backup, first restore it with version 0.3"
)

_decode: Final = msgspec.msgpack.Decoder(records.LogRecord).decode


def _convert(kind: type[records.Stored], fields: dict[str, Any]) -> None:
    """Change the fields of a record from format 4 to the current one. An old record may lack its last fields."""
    if kind is records.CallRecord:
        fields["is_main"] = bool(fields.get("is_main"))
        fields.pop("throttled_since", None)
        if fields.pop("is_job_scoped", False):
            fields["is_keyed"] = False
    if kind is records.JobRecord:
        fields["place"] = _take_place(fields)
        if fields["status"] == "pending":  # 0 meant that it was ready.
            fields["due_at"] = None
        if (fields["status"], fields.get("reason")) == ("parked", "failed"):
            fields["reason"] = "error"
        if (fields["status"], fields.get("reason")) == ("waiting", "event"):
            fields["reason"] = "message"
    if kind is records.LimitRecord:
        limit, function = split_count_key(fields["count"])
        if not limit:  # A `RetryAfter` held a whole function. The count now belongs to none of its calls.
            fields["count"] = call_count_key(function.decode(), b"")


def _take_place(job: dict[str, Any]) -> records.Place:
    """Return the place of a job, and remove the flags that it replaces. A `due_at` of 1 stays, as a time that has passed."""
    applies: dict[records.Place, object] = {
        "claimed": job["owner"],
        "holding": job.pop("holds_order", False),
        "done": job["status"] in records.FINISHED,
        "behind": job.pop("is_behind", False),
        "ready": job.get("ready_after"),
        "checking": job.get("gather") and not job["topics"],
        "backlog": job["status"] == "pending" and job["order"] is None,
    }
    return next((place for place, is_there in applies.items() if is_there), "suspended")


def read_record(position: int, body: bytes) -> records.LogRecord:
    """Decode a record of format 4 as one of the current format. Raise `CorruptRecordError` if that fails."""
    try:
        tag, *values = msgspec.msgpack.decode(body)
        if tag in _FIELDS:
            kind, names = _FIELDS[tag]
            fields = dict(zip(names, values, strict=False))
            _convert(kind, fields)
            body = _store.encode(kind(**fields))
        record: records.LogRecord = _decode(body)
    except (msgspec.DecodeError, TypeError, ValueError) as error:
        raise CorruptRecordError(position, f"it cannot be decoded ({error})") from error
    return record


def rechain(journal_id: str, pages: Iterable[list[LogItem]]) -> Iterator[list[LogItem]]:
    """Replace the stored bytes and the digest of each converted record.

    The old hash chain is checked, because the new one would hide a missing or altered record.
    """
    old_link = new_link = first_link(journal_id)
    last = 0
    for page in pages:
        converted: list[LogItem] = []
        for position, record, body, stored in page:
            if records.first_position(position, record) != last + 1:
                raise CorruptRecordError(last + 1, _store.MISSING)
            if not follows(old_link, position, record, body, stored):
                raise CorruptRecordError(position, "its digest does not follow from the previous record")
            new_body = body
            if not isinstance(record, records.OperationRecord):
                new_body = _store.encode(record)
            new_link = chain(new_link, position, record, new_body)
            converted.append((position, record, new_body, new_link))
            old_link = stored
            last = position
        yield converted


def check_finished(location: str, rows: list[_store.Row], pages: Iterable[list[LogItem]]) -> None:
    """Raise `UnsupportedFormatError` if a job is unfinished, because its replay might not recognize its earlier calls.

    `rows` are those of `CHECKED_TABLES`. What a worker still has to do for a finished job needs no replay, and is kept.
    """
    by_key = {row.key: row for row in rows}
    starts: dict[str, dict[str, int]] = {}  # by stream and handler, the position after which a job may have no record
    for row in rows:
        if row.key.startswith(_store.HANDLERS):
            name = row.key[1:]
            handler = _store.decode_row(row, records.HandlerRow)
            start = handler.start
            if cursor := by_key.get(_HANDLER_CURSOR + name):
                start = max(start, _store.decode_row(cursor, records.CursorRow).cursor)
            starts.setdefault(handler.stream, {})[name.decode()] = start
    unfinished = _unfinished_jobs(starts, pages)
    for row in rows:
        if row.key.startswith(_store.OUTBOX):
            with contextlib.suppress(CorruptRecordError):  # A malformed entry never becomes a job.
                entry = _store.decode_row(row, records.OutboxRow)
                if entry.handler or entry.stream in starts:
                    unfinished.append(f"{entry.op_id!r} in the outbox")
    if unfinished:
        found = f"format 4 with unfinished jobs ({len(unfinished)}, such as {unfinished[0]})"
        raise UnsupportedFormatError(location, found, records.FORMAT_VERSION, advice=_ADVICE)


def _unfinished_jobs(starts: dict[str, dict[str, int]], pages: Iterable[list[LogItem]]) -> list[str]:
    recorded: dict[tuple[str, int], str] = {}
    unrecorded: dict[tuple[str, int], records.OperationRecord] = {}
    for page in pages:
        for position, record, _, _ in page:
            match record:
                case records.OperationRecord() if record.payload:
                    for handler, start in starts.get(record.stream, {}).items():
                        if position > start:
                            unrecorded[handler, position] = record
                case records.ResetRecord():
                    unrecorded = {job: each for job, each in unrecorded.items() if each.stream != record.stream}
                case records.JobRecord():
                    job = record.handler, record.operation
                    unrecorded.pop(job, None)
                    recorded[job] = record.op_id
                    if record.status in records.FINISHED:
                        del recorded[job]
    ids = recorded | {job: operation.op_id for job, operation in unrecorded.items()}
    return [f"{op_id!r} of handler {handler!r}" for (handler, _), op_id in ids.items()]
