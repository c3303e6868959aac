"""Collects the timers that a command sets and cancels, and applies those changes in the command's commit."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from journal._base.codec.keys import check_name, encode_key
from journal._base.format import packing, tables
from journal._base.format.records import TimerRow
from journal._base.primitives.rows import get_all
from journal._base.primitives.validation import check_datetime, check_timedelta
from journal._base.storage import Reader
from journal._base.support.times import to_nanoseconds
from journal._engine.effects.steps import step_row_keys
from journal._engine.log.append import encode_operation
from journal._engine.log.hooks import Hooks
from journal._engine.log.schemas import Schema
from journal._engine.log.streams import read_epoch, read_epochs
from journal._engine.timers import rows
from journal._engine.timers.rows import TimersByStream
from journal.errors import IdentityConflictError

NAME_BYTES_MAX: Final = 1_024
"""The limit for a timer's name, and for the `op_id` of a call. Both become part of longer IDs and keys."""


class StreamEdits:
    """The timers that one run of a command sets and cancels in one stream."""

    def __init__(self, stream: str) -> None:
        self._stream = stream
        self.added: list[TimerRow] = []
        self._cancelled_names: set[str] = set()
        self._cancels_all = False
        self._unnamed_count = 0

    def new_id(self, command_key: str, name: str) -> str:
        """Return the ID for a new timer's event. It stays the same if the command is repeated after a restore."""
        # A renewal's key often contains the ID of the previous timer. Without a digest, each ID would be longer.
        prefix = packing.digest(command_key.encode()).hex()
        if name:
            return f"{prefix}#timer/{name}"
        self._unnamed_count += 1
        return f"{prefix}#timer{self._unnamed_count}"

    def add(self, timer: TimerRow) -> None:
        """Set a timer, in place of any stored one with its name."""
        if _has_name(self.added, timer.name):
            raise ValueError(
                f"this command has already set a timer named {timer.name!r} in stream {self._stream!r}, which this "
                "call would replace. Give each timer its own name. If you do want to replace it, cancel it first."
            )
        self.added.append(timer)

    def cancel(self, name: str | None) -> None:
        """Cancel the timer with a name, or all of the stream's timers."""
        if name is None:
            self._cancels_all = True
            self.added = []
        else:
            self._cancelled_names.add(name)
            self.added = [timer for timer in self.added if timer.label != name]

    def apply(self, schema: Schema, stored: list[TimerRow], fired: set[TimerRow]) -> list[TimerRow]:
        """Return the stream's timers after these edits. Setting one that has already `fired` changes nothing."""
        added = [timer for timer in self.added if timer not in fired]
        removed = [timer for timer in stored if self._cancels(timer) or _has_name(added, timer.name)]
        kept = [timer for timer in stored if timer not in removed]
        timers = kept.copy()
        for timer in added:
            equal = next((old for old in removed if _is_same_timer(schema, old, timer)), None)
            if equal is None:
                timers.append(timer)
            else:
                # A restore may lose this command and bring back the old timer. If
                # the two had different IDs, the event's effects would then run twice.
                timers.append(replace(timer, op_id=equal.op_id))
                removed.remove(equal)
        rows.check_room(self._stream, kept, timers)
        return timers

    def _cancels(self, timer: TimerRow) -> bool:
        return self._cancels_all or timer.label in self._cancelled_names


def apply_edits(
    schema: Schema, edits: dict[str, StreamEdits], reader: Reader, stored: TimersByStream
) -> TimersByStream:
    """Return the new timers of the streams that a command has edited."""
    identified = [timer for each in edits.values() for timer in each.added if timer.identity]
    fired = _find_fired(reader, identified) if identified else set()
    return {stream: each.apply(schema, stored[stream], fired) for stream, each in edits.items()}


def identify(schema: Schema, timer: TimerRow) -> TimerRow:
    """Return a timer with its `identity`, by which it is recognized even after it has fired.

    For example, a command that changes an address may set the customer's renewal again, just after that has fired and
    before the payment has moved its date. If we took it for a new timer, the customer would pay twice.
    """
    parts = (timer.stream, timer.name, timer.at, schema.stored_fingerprint(timer.payload))
    return replace(timer, identity=packing.digest(packing.encode(parts)))


def fired_key(timer: TimerRow, epoch: int) -> bytes:
    """Return the key of the step which records that a timer with an `identity` has fired in an epoch of its stream."""
    return encode_key(("journal.timer", timer.identity.hex(), epoch))


def _find_fired(reader: Reader, timers: list[TimerRow]) -> set[TimerRow]:
    epochs = read_epochs(reader, {timer.stream for timer in timers})
    by_row_key = {}
    for timer in timers:
        for row_key in step_row_keys(fired_key(timer, epochs[timer.stream].number)):
            by_row_key[row_key] = timer
    found = get_all(reader, by_row_key)
    return {timer for row_key, timer in by_row_key.items() if found[row_key]}


def _has_name(timers: list[TimerRow], name: str) -> bool:
    return bool(name) and any(timer.name == name for timer in timers)


def _is_same_timer(schema: Schema, old: TimerRow, new: TimerRow) -> bool:
    if (old.name, old.at, old.cron) != (new.name, new.at, new.cron) or old.state == "unreadable":
        return False
    # The JSON of equal events can differ, for example if a release has added a field with a default.
    return schema.stored_fingerprint(old.payload) == schema.stored_fingerprint(new.payload)


def check_timer_name(name: object) -> str:
    """Return a valid name for a timer."""
    return check_name(name, "name", NAME_BYTES_MAX)


def encode_event(hooks: Hooks, stream: str, op_id: str, data: Any) -> bytes:
    """Return the JSON of a timer's event. Raise `InvalidOperationError` if its type could never be appended."""
    if hooks.refuses_stream(stream):
        raise hooks.no_reducer_error(stream, op_id)
    payload, value = encode_operation(hooks.schema, stream, op_id, data)
    if aggregate := hooks.aggregate_of(stream):
        aggregate.check_class(stream, op_id, value)
    return payload


def due_time(now: int, at: Any, after: Any) -> int:
    """Return the time that the options of `schedule` describe, in nanoseconds since the Unix epoch."""
    if (at is None) == (after is None):
        raise TypeError("schedule() needs exactly one of at= and after=, as in after=timedelta(minutes=15)")
    if at is None:
        check_timedelta(after, "after", "minutes=15")
        due = now + to_nanoseconds(after)
    else:
        due = check_datetime(at, "at")
    if not 0 <= due < 2**63:
        option = f"after={after!r}" if at is None else f"at={at!r}"
        raise ValueError(f"a timer must be due between the years 1970 and 2262, which {option} is not")
    return due


def check_unused_id(reader: Reader, stream: str, op_id: str) -> None:
    """Raise if an event already has the ID that a caller chose for a timer. The timer would pass for a repeat of it."""
    epoch = read_epoch(reader, stream)
    (row,) = reader.get([tables.identity_key(stream, epoch.number, op_id)])
    if row is not None:
        raise IdentityConflictError(stream, op_id, row.position, is_for_timer=True)
