"""What a long list of effects says about each one, read a page at a time."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from journal._base.codec.keys import encode_key
from journal._base.format.records import INTENT, OperationRecord
from journal._base.primitives.rows import pages
from journal._base.storage import Reader, read_together
from journal._engine.effects.ledger import State, is_found, is_open, may_have_happened
from journal._engine.effects.reading import read_effects
from journal._engine.log.reading import records_at
from journal._ops.reports.effect_states import idle_state
from journal._ops.retention.history import event_position_in_key
from journal.values import EffectRecord


class Summary(NamedTuple):
    """The name of an effect's state, and the ID of its event if it has one."""

    state: str
    op_id: str | None


def summarize(reader: Reader, listed: list[EffectRecord]) -> dict[int, Summary]:
    """Return summaries of some effects by their positions.

    This leaves out an open effect, whose state depends on its process and its consumer, and one that has changed or was
    pruned since it was listed.
    """
    states = read_effects(reader, [encode_key(record.key) for record in listed])
    closed = [
        (record, state)
        for record, state in zip(listed, states, strict=True)
        if state and state.position == record.position and state.record.phase is not INTENT and not is_open(state)
    ]
    op_ids = _event_ids(reader, [state for _, state in closed])
    return {
        record.position: Summary(
            idle_state(record, is_found=is_found(state.record), may_have_happened=may_have_happened(state.record)),
            op_ids[record.position],
        )
        for record, state in closed
    }


def _event_ids(reader: Reader, states: list[State]) -> dict[int, str | None]:
    """Return the ID of each effect's event, or `None` if it has none, by the effect's position."""
    events = {state.position: state.record.event_position for state in states}
    for page in pages(state for state in states if not state.record.event_position):
        reads = [partial(event_position_in_key, encoded_key=state.record.key) for state in page]
        events.update(zip((state.position for state in page), read_together(reader, *reads), strict=True))
    op_ids = {
        position: row.record.op_id
        for position, row in records_at(reader, filter(None, events.values()))
        if isinstance(row.record, OperationRecord)
    }
    return {position: op_ids.get(event) for position, event in events.items()}
