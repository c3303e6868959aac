"""Whether an operator's decision about an event also stops the later ones, in a stream whose events are versions."""

from __future__ import annotations

from journal._base.format.records import ACCEPTED, ActionRow
from journal._base.storage import Reader
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.consumers.repairs.cursor_actions import Indexes, is_set_aside
from journal._engine.effects import ledger
from journal._engine.log import reading, streams


def find_set_aside(indexes: Indexes, name: str, stream: str, before: int, reader: Reader) -> ActionRow | None:
    """Return the action with which an operator has parked or dismissed an earlier event of a stream, if any."""
    index = cursor_actions.read_index(reader, name, indexes)
    if not index.numbers:
        return None
    epoch = streams.read_epoch(reader, stream)
    if epoch.last_dropped or epoch.has_erasures:  # A dismissal outlasts its version, because the work may be done.
        actions = cursor_actions.read_actions(reader, name)
        for position, last in {each.position: each for each in actions if each.stream == stream}.items():
            if last.action == "dismiss" and position is not None and epoch.start < position < before:
                return last
    earlier = (each.position for each in reading.envelopes(reader, stream, 0) if each.position < before)
    lasts = cursor_actions.read_lasts(reader, name, earlier, index)
    return next(filter(is_set_aside, lasts.values()), None)


def is_retried(last: ActionRow, reader: Reader) -> bool:
    """Return whether a version was only parked by `recover`, or because its rejected effect was done by hand."""
    state = ledger.read_effect(reader, last.key) if last.key else None
    if state is None:
        return False
    return state.record.phase is ACCEPTED or not cursor_actions.is_resolution(last)
