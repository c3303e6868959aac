"""Finds the stored values that a class's own code replaces when they are read, for example in `__post_init__`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from datetime import date, datetime
from decimal import Decimal, InvalidOperation
from typing import Any, Final

import msgspec

from journal._base.codec import types as codec_types
from journal._base.codec.errors import Path, ValueRejectedError
from journal._base.codec.fields import stored_parts
from journal._base.codec.payloads import TypeCodec, decode_json
from journal._base.support.sizes import VALUE_BYTES_MAX

_NUMBERS: Final = (int, float, Decimal)
ADVICE: Final = "only compute the field if it is missing, or compute it before you create the event"
_COMPARED: Final = (*_NUMBERS, str, bool, date, datetime)


def has_hooks(cls: Any) -> bool:
    """Return whether a class runs its own code when a value is decoded."""
    if codec_types.is_pydantic(cls):
        return _calls_function(codec_types.pydantic_adapter(cls).core_schema)
    has_converter = any(field.converter for field in getattr(cls, "__attrs_attrs__", ()))
    return has_converter or hasattr(cls, "__post_init__") or hasattr(cls, "__attrs_post_init__")


def _calls_function(part: object) -> bool:
    """Return whether a part of pydantic's core schema has a validator or an initializer."""
    if isinstance(part, dict):
        has_function = any(part.get(key) for key in ("function", "post_init", "custom_init"))
        return has_function or _calls_function(list(part.values()))
    return isinstance(part, list | tuple) and any(map(_calls_function, part))


def find_replaced(codec: TypeCodec, data: Any, decoded: Any) -> dict[Path, bool]:
    """Map the path of each value in plain JSON that was read as another value to whether it is a number."""
    replaced = dict(_differences(data, decoded, ()))
    if replaced:
        # A field that has its own encoding, such as euros that are stored as cents, differs in a new event too.
        with contextlib.suppress(ValueRejectedError):
            json, _ = codec.dump(decoded, VALUE_BYTES_MAX)
            for path, _ in _differences(decode_json(json), decoded, ()):
                replaced.pop(path, None)
    return replaced


def _differences(data: Any, decoded: Any, path: Path) -> Iterator[tuple[Path, bool]]:
    if type(decoded) in _COMPARED and _is_other_value(data, decoded):
        yield path, type(decoded) in _NUMBERS
    elif decoded is None and type(data) in _COMPARED:
        yield path, type(data) in _NUMBERS
    elif not isinstance(decoded, set | frozenset):  # The items of a set have lost their order.
        for part in stored_parts(data, decoded, path):
            yield from _differences(*part)


def _is_other_value(data: Any, decoded: Any) -> bool:
    try:
        return bool(msgspec.convert(data, type(decoded), strict=False) != decoded)
    except msgspec.ValidationError:  # The value was missing, or was converted to another type, or rounded.
        return type(data) in _NUMBERS and type(decoded) in _NUMBERS
    except InvalidOperation:  # A signalling NaN can't be compared with anything.
        return False
