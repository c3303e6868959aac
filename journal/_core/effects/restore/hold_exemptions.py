"""After a restore, remembers which effects an operator has allowed to run again.

A retry with `accept_changes="as-new"` exempts one function from the hold on a job and on its related jobs. Each group
of logged calls (see `logged_effects`) has one row that lists the names of its exempt functions.
"""

from __future__ import annotations

from typing import Final

from journal import _store
from journal._core.effects.restore.logged_calls import family_group
from journal._format.packing import digest

_GROUP_BYTES: Final = len(family_group(""))


def is_released(function: str, listed: _store.Row | None) -> bool:
    """Return whether an operator has allowed `function` to run. `listed` is the row under `list_key`."""
    return function in _functions(listed)


def adding(reader: _store.Reader, group: bytes, function: str) -> tuple[bytes, bytes]:
    """Return the key and the new value of the row that exempts `function`, in addition to the earlier ones."""
    key = list_key(group)
    (listed,) = reader.get([key])
    return key, _store.encode(sorted({*_functions(listed), function}))


def blocker_of(group: bytes, function: str) -> bytes:
    """Return the ID under which held jobs wait for an operator to allow `function` to run."""
    return group + digest(function.encode())


def group_of(blocker: bytes) -> bytes | None:
    """Return the group of a result of `blocker_of`, or `None` for any other blocker."""
    names_function = blocker.startswith(_store.LOGGED_GROUPS) and len(blocker) > _GROUP_BYTES
    return blocker[:_GROUP_BYTES] if names_function else None


def ended_blockers(reader: _store.Reader, group: bytes) -> list[bytes]:
    """Return the result of `blocker_of` for each function that an operator has already allowed to run."""
    (listed,) = reader.get([list_key(group)])
    return [blocker_of(group, function) for function in _functions(listed)]


def list_key(group: bytes) -> bytes:
    return group + _store.pack_u64(0)  # A scan of the group's members starts at position 1.


def _functions(listed: _store.Row | None) -> list[str]:
    return _store.decode_row(listed, list[str]) if listed else []
