"""A view of a large value that lets a check look at all instances of a class together.

A Python call for each item would be most of the cost of checking a large state. The checks use this view only to
confirm that they have nothing to do. In any other case they visit each item, and only that visit can reject a value.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from enum import Enum
from itertools import chain, compress, repeat
from operator import is_, itemgetter
from types import NoneType
from typing import Any, Final

from msgspec import UNSET, UnsetType

from journal._base.codec.types import SCALARS, is_secret, model_fields
from journal._base.support.sizes import VALUE_DEPTH_MAX

Columns = dict[type, list[Any]]
"""The parts of a value by their exact class, including the keys of dicts. A shared part is listed for each use."""
_Column = tuple[type, list[Any]]

LEAVES: Final = SCALARS | {UnsetType}
SETS: Final = frozenset({set, frozenset})
MANY_ITEMS: Final = 64
"""The length from which a container is faster to check by columns than item by item."""

_KEYS: Final = SCALARS - {NoneType, bool}
_CONTAINERS: Final = SETS | {list, tuple, dict}
# These limits bound the work that is wasted on a cycle, or on nested references to one object.
_LEVELS_MAX: Final = 8
_PARTS_MAX: Final = 2**20


def columns_of(value: Any, depth: int = 0) -> Columns | None:
    """Return all parts of a value, or `None` if it is deep, huge or unusual. `depth` counts the levels around it.

    A result shows that the value is within the depth limit, and has only scalars, enums of scalars, built-in
    containers and ordinary models. In particular, it has no secret, and JSON has a form for each class of key.
    """
    columns: Columns = {}
    level, room = _by_class([value]), _PARTS_MAX
    for _ in range(min(_LEVELS_MAX, VALUE_DEPTH_MAX - depth)):
        below: list[_Column] = []
        for cls, instances in level:
            columns.setdefault(cls, []).extend(instances)
            if cls in LEAVES:
                continue
            room -= sum(map(len, instances)) if cls in _CONTAINERS else len(instances) * len(model_fields(cls) or ())
            if room < 0 or (children := _children(cls, instances)) is None:
                return None
            below += children
        if not below:
            return columns
        level = below
    return None


def _by_class(*lists: list[Any]) -> list[_Column]:
    """Split each list into columns. This is fastest if all the items of a list have one class."""
    columns: list[_Column] = []
    for items in lists:
        classes = list(map(type, items))
        if classes and classes.count(classes[0]) == len(classes):
            columns.append((classes[0], items))
        else:
            columns += [(cls, list(compress(items, map(is_, classes, repeat(cls))))) for cls in set(classes)]
    return columns


def _children(cls: Any, instances: list[Any]) -> list[_Column] | None:
    """Return what some instances of a class contain, or `None` if they are unusual."""
    if cls is dict:
        return _keys_and_values(instances)
    if cls in _CONTAINERS:
        return _by_class(list(chain.from_iterable(instances)))
    fields = model_fields(cls)
    if is_secret(cls) or issubclass(cls, Mapping | list | tuple | set | frozenset | deque):
        return None
    if issubclass(cls, Enum):
        members = dict(zip(map(id, instances), instances, strict=True)).values()  # An enum's hash is slow.
        return [] if all(type(member.value) in LEAVES for member in members) else None
    if fields is None or any(field.is_excluded for field in fields):
        return None
    if any(map(getattr, instances, repeat("__pydantic_extra__"), repeat(None))):
        return None
    return _by_class(*[list(map(getattr, instances, repeat(field.name), repeat(UNSET))) for field in fields])


def _keys_and_values(dicts: list[dict[Any, Any]]) -> list[_Column] | None:
    keys = _by_class(list(chain.from_iterable(dicts)))
    if not _KEYS.issuperset(map(itemgetter(0), keys)):
        return None
    values = list(chain.from_iterable(map(dict.values, dicts)))
    # Many dicts with the same few keys are records, in which all values of a key usually have one class.
    width = len(dicts[0])
    if 0 < width < len(dicts) and width * len(dicts) == len(values):
        return keys + _by_class(*[values[start::width] for start in range(width)])
    return keys + _by_class(values)
