"""Checks of an outbox entry, which is hostile input: the role that inserted it need not have used this library.

An entry is *malformed* if the library cannot have written it. `entry_of` finds that out from the row alone, and is the
only way to get an `OutboxRow`. So the code that lists, counts or drains entries sees no field outside its limits.
"""

from __future__ import annotations

import contextlib
import json
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.depth import check_json_depth
from journal._base.codec.encoding import encode_json
from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.keys import check_name
from journal._base.codec.names import CLASS_FIELD, CLASS_FIELD_JSON
from journal._base.codec.payloads import decode_json
from journal._base.format import tables
from journal._base.format.records import OutboxRow
from journal._base.primitives.validation import check_time
from journal._base.support import sizes
from journal._engine.log.metadata import check_encoded
from journal._engine.log.schemas import Schema
from journal.errors import CorruptRecordError

ERASED: Final = "its ID was erased, so its content was dropped; discard the entry"
"""Part of the format: a stored entry is recognized by this text. Only `has_erased_id` reads it."""
_MALFORMED: Final = "the entry is malformed"
"""Also part of the format. Only `is_malformed` reads it."""


def entry_of(row: storage.StoredRow[None]) -> OutboxRow:
    """Decode an entry. A malformed one gets a `reason`, and keeps only those of its names that are valid."""
    try:
        entry = storage.decode_row(row, OutboxRow)
    except CorruptRecordError:
        if row.problem is not None:
            raise
        return _as_malformed(
            OutboxRow(stream="", op_id="", actor="", at=0, payload=b""), "its fields are not those of an entry"
        )
    try:
        _check_names(entry)
        check_time(entry.at, "at")
        _check_content(entry)
        _check_reason(entry, is_refused=row.key.startswith(tables.REFUSED))
    except (ValueError, ValueRejectedError) as error:
        return _as_malformed(entry, str(error))
    # A local journal does not read back the spaces around a payload, so its digest would not match.
    return replace(entry, payload=entry.payload.strip())


def claimed_stream(row: storage.StoredRow[None]) -> str:
    """Return an entry's stream without checking the entry, which is much faster. Only use it for comparisons."""
    try:
        return storage.decode_row(row, OutboxRow).stream
    except CorruptRecordError:
        return ""


def is_malformed(entry: OutboxRow) -> bool:
    """Return whether a result of `entry_of` is malformed, or was refused for that reason."""
    return (entry.reason or "").startswith(_MALFORMED)


def has_erased_id(entry: OutboxRow) -> bool:
    """Return whether an entry was refused because its ID was erased."""
    return entry.reason == ERASED


def has_lost_content(entry: OutboxRow) -> bool:
    """Return whether an entry's payload was dropped, so that it must never be admitted."""
    return is_malformed(entry) or has_erased_id(entry)


def _as_malformed(entry: OutboxRow, problem: str) -> OutboxRow:
    def if_short(name: str, max_bytes: int) -> str:
        return name if len(name.encode()) <= max_bytes else ""

    at = 0
    with contextlib.suppress(ValueError):
        at = check_time(entry.at, "at")
    return OutboxRow(
        stream=if_short(entry.stream, sizes.STREAM_BYTES_MAX),
        op_id=if_short(entry.op_id, sizes.OP_ID_BYTES_MAX),
        actor=if_short(entry.actor, sizes.ACTOR_BYTES_MAX),
        at=at,
        payload=b"null",
        reason=f"{_MALFORMED}: {problem}; enqueue only through this library",
    )


def _check_text(text: str, field: str, max_bytes: int, *, empty: bool = False) -> None:
    """Act like `check_name`, but do not quote the text, because the error becomes the reason of a refusal."""
    if len(text.encode()) > max_bytes:
        raise ValueError(f"{field} is longer than {max_bytes} bytes")
    check_name(text, field, max_bytes, empty=empty)


def _check_names(entry: OutboxRow) -> None:
    # An entry that was refused as malformed may have lost these two names.
    has_names = not is_malformed(entry)
    _check_text(entry.stream, "stream", sizes.STREAM_BYTES_MAX, empty=_is_for_job(entry) or not has_names)
    _check_text(entry.op_id, "op_id", sizes.OP_ID_BYTES_MAX, empty=not has_names)
    _check_text(entry.actor, "actor", sizes.ACTOR_BYTES_MAX, empty=True)


def _check_content(entry: OutboxRow) -> None:
    if len(entry.payload) > sizes.VALUE_BYTES_MAX:
        raise ValueError(f"its value is longer than {sizes.VALUE_BYTES_MAX} bytes")
    check_json_depth(entry.payload)
    try:
        decode_json(entry.payload)
        check_encoded(entry.metadata)
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise ValueError("its value or metadata is invalid") from None


def _check_reason(entry: OutboxRow, *, is_refused: bool) -> None:
    """Reject a reason that no handle can have written."""
    if entry.reason is None:
        return
    if not is_refused and not has_erased_id(entry):  # `resolve_refused` keeps that reason.
        raise ValueError("it is waiting, but has the reason of a refusal")
    if len(entry.reason) > sizes.TEXT_CHARS_MAX:
        raise ValueError("the reason of its refusal is too long")


def _is_for_job(entry: OutboxRow) -> bool:
    handler, message = entry.reserved_2, entry.reserved_4
    return bool(handler) or message is not None


def check_is_event(entry: OutboxRow) -> None:
    """Raise `ValueError` for an entry that an `App` has enqueued. Stored as an event, its job would never run."""
    if _is_for_job(entry):
        raise ValueError("the entry is for a job of an App, which this version cannot run")


def check_unambiguous(payload: bytes) -> None:
    """Raise `ValueError` if the checks, the reducers and the readers of valid JSON could disagree about its value.

    Encoding the JSON again is no alternative, because a `msgspec.Raw` in it must keep its bytes.
    """
    plain = encode_json(decode_json(payload))
    if plain == payload:
        return
    json.loads(payload, object_pairs_hook=_check_keys, parse_int=str, parse_float=str)
    if plain.count(CLASS_FIELD_JSON) != payload.count(CLASS_FIELD_JSON):  # Readers search for these bytes.
        raise ValueError(f"the JSON spells {CLASS_FIELD!r} with an escape sequence; write it plainly")


def decode_value(schema: Schema, payload: bytes) -> Any:
    """Decode an entry's value. Raise `ValueError` for an event that would not be the same for every reader.

    Unlike an argument of `append`, the value need not survive being encoded, because the entry's own bytes are stored.
    """
    value = schema.decode(payload)
    if schema.is_skipped_by_own_class(payload, value):
        raise ValueError(
            f"the JSON is read as {type(value).__name__}, but has the stored name of another type; "
            "enqueue it with one name"
        )
    if difference := schema.type_codec.difference(value, schema.decode(payload)):
        raise ValueError(
            f"two reads of the event differ, because the {difference}; "
            "enqueue it with every field whose default is random or the time, and without NaN, "
            "or remove from its class any private attribute that differs for each instance"
        )
    if field := schema.generated_field(payload, value):  # Two reads agree on a value such as today's date.
        raise ValueError(
            f"the event lacks {field}, whose default a factory generates in each read; "
            "enqueue it with that field, or give the field a constant default"
        )
    return value


def _check_keys(pairs: list[tuple[str, Any]]) -> None:
    if len(dict(pairs)) < len(pairs):
        raise ValueError("an object in the JSON has a key twice; remove one")
