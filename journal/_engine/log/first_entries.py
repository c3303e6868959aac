"""Outbox entries that start a reducer's stream, such as that of a saga. Two items of their metadata mark them.

Only a handle with that reducer may drain such an entry. Any other would refuse it, or store it without a check.

Two transactions can't see each other's entries, so both may start one stream. Their events can differ without any
mistake, because they have other actors or come from other releases. One field decides whether the second is a repeat.
"""

from __future__ import annotations

from typing import Final

import msgspec

from journal._base.format.records import OutboxRow
from journal._base.storage import Reader
from journal._engine.log import append
from journal._engine.log.hooks import Hooks
from journal._engine.log.metadata import decode_metadata
from journal._engine.log.outbox_entries import decode_value
from journal.values import Committed

_REDUCER: Final = "$reducer"
_IDENTITY: Final = "$identity"


def mark(prefix: str, field: str) -> dict[str, str]:
    """Return the metadata of an entry for the reducer with a prefix. Events with an equal `field` are the same."""
    return {_REDUCER: prefix, _IDENTITY: field}


def is_marked(entry: OutboxRow) -> bool:
    """Return whether an entry starts a reducer's stream."""
    return _REDUCER in decode_metadata(entry.metadata)


def without_mark(metadata: bytes) -> bytes:
    """Return the metadata with which an entry's event is stored."""
    items = decode_metadata(metadata)
    if _REDUCER not in items:
        return metadata
    kept = {name: text for name, text in items.items() if name not in (_REDUCER, _IDENTITY)}
    return msgspec.json.encode(kept) if kept else b""


def lacks_reducer(hooks: Hooks, entry: OutboxRow) -> bool:
    """Return whether an entry has to wait for another handle."""
    prefix = decode_metadata(entry.metadata).get(_REDUCER)
    return prefix is not None and all(each.reducer.prefix != prefix for each in hooks.aggregates)


def is_repeat(hooks: Hooks, entry: OutboxRow, reader: Reader) -> bool:
    """Return whether a marked entry means the same as the stored event that has its ID."""
    field = decode_metadata(entry.metadata).get(_IDENTITY)
    stored = append.find(reader, hooks, entry.stream, entry.op_id) if field else None
    if field is None or not isinstance(stored, Committed) or not hasattr(stored.data, field):
        return False
    return bool(getattr(stored.data, field) == getattr(decode_value(hooks.schema, entry.payload), field, None))
