"""Converts records to the columns of the log table, and the replies of the SQL routines to rows."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Sequence
from typing import Any, Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from journal._base.codec.keys import encoded_key_text
from journal._base.format.records import LogRecord, OperationRecord, StepRecord, StoredEffectEvent, decode_body, kind_of
from journal._base.format.tables import index_keys
from journal._base.storage import MISSING, StoredRow, operation_json

PackedRow = tuple[bytes, int, bytes | None, int | None, int | None, bytes | None]
"""A row as the SQL function `pack_row` returns it: `(key, position, value, sequence, checksum, encoded record)`.

An event has no checksum if the server has left out its payload, and has checked the rest.
"""

unpack: Final = msgspec.msgpack.Decoder().decode
_decode_operation: Final = msgspec.msgpack.Decoder(OperationRecord).decode
_pack_length: Final = struct.Struct(">Bi").pack
_pack_bigint: Final = struct.Struct(">Bq").pack
_NIL: Final = b"\xc0"


def to_hex(data: bytes) -> str:
    """Return bytes in PostgreSQL's text format, for use in JSON."""
    return "\\x" + data.hex()


def to_literal(data: bytes) -> str:
    """Return an SQL expression that does not depend on `standard_conforming_strings`."""
    return f"decode('{data.hex()}', 'hex')"


def from_hex(value: str) -> bytes:
    """Decode the result of `to_hex`."""
    return bytes.fromhex(value.removeprefix("\\x"))


def describe(record: LogRecord) -> tuple[str | None, bytes | None, bytes | None]:
    """Return a record's columns `(phase, stream, key)`."""
    if type(record) is StoredEffectEvent:
        return record.phase.label, None, encoded_key_text(record.key).encode()
    if type(record) is StepRecord:
        return None, None, encoded_key_text(record.key).encode()
    if type(record) is OperationRecord:
        return None, record.stream.encode(), None
    return None, None, None


def log_columns(record: LogRecord, body: bytes) -> dict[str, Any]:
    """Return a record's columns as JSON values, apart from position, sequence and digest."""
    phase, stream, key = describe(record)
    return {
        "at": record.at,
        "checksum": crc32(body),
        "kind": kind_of(record),
        "phase": phase,
        "stream": None if stream is None else to_hex(stream),
        "key": None if key is None else to_hex(key),
        "body": to_hex(body),
    }


def load_operations(page: list[PackedRow]) -> list[bytes]:
    """Return the items of an `OperationPage`, up to the first corrupt row. This is faster than `load_row`."""
    operations = []
    with contextlib.suppress(msgspec.DecodeError, UnicodeDecodeError):
        for _, position, _, sequence, checksum, body in page:
            if body is None or checksum not in (None, crc32(body)):
                break
            operations.append(operation_json(position, _decode_operation(body), sequence))
    return operations


def load_row(packed: PackedRow) -> StoredRow:
    """Decode and check a row or a log record."""
    key, position, value, sequence, checksum, body = packed
    if value is not None:
        return StoredRow(key, position, None, value)
    if body is None or checksum not in (None, crc32(body)):
        return StoredRow(key, position, problem=MISSING if body is None else "its checksum is wrong")
    try:
        record = decode_body(body)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        return StoredRow(key, position, problem=f"it cannot be decoded ({error})")
    if key and key not in index_keys(record):
        return StoredRow(key, position, problem="the index entry points to another record")
    return StoredRow(
        key, position, replace(record, sequence=sequence or 0) if type(record) is OperationRecord else record
    )


def pack_row(
    key: bytes, position: int, *, value: bytes | None = None, checksum: int | None = None, body: bytes | None = None
) -> bytes:
    """Return the same bytes as the SQL function `pack_row`, for a row that doesn't refer to an event.

    The server compares the hashes of results, so an equal value in another MessagePack encoding wouldn't do.
    """
    fields = (_pack(key), _pack(position), _pack(value), _NIL, _pack(checksum), _pack(body))
    return b"\x96" + b"".join(fields)


def pack_rows(rows: Sequence[bytes]) -> bytes:
    """Return the same bytes as the SQL function `pack_list`."""
    return _pack_length(0xDD, len(rows)) + b"".join(rows)


def _pack(item: bytes | int | None) -> bytes:
    if item is None:
        return _NIL
    if isinstance(item, int):
        return _pack_bigint(0xD3, item)
    return _pack_length(0xC6, len(item)) + item
