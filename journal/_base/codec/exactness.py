"""Checks that code cannot tell a value from its decoded copy, which `Reducer(copy=False)` relies on.

`comparison` only checks that the copy has the same content. The values here must have passed that check, so they have
no cycles, and their leaves equal those of their copies.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import marshal
from collections import deque
from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from msgspec import UnsetType

from journal._base.codec import types as codec_types
from journal._base.codec.comparison import MARSHAL_VERSION
from journal._base.codec.errors import Path, format_path, key_path, rejected

_PLAIN: Final = (codec_types.SCALARS | {UnsetType}) - {bytearray, dt.datetime, dt.time}
"""The classes that are immutable and have no time zone. A container of only these needs no call for each item."""
_MISSING: Final = object()
_ATTRS_HASH: Final = "_attrs_cached_hash"


def check_exact(value: Any, copy: Any, path: Path = ()) -> None:
    """Raise `ValueRejectedError` if a part of the copy has another type or time zone, or lacks an attribute."""
    cls = type(value)
    if cls is not type(copy):
        name = type(copy).__name__
        raise rejected(value, path, f"would read back as {name!r}", f"convert it to {name!r}")
    if cls in _PLAIN or _have_same_builtins(value, copy):
        return
    if isinstance(value, dict | set | frozenset):
        _check_keys(value, copy, path)
    elif isinstance(value, list | tuple | deque):
        for index, (item, copied) in enumerate(zip(value, copy, strict=True)):
            check_exact(item, copied, (*path, index))
    elif isinstance(value, dt.datetime | dt.time):
        # JSON keeps only the offset. A zone whose offset can change has none without a date.
        if value.tzinfo is not None and value.tzinfo.utcoffset(None) is None:
            raise rejected(value, path, "would read back without its time zone", "convert it to UTC")
    elif codec_types.model_fields(value.__class__) is not None:
        copied_fields = codec_types.field_values(copy)
        for name, item in codec_types.field_values(value).items():
            check_exact(item, copied_fields[name], key_path(path, name))
        _check_attributes(value, copy, path)


def _have_same_builtins(value: Any, copy: Any) -> bool:
    """Return true only if both have the same built-in types throughout. This is a shortcut that stays in C."""
    try:
        return marshal.dumps(value, MARSHAL_VERSION) == marshal.dumps(copy, MARSHAL_VERSION)
    except ValueError:  # any other class
        return False


def _check_keys(value: Any, copy: Any, path: Path) -> None:
    """Check a set or a map. The copy may have another order."""
    is_map = isinstance(value, dict)
    copied_keys = {key: key for key in copy}
    if copied_keys.keys() != set(value):
        kind = "keys" if is_map else "items"
        raise rejected(value, path, f"would read back with other {kind}", "convert them to the declared type")
    for key in value:
        check_exact(key, copied_keys[key], (*path, None))
        if is_map:
            check_exact(value[key], copy[key], key_path(path, key))


def _check_attributes(model: Any, copy: Any, path: Path) -> None:
    """Check the attributes that are not fields, such as a filled `cached_property`."""
    copied = _other_attributes(copy)
    for name, item in _other_attributes(model).items():
        if not _is_equal(item, copied.get(name, _MISSING)):
            advice = "declare it as a field, or compute it in a property without a cache"
            raise rejected(model, path, f"would read back without its attribute {name!r}", advice)


def _is_equal(first: Any, second: Any) -> bool:
    try:
        return bool(first == second)
    except Exception:  # noqa: BLE001 - an attribute can hold anything, such as an array or a cycle
        return False


def _other_attributes(model: Any) -> dict[str, Any]:
    attributes = dict(getattr(model, "__dict__", ()))
    for name in _slots(model.__class__):
        with contextlib.suppress(AttributeError):
            attributes[name] = object.__getattribute__(model, name)  # `getattr` would fill a cached property of attrs.
    for field in codec_types.model_fields(model.__class__) or ():
        attributes.pop(field.name, None)
    return {name: item for name, item in attributes.items() if not _is_bookkeeping(name)}


@functools.lru_cache(codec_types.CACHED_TYPES_MAX)
def _slots(cls: Any) -> list[str]:
    """Return the names of a model's slots that are not fields."""
    fields = {field.name for field in codec_types.model_fields(cls) or ()}
    names = chain.from_iterable(vars(base).get("__slots__", ()) for base in cls.__mro__)
    return [name for name in names if name not in fields and not _is_bookkeeping(name)]


def _is_bookkeeping(name: str) -> bool:
    """Return whether an attribute belongs to Python or to the library of the model, as `__orig_class__` does."""
    return name.startswith("__") or name == _ATTRS_HASH


def check_unshared(value: Any) -> dict[int, Path]:
    """Raise `ValueRejectedError` if a mutable object is in two places. Return the path of each one by its `id`."""
    paths: dict[int, Path] = {}
    for part, path in _mutable_parts(value):
        if id(part) in paths:
            first = format_path(paths[id(part)])
            raise rejected(part, path, f"is the same object as at {first}", "copy it, or make it immutable")
        paths[id(part)] = path
    return paths


def check_no_constants(paths: dict[int, Path], other: Any) -> None:
    """Raise `ValueRejectedError` if `other` has an object that `check_unshared` found in a value that still exists."""
    for part, _ in _mutable_parts(other):
        if id(part) in paths:
            raise rejected(
                part, paths[id(part)], "is a constant that other states share", "copy it, or make it immutable"
            )


def _mutable_parts(value: Any) -> Iterator[tuple[Any, Path]]:
    """Yield the mutable objects of a value with their paths, once for each place, and the outer ones first."""
    pending: deque[tuple[Any, Path]] = deque([(value, ())])
    while pending:
        part, path = pending.popleft()
        if type(part) in _PLAIN:
            continue
        if _is_mutable(part.__class__):
            yield part, path
        if isinstance(part, dict):
            if not _PLAIN.issuperset(map(type, part.values())):
                pending += [(item, key_path(path, key)) for key, item in part.items()]
        elif isinstance(part, list | tuple | deque | set | frozenset):
            if not _PLAIN.issuperset(map(type, part)):
                is_ordered = not isinstance(part, set | frozenset)
                pending += [(item, (*path, index if is_ordered else None)) for index, item in enumerate(part)]
        elif codec_types.model_fields(part.__class__) is not None:
            pending += [(item, key_path(path, name)) for name, item in codec_types.field_values(part).items()]


@functools.lru_cache(codec_types.CACHED_TYPES_MAX)
def _is_mutable(cls: Any) -> bool:
    """Return whether a model is not declared frozen, or another class is not hashed by its value."""
    if codec_types.model_fields(cls) is None:
        return cls.__hash__ in (None, object.__hash__)
    if config := getattr(cls, "__struct_config__", None) or getattr(cls, "__dataclass_params__", None):
        return not config.frozen
    if hasattr(cls, "__pydantic_fields__"):
        return not cls.model_config.get("frozen")
    return bool(cls.__setattr__.__name__ != "_frozen_setattrs")  # Before version 25.4, attrs has no other sign of it.
