"""The actions on a cursor, as a status lists them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import asdict, replace

from journal._base import storage
from journal._base.codec.keys import decode_key
from journal._base.format.records import ActionRow, shown_action
from journal._base.support.times import to_datetime
from journal._engine.consumers.repairs.cursor_actions import (
    Indexes,
    ListedActions,
    Listing,
    is_resolution,
    read_actions,
    read_index,
    read_lasts,
)
from journal.values.admin import CursorAction

_LISTED_MAX: Final = 1_000
"""The actions that a status lists. Dismissing a stream stores one for each of its events."""


def read_listing(reader: storage.Reader, name: str, revision: int, indexes: Indexes) -> Listing:
    """Return a cursor's parked events. Read them again only for a new revision, which may have erased a reason."""
    index = read_index(reader, name, indexes)
    listing = index.listing
    if listing is None or listing.revision != revision:
        parked = read_lasts(reader, name, index.parked, index)
        listing = Listing(revision, list(parked.values()))
        indexes[name] = replace(index, listing=listing)
    return listing


def read_history(reader: storage.Reader, name: str, revision: int, indexes: Indexes) -> tuple[CursorAction, ...]:
    """Return a cursor's newest actions, and cache them like `read_listing`."""
    index = indexes.get(name) or read_index(reader, name, indexes)
    history = index.history
    if history is None or history.revision != revision:
        actions = read_actions(reader, name, max(index.count - _LISTED_MAX, 0)) if index.count else []
        history = ListedActions(revision, tuple(map(action_of, actions)))
        indexes[name] = replace(index, history=history)
    return history.actions


def action_of(row: ActionRow) -> CursorAction:
    """Return the public form of an action."""
    key = None if row.key is None else decode_key(row.key)
    fields = {name: value for name, value in asdict(row).items() if name != "cause"}
    return CursorAction(**fields | {"action": shown_action(row.action), "at": to_datetime(row.at), "key": key})


def needs_operator(last: CursorAction) -> bool:
    """Return whether an operator has begun to repair a parked event, and nothing will finish the repair."""
    return last.action == "failed" or (last.action == "park" and is_resolution(last))


def unfinished_repairs(parked: Iterable[CursorAction], *, dismiss: bool) -> list[CursorAction]:
    """Return the events that retrying or dismissing all covers. A dismissal includes the retries that they block."""
    return [each for each in parked if needs_operator(each) or (dismiss and each.waits_for)]
