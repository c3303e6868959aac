"""What each consumer has left undone among the events of a stream."""

from __future__ import annotations

import contextlib
from datetime import datetime
from typing import Literal

import msgspec

from journal._base.format.records import CursorRow
from journal._base.format.stop_causes import WAITING
from journal._base.storage import Reader
from journal._base.support.times import to_due_datetime
from journal._engine.consumers.progress import deferred
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.log.cursors import read_row
from journal._ops.reports.action_lists import action_of
from journal.errors import CorruptRecordError
from journal.values.admin import CursorAction, CursorStatus


class EventState(msgspec.Struct, frozen=True):
    """Why a consumer hasn't finished an event.

    Attributes:
        name: "unhandled" and "not-ready" mean that the consumer will come to the event by itself. "set-aside" means
            that it was parked or dismissed, and perhaps retried since. "moved-past" means that the cursor was moved.
        action: The operator's last action on an event that was set aside or moved past.
        poll_at: When the consumer next asks whether the event is ready.
    """

    name: Literal["unhandled", "not-ready", "set-aside", "moved-past"]
    action: CursorAction | None = None
    poll_at: datetime | None = None


def event_states(
    reader: Reader, indexes: cursor_actions.Indexes, cursor: CursorStatus, stream: str, positions: list[int]
) -> dict[int, EventState]:
    """Return the state of each of a stream's events that a consumer hasn't finished, by position."""
    if not positions or (cursor.cursor >= max(positions) and not cursor.actions):
        return {}
    with contextlib.suppress(CorruptRecordError):  # The cursor's status reports it.
        row = read_row(reader, cursor.name)
        if row is not None and row.stream in (None, stream):
            unpassed = deferred.unpassed(reader, cursor.name, row, positions)
            return (
                _moved_past(cursor, row, positions)
                | dict.fromkeys(unpassed, EventState("unhandled"))
                | _set_aside(reader, indexes, cursor.name, positions)
                | (_not_ready(reader, cursor.name, row, unpassed) if cursor.not_ready else {})
            )
    return {}


def _moved_past(cursor: CursorStatus, row: CursorRow, positions: list[int]) -> dict[int, EventState]:
    start = row.start or 0  # A rewind lowers this, and the consumer then reads the later events after all.
    moves = [each for each in cursor.actions if each.action == "move"]
    return {
        position: EventState("moved-past", move)
        for move in moves
        for position in positions
        if (move.previous or 0) < position <= min(move.position or 0, start)
    }


def _set_aside(
    reader: Reader, indexes: cursor_actions.Indexes, name: str, positions: list[int]
) -> dict[int, EventState]:
    lasts = cursor_actions.read_lasts(reader, name, positions, cursor_actions.read_index(reader, name, indexes))
    return {position: EventState("set-aside", action_of(last)) for position, last in lasts.items()}


def _not_ready(reader: Reader, name: str, row: CursorRow, unpassed: set[int]) -> dict[int, EventState]:
    polls = {}
    if row.failure and row.failure.reason == WAITING and row.failure.position in unpassed:
        polls[row.failure.position] = row.failure.not_before
    for position in unpassed:
        failed = deferred.read_failure(reader, name, row, position)
        if failed and failed.failure.reason == WAITING:
            polls[position] = failed.retry_at
    return {
        position: EventState("not-ready", poll_at=to_due_datetime(at) if at else None) for position, at in polls.items()
    }
