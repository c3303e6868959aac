"""PostgreSQL's binary format for the parameters of the SQL routines.

A composite value is its number of fields, followed by each field's type OID, length and data. The functions that are
named after a type return such a field.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterable
from functools import lru_cache
from itertools import repeat
from typing import Final

from journal._base.codec.encoding import encode_json

_BYTEA: Final = 17
BIGINT: Final = 20
INTEGER: Final = 23
_TEXT: Final = 25
_BYTEA_ARRAY: Final = 1001
_INTEGER_ARRAY: Final = 1007
_BIGINT_ARRAY: Final = 1016
_OWN_TYPE: Final = 2**31 - 1
"""Stands for any type of the journal's schema. The server compares only the OIDs of built-in types."""

_NULL_LENGTH: Final = b"\xff\xff\xff\xff"
_JSONB_VERSION: Final = b"\x01"

pack_bigint: Final = struct.Struct(">q").pack
_pack_integer: Final = struct.Struct(">i").pack
_pack_field_header: Final = struct.Struct(">ii").pack
_pack_integer_field: Final = struct.Struct(">iii").pack
_pack_bigint_field: Final = struct.Struct(">iiq").pack
_pack_bigint_element: Final = struct.Struct(">iq").pack
# An array starts with its dimensions, a flag that the server ignores, its element type, its length and its first index.
_pack_array_header: Final = struct.Struct(">5i").pack
_pack_array_field_header: Final = struct.Struct(">7i").pack
_ARRAY_HEADER_BYTES: Final = 20
_CACHED_INTEGERS_MAX: Final = 8
"""A small commit sends five such arrays. They only number its parts, so most commits repeat them."""

NULL: Final = _pack_field_header(_OWN_TYPE, -1)
"""A null field of any type."""


def to_jsonb(value: object) -> bytes:
    """Return a parameter of the type `jsonb`."""
    return _JSONB_VERSION + encode_json(value)


def to_composite(*fields: bytes) -> bytes:
    """Return a composite value."""
    return _pack_integer(len(fields)) + b"".join(fields)


def to_array(values: Collection[bytes]) -> bytes:
    """Return an array of composite values."""
    return _pack_array_header(1, 0, _OWN_TYPE, len(values), 1) + _join(values)


def integer(value: int) -> bytes:
    """Return an `integer` field."""
    return _pack_integer_field(INTEGER, 4, value)


def bigint(value: int) -> bytes:
    """Return a `bigint` field."""
    return _pack_bigint_field(BIGINT, 8, value)


def bytea(value: bytes | None) -> bytes:
    """Return a `bytea` field."""
    if value is None:
        return NULL
    return _pack_field_header(_BYTEA, len(value)) + value


def text(value: str | None) -> bytes:
    """Return a `text` field. The value must be ASCII, because the connection can have any encoding."""
    if value is None:
        return NULL
    return _pack_field_header(_TEXT, len(value)) + value.encode("ascii")


def composite(value: bytes) -> bytes:
    """Return a field that holds the result of `to_composite`."""
    return _pack_field_header(_OWN_TYPE, len(value)) + value


def integers(values: Collection[int]) -> bytes:
    """Return an `integer[]` field."""
    return _cached_integers(*values) if len(values) <= _CACHED_INTEGERS_MAX else _integers(values)


@lru_cache(maxsize=256)
def _cached_integers(*values: int) -> bytes:
    return _integers(values)


def _integers(values: Collection[int]) -> bytes:
    count = len(values)
    numbers = [4] * (2 * count)  # Each element is preceded by its length.
    numbers[1::2] = values
    header = _pack_array_field_header(_INTEGER_ARRAY, _ARRAY_HEADER_BYTES + 8 * count, 1, 0, INTEGER, count, 1)
    return header + struct.pack(f">{2 * count}i", *numbers)


def bigints(values: Collection[int]) -> bytes:
    """Return a `bigint[]` field."""
    data = b"".join(map(_pack_bigint_element, repeat(8), values))
    return _pack_array_field_header(_BIGINT_ARRAY, _ARRAY_HEADER_BYTES + len(data), 1, 0, BIGINT, len(values), 1) + data


def byteas(values: Collection[bytes | None]) -> bytes:
    """Return a `bytea[]` field."""
    data = _join(values)
    return _pack_array_field_header(_BYTEA_ARRAY, _ARRAY_HEADER_BYTES + len(data), 1, 0, _BYTEA, len(values), 1) + data


def composites(values: Collection[bytes]) -> bytes:
    """Return a field that holds an array of results of `to_composite`."""
    data = _join(values)
    return _pack_array_field_header(_OWN_TYPE, _ARRAY_HEADER_BYTES + len(data), 1, 0, _OWN_TYPE, len(values), 1) + data


def _join(values: Iterable[bytes | None]) -> bytes:
    return b"".join([_NULL_LENGTH if value is None else _pack_integer(len(value)) + value for value in values])
