"""Reads an event again after one of its turn's `Preconditions` has rejected a commit."""

from __future__ import annotations

from journal._base import storage
from journal._base.format.records import is_erased
from journal._base.format.tables import EPOCHS, identity_key
from journal._base.primitives.requests import CursorChangedError
from journal._engine.consumers.events.effect_calls import ConsumerWork
from journal._engine.consumers.events.unfinished_effects import UnfinishedEffects
from journal._engine.effects import links
from journal._engine.effects.preconditions import Preconditions
from journal._engine.log.restores import surviving_cursor
from journal._engine.log.streams import epoch_of, read_floor
from journal.errors import CompactedCursorError


def read_again(work: ConsumerWork, unfinished: UnfinishedEffects, reader: storage.Reader) -> bool:
    """Bring an event's preconditions and its begun effects up to date. Return `False` if it has been erased.

    Raises:
        CursorChangedError: An operator has acted on the cursor, perhaps to park this event. Only the walk's caller can
            find out what that means.
        CompactedCursorError: The event has been deleted, so its effects would look new even if they have run.
    """
    event = work.committed
    preconditions: Preconditions = work.preconditions
    event_key, epoch_key = identity_key(event.stream, event.epoch, event.op_id), EPOCHS + event.stream.encode()
    keys = [event_key, epoch_key, *preconditions.fence]
    search = links.Search(event.position - 1, event.position, has_gaps=True)
    reader = storage.read_ahead(reader, lambda each: each.get(keys), *unfinished.first_reads(search))
    rows = dict(zip(keys, reader.get(keys), strict=True))

    if storage.Conflict(rows).failed(preconditions.fence):
        raise CursorChangedError
    stored = rows[event_key]
    if stored is None or stored.position != event.position:
        _raise_unless_lost(event.position, reader)
        preconditions.is_event_lost = True
    elif is_erased(stored.record):
        return False
    preconditions.epoch_position = epoch_of(rows[epoch_key]).position
    unfinished.read_event(work, search, reader)
    return True


def _raise_unless_lost(position: int, reader: storage.Reader) -> None:
    if surviving_cursor(reader, position, reader.head()) == position:
        problem = (
            f"the event at position {position} was deleted after this call had read it, so its effects cannot run. "
            "Use a saved cursor, which protects its unread events from deletion."
        )
        raise CompactedCursorError(position - 1, max(position, read_floor(reader, None)), problem=problem)
