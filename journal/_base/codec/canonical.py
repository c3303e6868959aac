"""The canonical form of a value, which is hashed and never decoded. Changing it invalidates stored fingerprints.

Plain JSON is written with sorted keys, and with whole numbers as integers. Any other value is written as
`label(parts)`, which is not JSON and so cannot collide with it. Two values have the same form if they are equal in
Python, except that booleans differ from numbers, classes are identified by name, and NaN equals itself.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Collection, Iterable
from decimal import Decimal
from enum import Enum
from typing import Any, Final

import msgspec

from journal._base.codec.depth import TOO_DEEP, check_shape
from journal._base.codec.encoding import Encoder
from journal._base.codec.errors import Path, ValueRejectedError, key_path
from journal._base.codec.types import field_values, is_pydantic, model_fields, struct_tag
from journal._base.support.sizes import HASHED_BYTES_MAX, VALUE_DEPTH_MAX
from journal._base.support.times import UNIX_EPOCH, plain_duration, since_epoch
from journal.values import with_stored_names

encode_sorted: Final = msgspec.json.Encoder(order="deterministic").encode
_UNCHECKED_PARTS_MAX: Final = 100_000
"""How many parts `plain_form` visits before it checks that the value has an end in sight."""
_INTEGER_DIGITS_MAX: Final = 4_300
"""Python's default limit for converting an integer to a string. It stops `Decimal("1e999999")` from expanding."""


def normalize_float(number: str | float) -> int | float:
    """Return a number as an `int` if it is whole, and otherwise as a `float`."""
    number = float(number)
    return int(number) if number.is_integer() else number


def plain_form(value: Any) -> bytes | None:
    """Return the bytes to hash for a value that contains only built-in JSON types.

    This is a fast path. Both `None` and an exception mean that it does not support the value.
    """
    # This loop also checks the depth and the size, as `check_shape` does, before msgspec sees the value. It allows one
    # more level, for the list that holds the arguments of a command.
    pending: list[tuple[Collection[Any], int]] = [((value,), 0)]
    has_whole_float = False
    unchecked_parts = chars = 0
    while pending:
        items, depth = pending.pop()
        if depth > VALUE_DEPTH_MAX + 1:
            return None
        if unchecked_parts <= _UNCHECKED_PARTS_MAX:
            unchecked_parts += len(items)
            if unchecked_parts > _UNCHECKED_PARTS_MAX:
                check_shape(value, is_stored=False)
        for item in items:
            kind = type(item)
            if kind is str:
                chars += len(item)
            elif kind is int or kind is bool or item is None:
                continue
            elif kind is dict:
                chars += len("".join(item))  # raises unless all keys are strings
                pending.append((item.values(), depth + 1))
            elif kind is list:
                pending.append((item, depth + 1))
            elif kind is float and math.isfinite(item):
                has_whole_float |= item.is_integer()
            else:
                return None
            if chars > HASHED_BYTES_MAX:
                return None
    form = encode_sorted(value)
    return encode_sorted(msgspec.json.Decoder(float_hook=normalize_float).decode(form)) if has_whole_float else form


def canonical_form(value: Any, encoder: Encoder, path: Path = ()) -> bytes:
    """Return the canonical form of a value, or raise `ValueRejectedError`."""
    if len(path) > VALUE_DEPTH_MAX:
        raise ValueRejectedError(TOO_DEEP)
    if (scalar := _scalar_form(value)) is not None:
        return scalar
    if isinstance(value, dict):
        forms = {key: canonical_form(item, encoder, key_path(path, key)) for key, item in value.items()}
        if all(isinstance(key, str) for key in forms):
            return encode_sorted({str.__str__(key): msgspec.Raw(form) for key, form in forms.items()})
        return _labelled("map", sorted(canonical_form(key, encoder, path) + b":" + form for key, form in forms.items()))
    if isinstance(value, list | tuple | set | frozenset):
        items = [canonical_form(item, encoder, (*path, index)) for index, item in enumerate(value)]
        if isinstance(value, list):
            return b"[%b]" % b",".join(items)
        return _labelled("tuple", items) if isinstance(value, tuple) else _labelled("set", sorted(items))
    try:
        content = _content_form(value, encoder, path)
    except ValueRejectedError:
        if not isinstance(value, dt.timedelta):
            raise
        # This is a subclass, such as pendulum's. One that the encoder supports must keep the form that it gets there.
        return canonical_form(plain_duration(value), encoder, path)
    # A tag survives the renaming of its class. pydantic appends type arguments to the name, but `==` ignores them.
    name = struct_tag(type(value)) or type(value).__name__.partition("[")[0]
    return _labelled("object", [encode_sorted(name), content])


def _content_form(value: Any, encoder: Encoder, path: Path) -> bytes:
    cls = value.__class__
    if (fields := model_fields(cls)) is not None:
        ignored = {field.name for field in fields if not field.compared}
        values = field_values(value).items()
        content = {name: item for name, item in values if name not in ignored and item is not msgspec.UNSET}
        try:
            return canonical_form(with_stored_names(value, content), encoder.for_fields_of(cls), path)
        except ValueRejectedError:
            if not is_pydantic(cls):  # a pydantic model may have its own serializer for the field
                raise
    return canonical_form(value.value if isinstance(value, Enum) else encoder.to_json(value, path), encoder, path)


def _scalar_form(value: object) -> bytes | None:
    match value:
        case None | bool():
            return encode_sorted(value)
        case str():
            return encode_sorted(str.__str__(value))
        case int():
            return b"%d" % value
        case float():
            return encode_sorted(normalize_float(value)) if math.isfinite(value) else b"float(%f)" % value
        case Decimal():
            return _decimal_form(value)
        case bytes() | bytearray() | memoryview() | msgspec.Raw():
            return _labelled("bytes", [encode_sorted(bytes(value))])
        case dt.datetime() if value.utcoffset() is not None:
            return _labelled("instant", [encode_sorted(since_epoch(value))])
        case dt.time() if value.utcoffset() is not None:
            return _labelled("time", [encode_sorted(since_epoch(dt.datetime.combine(UNIX_EPOCH, value)))])
        case _:
            return None


def _decimal_form(value: Decimal) -> bytes | None:
    if not value.is_finite() or float(value) == value:
        return _scalar_form(float(value))
    if value == value.to_integral_value() and value.adjusted() < _INTEGER_DIGITS_MAX:
        return _scalar_form(int(value))
    # `Decimal.normalize` would round to the precision of the current context.
    sign, digits, _ = value.as_tuple()
    return f"decimal({sign},{''.join(map(str, digits)).rstrip('0')},{value.adjusted()})".encode()


def _labelled(label: str, parts: Iterable[bytes]) -> bytes:
    return b"%b(%b)" % (label.encode(), b",".join(parts))
