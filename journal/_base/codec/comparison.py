"""Checks that a decoded value has the content and the types of the value that was encoded."""

from __future__ import annotations

import datetime as dt
import re
from decimal import Decimal
from enum import Enum
from itertools import chain, compress, repeat
from operator import is_
from typing import Any, Final
from uuid import UUID

import msgspec

from journal._base.codec import types as codec_types
from journal._base.codec.encoding import Encoder, encode_json
from journal._base.codec.errors import Path, ValueRejectedError, format_path, key_path, rejected
from journal._base.codec.names import CLASS_FIELD, class_names
from journal.values import Cursor

MARSHAL_VERSION: Final = 2
"""`marshal` is used only to compare values and their exact types. Later versions also depend on object identity."""
_DECLARE: Final = "declare its exact type in events=, returns= or Reducer.type"
_CHANGED: Final = "would not read back equal"
_BELOW_MICROSECONDS: Final = re.compile(r"[.,]\d{6}0*[1-9]")


def are_identical(values: list[Any], decoded: list[Any]) -> bool:
    """Return true only if two lists are equal and have the same types at every depth.

    This is a shortcut for `check_preserved`, and returns false for classes that it does not know. It compares all
    instances of a class together, so that a large state does not need a Python call for each item.
    """
    classes: list[Any] = list(map(type, values))
    if classes != list(map(type, decoded)):
        return False
    if codec_types.SCALARS.issuperset(classes):
        return values == decoded
    distinct, left, right = set(classes), values, decoded
    for cls in distinct:
        if len(distinct) > 1:
            selected = list(map(is_, classes, repeat(cls)))
            left, right = list(compress(values, selected)), list(compress(decoded, selected))
        if cls in codec_types.SCALARS or issubclass(cls, Enum):
            is_same = left == right
        elif cls in (set, frozenset):
            is_same = _are_identical_sets(left, right)
        elif (children := _children(cls, left)) is not None:
            is_same = are_identical(children, _children(cls, right) or [])
        else:  # an unknown class
            is_same = False
        if not is_same:
            return False
    return True


def _are_identical_sets(left: list[Any], right: list[Any]) -> bool:
    classes = set(map(type, chain(*left, *right)))
    # Otherwise equal sets could differ in their types, as `{1}` and `{True}` do.
    has_one_scalar_class = len(classes) <= 1 and classes <= codec_types.SCALARS
    return has_one_scalar_class and left == right


def _children(cls: Any, instances: list[Any]) -> list[Any] | None:
    if cls in (list, tuple):
        return [*map(len, instances), *chain(*instances)]
    if cls is dict:
        return [*map(len, instances), *chain(*instances), *chain(*map(dict.values, instances))]
    if (fields := codec_types.model_fields(cls)) is None:
        return None
    names = [field.name for field in fields]
    if hasattr(cls, "__pydantic_fields__"):
        names += "__pydantic_extra__", "__pydantic_private__"
    return list(chain(*(map(getattr, instances, repeat(name), repeat(msgspec.UNSET)) for name in names)))


def is_preserved(value: Any, decoded: Any, encoder: Encoder) -> bool:
    """Return whether `check_preserved` passes."""
    try:
        check_preserved(value, decoded, encoder)
    except ValueRejectedError:
        return False
    return True


def check_preserved(value: Any, decoded: Any, encoder: Encoder, path: Path = ()) -> None:
    """Raise `ValueRejectedError` unless each part of a value is unchanged, or is plain JSON converted without loss."""
    if type(value) is Cursor:  # the journal returns these, so it also accepts them
        value = int(value)
    cls, target = value.__class__, decoded.__class__
    if cls is not target:
        _check_conversion(value, decoded, encoder, path)
    elif isinstance(value, dict):
        _check_map(value, decoded, encoder, path)
    elif isinstance(value, list | tuple | set | frozenset):
        _check_items(value, decoded, encoder, path)
    elif codec_types.model_fields(cls) is not None:
        values = codec_types.field_values(value)
        _check_fields(values, codec_types.field_values(decoded), encoder.for_fields_of(cls), path, model=value)
        if getattr(value, "__pydantic_private__", None) != getattr(decoded, "__pydantic_private__", None):
            raise rejected(value, path, "would lose its private attributes")
    elif cls is dt.datetime:
        # `==` is always false across time zones in the hour that repeats at the end of daylight saving time.
        if (value.utcoffset() is None) != (decoded.utcoffset() is None) or value - decoded:
            raise rejected(value, path, _CHANGED)
    else:
        # A hooked class may have no `==`, or an elementwise one as in NumPy.
        is_equal = value is decoded or cls.__eq__(value, decoded)
        if not isinstance(is_equal, bool):
            is_equal = encoder.to_json(value) == encoder.to_json(decoded) and (
                not hasattr(is_equal, "all") or is_equal.all()
            )
        if not is_equal:
            raise rejected(value, path, _CHANGED)


def _check_map(value: dict[Any, Any], decoded: dict[Any, Any], encoder: Encoder, path: Path) -> None:
    if all(type(key) is str for key in chain(value, decoded)):
        _check_fields(value, decoded, encoder, path)
        return
    for (key, item), (decoded_key, decoded_item) in zip(value.items(), decoded.items(), strict=False):
        if not is_preserved(key, decoded_key, encoder):
            name = type(key).__name__
            raise ValueRejectedError(
                f"key of type {name!r} in {format_path(path)} would read back as {type(decoded_key).__name__!r}",
                f"{_DECLARE}, such as dict[{name}, {type(item).__name__}]",
            )
        check_preserved(item, decoded_item, encoder, key_path(path, key))
    if len(value) != len(decoded):
        raise rejected(value, path, "has keys that would be merged")


def _check_fields(
    values: dict[str, Any], decoded: dict[str, Any], encoder: Encoder, path: Path, model: Any = None
) -> None:
    for name, item in values.items():
        if name not in decoded:
            raise rejected(item, key_path(path, name), "would be lost, because the declared type has no such field")
        try:
            check_preserved(item, decoded[name], encoder, key_path(path, name))
        except ValueRejectedError as error:
            if not _has_unvalidated_default(model, name):
                raise
            raise ValueRejectedError(
                error.problem,
                *error.advice,
                f"pydantic does not validate the default of {type(model).__name__}.{name}, "
                "so if its type is already declared, set validate_default=True",
            ) from None


def _has_unvalidated_default(model: Any, name: str) -> bool:
    """Return whether a field of a pydantic model or dataclass may hold a default that pydantic has not validated."""
    field = getattr(model, "__pydantic_fields__", {}).get(name)
    was_passed = name in getattr(model, "model_fields_set", ())
    if field is None or field.is_required() or was_passed:
        return False
    if field.validate_default is not None:
        return not field.validate_default
    config: Any = getattr(model, "model_config", None) or getattr(model, "__pydantic_config__", {})
    return not config.get("validate_default")


def _check_items(value: Any, decoded: Any, encoder: Encoder, path: Path) -> None:
    if len(value) != len(decoded):
        raise rejected(value, path, "would read back with a different number of items")
    if isinstance(decoded, set | frozenset):
        # Sorting usually puts each item's match last in `unmatched`, where the search starts.
        value, unmatched = (sorted(items, key=lambda x: encode_json(encoder.to_json(x))) for items in (value, decoded))
        for item in reversed(value):
            matches = (i for i in reversed(range(len(unmatched))) if is_preserved(item, unmatched[i], encoder))
            if (match := next(matches, None)) is None:
                raise rejected(item, (*path, None), "would read back with a different value or type", _DECLARE)
            del unmatched[match]
    else:
        for index, item in enumerate(value):
            check_preserved(item, decoded[index], encoder, (*path, index))


def _check_conversion(value: Any, decoded: Any, encoder: Encoder, path: Path) -> None:
    cls, target = type(value), decoded.__class__
    fields, encoder = codec_types.model_fields(target), encoder.for_fields_of(target)
    problem = f"would read back as {target.__name__!r}"
    if cls not in (*codec_types.JSON_SCALARS, list, dict):
        raise rejected(value, path, problem, f"{_DECLARE}, or convert it to plain JSON")
    if getattr(decoded, "__pydantic_root_model__", False):
        check_preserved(value, decoded.root, encoder, path)
    elif cls is dict and fields is not None:
        values = codec_types.field_values(decoded)
        aliases = {field.json_name: values[field.name] for field in fields}
        for name, info in getattr(target, "__pydantic_fields__", {}).items():
            choices = getattr(info.validation_alias, "choices", [info.validation_alias])
            aliases |= {alias: values[name] for alias in choices if isinstance(alias, str)}
        if value.get(CLASS_FIELD) in class_names(target):
            aliases.setdefault(CLASS_FIELD, value[CLASS_FIELD])
        _check_fields(value, codec_types.struct_tag(target) | values | aliases, encoder, path)
    elif cls is list and fields is not None and codec_types.is_array_like(target):
        items = [*codec_types.struct_tag(target).values(), *codec_types.field_values(decoded).values()]
        _check_items(value, items[: len(value)], encoder, path)
    elif cls is list and isinstance(decoded, tuple | set | frozenset):
        _check_items(value, decoded, encoder, path)
    elif target not in (*codec_types.SCALARS, list, dict):  # an enum, a pydantic type or a hooked type
        check_preserved(value, encoder.to_json(decoded, path), encoder, path)
    elif not _is_same_scalar(value, decoded):
        raise rejected(value, path, f"{problem} with different content")


def _is_same_scalar(value: Any, decoded: Any) -> bool:
    if type(value) in (int, float):
        if isinstance(decoded, Decimal):
            return Decimal(repr(value)) == decoded
        return type(decoded) in (int, float) and value == decoded
    if type(value) is not str:
        return False
    if isinstance(decoded, dt.datetime | dt.time | dt.timedelta):
        return _BELOW_MICROSECONDS.search(value) is None
    return isinstance(decoded, Decimal | UUID | bytes | bytearray) or (
        type(decoded) in (int, float, dt.date) and value == str(decoded)
    )
