"""Checks of a value's nesting and size that do not recurse.

msgspec, pydantic and `marshal` recurse on the C stack. In a thread with a small stack, they crash the process before
Python raises `RecursionError`. So they receive only values and JSON whose depth is known to be within the limit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from enum import Enum
from itertools import accumulate
from operator import length_hint
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple

from journal._base.codec.columns import LEAVES, MANY_ITEMS, SETS, Columns, columns_of
from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.types import model_fields
from journal._base.support.sizes import HASHED_BYTES_MAX, VALUE_DEPTH_MAX, VALUE_PARTS_MAX, WRITE_BYTES_MAX

TOO_DEEP: Final = f"value is nested deeper than {VALUE_DEPTH_MAX} levels"

_SIZED_LEAVES: Final = frozenset({str, bytes, bytearray, memoryview})
_FEW_CONTAINERS: Final = 8
"""The keys of so few dicts on one level aren't counted, which would make small events 15% slower to encode."""
_NOT_STRUCTURE: Final = bytes(byte for byte in range(256) if byte not in b'[]{}"')
_DEPTH_CHANGE: Final = dict(zip(b"[{]}", (1, 1, -1, -1), strict=True))


def check_shape(value: Any, *, is_stored: bool) -> bool:
    """Check that a value is small enough to try encoding it, and return whether msgspec may receive it.

    The result is false if the value is nested too deeply, or has a class that is not known here. A value that isn't
    stored is only hashed. It may have more text, and the fields that `==` ignores don't count.

    Raises:
        ValueRejectedError: The value is so large that encoding it could exhaust the memory, or never end.
    """
    # Most events are flat, and this shortcut halves the cost for them.
    fields = value.values() if type(value) is dict else astuple(value) if isinstance(value, Struct) else (value,)
    if LEAVES.issuperset(map(type, fields)) and sum(map(length_hint, fields)) <= WRITE_BYTES_MAX:
        return True

    # Visit a level at a time, and each container once for its level, however often it occurs there. Otherwise 40 nested
    # pairs of one list, as YAML's aliases can make, would take 2**40 steps.
    level: Collection[list[Any]] = [[(value,), (), 1]]  # a container's items, its keys, and how often it occurs
    parts = chars = 0
    chars_max = WRITE_BYTES_MAX if is_stored else HASHED_BYTES_MAX
    is_known = True
    may_use_columns = is_stored
    whole_structs: set[type] = set()  # These store all their fields. Asking a class for that is slow.
    for depth in range(VALUE_DEPTH_MAX + 1):
        below: dict[int, list[Any]] = {}
        is_wide = len(level) > _FEW_CONTAINERS
        for items, keys, occurrences in level:
            if may_use_columns and len(items) >= MANY_ITEMS:
                if (columns := columns_of(value)) is not None and _text_size(columns) <= WRITE_BYTES_MAX:
                    return SETS.isdisjoint(columns)
                may_use_columns = False
            # Keys only matter if they're repeated, by one dict that occurs often or by many that share them.
            own_chars = sum(map(length_hint, keys)) if keys and (occurrences > 1 or is_wide) else 0
            for item in items:
                kind = type(item)
                if kind in LEAVES:
                    if kind in _SIZED_LEAVES:
                        own_chars += len(item)
                elif (identity := id(item)) in below:
                    below[identity][2] += occurrences
                elif kind is dict:
                    below[identity] = [item.values(), item, occurrences]
                elif kind is list or isinstance(item, tuple):
                    below[identity] = [item, (), occurrences]
                elif kind in whole_structs or (isinstance(item, Struct) and not item.__struct_config__.omit_defaults):
                    whole_structs.add(kind)
                    below[identity] = [astuple(item), (), occurrences]
                elif not (isinstance(item, Enum) and type(item.value) in LEAVES):
                    children, is_complete = _children(item, is_stored=is_stored)
                    below[identity] = [children, (), occurrences]
                    is_known &= is_complete
            parts += len(items) * occurrences
            chars += own_chars * occurrences
        contains_itself = depth > 0 and id(value) in below
        if contains_itself or parts > VALUE_PARTS_MAX or chars > chars_max:
            raise ValueRejectedError(TOO_DEEP) if contains_itself else _too_large(parts, chars_max)
        if not below:
            return is_known
        level = below.values()
    return False


def _too_large(parts: int, chars_max: int) -> ValueRejectedError:
    """Return the error for a value that has too many parts, or else too much text."""
    if parts > VALUE_PARTS_MAX:
        return ValueRejectedError(
            f"value is too large: it has over {VALUE_PARTS_MAX:,} parts, counting every use of a shared part",
            "check it for a cycle, or for nested references to one object, such as YAML's aliases",
        )
    return ValueRejectedError(
        f"value is too large: it has over {chars_max:,} bytes of text",
        "store large content elsewhere, and refer to it by an ID",
    )


def _text_size(columns: Columns) -> int:
    """Return at least the amount of text that `check_shape` would count item by item."""
    return sum(sum(map(len, columns.get(cls, ()))) for cls in _SIZED_LEAVES)


def _children(item: Any, *, is_stored: bool) -> tuple[Collection[Any], bool]:
    """Return the parts of a less common value that will be encoded, and whether msgspec would visit only those."""
    if (fields := model_fields(item.__class__)) is None:
        if isinstance(item, dict):
            return item.values(), False
        if isinstance(item, str):  # a subclass, such as Django's `SafeString`
            return (str.__str__(item),), False
        return item if isinstance(item, list | set | frozenset | deque) else (), False
    children, is_complete = [], True
    for field in fields:
        if field.is_excluded or not (is_stored or field.compared):
            is_complete = False
        elif (child := getattr(item, field.name, None)) is not field.omitted:
            children.append(child)
    children += (getattr(item, "__pydantic_extra__", None) or {}).values()
    return children, is_complete


def check_json_depth(data: bytes) -> None:
    """Raise `ValueRejectedError` if JSON text is nested too deeply. The text need not be valid."""
    punctuation = data.translate(None, _NOT_STRUCTURE)
    if punctuation.count(b"[") + punctuation.count(b"{") <= VALUE_DEPTH_MAX:
        return
    if b"\\" in data:
        punctuation = data.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_STRUCTURE)
    outside_strings = b"".join(punctuation.replace(b'""', b"").split(b'"')[::2])
    if len(outside_strings.replace(b"{}", b"")) < VALUE_DEPTH_MAX:  # Flat objects add only one level to the rest.
        return
    if max(accumulate(map(_DEPTH_CHANGE.__getitem__, outside_strings)), default=0) > VALUE_DEPTH_MAX:
        raise ValueRejectedError(TOO_DEEP)
