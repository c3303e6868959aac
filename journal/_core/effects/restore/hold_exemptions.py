"""Records the functions whose calls a group of logged calls no longer holds, after the answer `"as-new"`."""

from __future__ import annotations

from typing import Final

from journal import _store
from journal._core.effects.restore.logged_calls import family_group
from journal._format.packing import digest

_GROUP_BYTES: Final = len(family_group(""))


def is_released(function: str, listed: _store.Row | None) -> bool:
    """Return whether the row under `list_key` releases a function."""
    return function in _functions(listed)


def adding(reader: _store.Reader, group: bytes, function: str) -> tuple[bytes, bytes]:
    """Return the change that adds a function to a group's list."""
    key = list_key(group)
    (listed,) = reader.get([key])
    return key, _store.encode(sorted({*_functions(listed), function}))


def blocker_of(group: bytes, function: str) -> bytes:
    """Return the blocker that ends when a function is added to a group's list."""
    return group + digest(function.encode())


def group_of(blocker: bytes) -> bytes | None:
    """Return the group of a result of `blocker_of`, or `None` for any other blocker."""
    names_function = blocker.startswith(_store.LOGGED_GROUPS) and len(blocker) > _GROUP_BYTES
    return blocker[:_GROUP_BYTES] if names_function else None


def ended_blockers(reader: _store.Reader, group: bytes) -> list[bytes]:
    """Return the blockers of the functions in a group's list."""
    (listed,) = reader.get([list_key(group)])
    return [blocker_of(group, function) for function in _functions(listed)]


def list_key(group: bytes) -> bytes:
    return group + _store.pack_u64(0)  # A scan of the group's members starts at position 1.


def _functions(listed: _store.Row | None) -> list[str]:
    return _store.decode_row(listed, list[str]) if listed else []
