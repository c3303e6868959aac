"""Checks of a value's nesting that do not recurse.

msgspec, pydantic and `marshal` recurse on the C stack. In a thread with a small stack, they crash the process before
Python raises `RecursionError`. So they receive only values and JSON whose depth is known to be within the limit.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from itertools import accumulate
from typing import Any, Final

import msgspec

from journal._codec.errors import ValueRejectedError
from journal._codec.types import SCALARS, model_fields
from journal._support.sizes import VALUE_DEPTH_MAX

TOO_DEEP: Final = f"value is nested deeper than {VALUE_DEPTH_MAX} levels"

_LEAVES: Final = SCALARS | {msgspec.UnsetType}
_NOT_STRUCTURE: Final = bytes(byte for byte in range(256) if byte not in b'[]{}"')
_DEPTH_CHANGE: Final = dict(zip(b"[{]}", (1, 1, -1, -1), strict=True))


def is_shallow(value: Any) -> bool:
    """Return true only if a value is within the depth limit. Return false if it has a class that is not known here."""
    # Most events are flat, and these two shortcuts halve the cost for them.
    if type(value) is dict and _LEAVES.issuperset(map(type, value.values())):
        return True
    if isinstance(value, msgspec.Struct) and _LEAVES.issuperset(map(type, msgspec.structs.astuple(value))):
        return True
    # The search is depth first, so that a cycle reaches the limit at once.
    pending: list[tuple[Iterable[Any], int]] = [((value,), 1)]
    while pending:
        items, depth = pending.pop()
        for item in items:
            kind = type(item)
            if kind in _LEAVES:
                continue
            if kind is dict:
                children = item.values()
            elif kind is list or isinstance(item, tuple):
                children = item
            elif isinstance(item, msgspec.Struct):
                children = msgspec.structs.astuple(item)
            elif isinstance(item, Enum) and type(item.value) in _LEAVES:
                continue
            elif (fields := model_fields(item.__class__)) is not None:
                children = [getattr(item, field.name, None) for field in fields]
            else:
                return False
            if depth > VALUE_DEPTH_MAX:
                return False
            pending.append((children, depth + 1))
    return True


def check_json_depth(data: bytes) -> None:
    """Raise `ValueRejectedError` if JSON text is nested too deeply. The text need not be valid."""
    punctuation = data.translate(None, _NOT_STRUCTURE)
    if punctuation.count(b"[") + punctuation.count(b"{") <= VALUE_DEPTH_MAX:
        return
    punctuation = data.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_STRUCTURE)
    outside_strings = b"".join(punctuation.replace(b'""', b"").split(b'"')[::2])
    if max(accumulate(map(_DEPTH_CHANGE.__getitem__, outside_strings)), default=0) > VALUE_DEPTH_MAX:
        raise ValueRejectedError(TOO_DEEP)
