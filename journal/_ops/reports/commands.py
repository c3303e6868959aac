"""The commands that `Execute` has run for an event, and how each has ended."""

from __future__ import annotations

from datetime import datetime

import msgspec

from journal._base import storage
from journal._base.codec.keys import decode_key, encode_key, encode_prefix, has_prefix
from journal._base.format import tables
from journal._base.format.records import COMMAND_KEY_PART, ERASED, REFUSAL_KEY_PART, OperationRecord, StepRecord
from journal._base.support.times import to_datetime
from journal._engine.commands import endings
from journal._engine.commands.execution import read_event_rows
from journal._ops.retention.history import read_outcomes


class EventCommand(msgspec.Struct, frozen=True, kw_only=True):
    """A command that has run or was refused. One that has only raised has stored nothing, so it isn't known.

    Attributes:
        position: The position of the step that records its ending.
        key: The key from which the IDs of its events are derived.
        function: The name of its function, or `None` after an erasure.
        refusal: The text of its `Refused`, or `None` if it has run or the text was erased.
        event_count: How many events it has stored, or `None` if it was refused or their list was deleted.
        events: The stream and ID of each of those events that hasn't been deleted.
    """

    name: str
    position: int
    at: datetime
    key: str
    is_refused: bool
    function: str | None
    refusal: str | None
    event_count: int | None
    events: list[tuple[str, str]]


def commands_of(reader: storage.Reader, event_identity: tuple[str, int, str]) -> list[EventCommand]:
    """Return the commands of the event with a stream, epoch and `op_id`, in the order in which they ended."""
    prefix = encode_prefix(event_identity)
    steps = storage.checked(storage.scan_all(reader, tables.STEPS + prefix[: tables.NAME_BYTES_MAX]))
    found = (_command_of(reader, step) for step in steps if has_prefix(step.record.key, prefix))
    return sorted(filter(None, found), key=lambda command: command.position)


def _command_of(reader: storage.Reader, step: storage.StoredRow[StepRecord]) -> EventCommand | None:
    """Describe a step, or return `None` if it isn't the ending of a command."""
    match decode_key(step.record.key):
        case (str(stream), int(epoch), str(op_id), part, str(name)) if part in (COMMAND_KEY_PART, REFUSAL_KEY_PART):
            key = endings.command_key((stream, epoch, op_id), name)
            is_refused = part == REFUSAL_KEY_PART
        case _:
            return None
    ending = endings.decode(step.record)
    stored = None if is_refused else _stored_records(reader, key)
    return EventCommand(
        name=name,
        position=step.position,
        at=to_datetime(step.record.at),
        key=key,
        is_refused=is_refused,
        function=None if ending is None else ending.command,
        refusal=None if ending is None else ending.refusal,
        event_count=None if stored is None else len(stored),
        events=[
            (each.stream, each.op_id) for each in stored or () if isinstance(each, OperationRecord) and each.payload
        ],
    )


def _stored_records(reader: storage.Reader, key: str) -> list[object] | None:
    """Return each of a command's events or the record that has replaced it, or `None` if their list was deleted."""
    steps = read_outcomes(reader, "step", encode_key((COMMAND_KEY_PART, key)))
    if not steps or steps[0].record.value == ERASED:
        return None
    return [row.record for row in read_event_rows(reader, steps[0])]
