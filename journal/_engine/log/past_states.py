"""`Journal.load` with `before`: the state of a stream at an earlier position. Nothing is saved or cached."""

from __future__ import annotations

from functools import partial
from typing import Any

from journal._base.format.records import SnapshotRow
from journal._base.primitives.requests import Read, Steps
from journal._base.primitives.validation import check_int, check_stream
from journal._base.storage import Reader
from journal._engine.log.hooks import Hooks, StreamState, run_hooks
from journal._engine.log.reading import envelopes
from journal._engine.log.restores import surviving_cursor
from journal._engine.log.snapshots import StateLoader
from journal._engine.log.streams import FIRST_EPOCH, Epoch, check_not_compacted, read_epoch
from journal.errors import CompactedCursorError, CorruptRecordError, InvalidCursorError, StateErasedError
from journal.values import Loaded


def load(hooks: Hooks, stream: str, before: int) -> Steps[Loaded[Any]]:
    """Return a stream's state after its last event below a position."""
    stream = check_stream(stream)
    before = int(check_int(before, "before"))
    loader = StateLoader(hooks, stream)
    while True:
        generation = hooks.states.generation
        # Check the position before reading the stream. Otherwise another process could append up to
        # `before` between the reads and the check, and we would return a state that lacks those events.
        yield from Read(partial(_check_position, before))
        epoch, _, snapshot = yield from Read(loader.read_start)
        try:
            state = yield from _replay(loader, stream, before, epoch, snapshot)
        except CorruptRecordError:
            # Another process may have compacted, reset or erased the stream after we read its epoch, or
            # the server may have failed over. The replay then misses events in a healthy journal.
            # Report corruption only if none of that has happened, and otherwise start again.
            if generation == hooks.states.generation and epoch == (yield from Read(partial(read_epoch, stream=stream))):
                raise
        else:
            if generation == hooks.states.generation:
                return loader.loaded(state)


def _check_position(before: int, reader: Reader) -> None:
    """Raise `InvalidCursorError` if some of the records below a position do not exist yet, or were lost."""
    head = reader.head()
    surviving = surviving_cursor(reader, before - 1, head)
    if surviving != before - 1:
        raise InvalidCursorError(before, head, surviving)
    if not 0 <= before <= head + 1:
        problem = f"before={before} is out of range. Use a position from 0 to {head + 1}, which includes all events."
        raise InvalidCursorError(before, head, problem=problem)


def _replay(
    loader: StateLoader, stream: str, before: int, epoch: Epoch, snapshot: SnapshotRow | None
) -> Steps[StreamState]:
    """Apply the events below a position, starting from the stream's snapshot if that is below it too."""
    if epoch.is_state_erased:
        raise StateErasedError(stream)
    is_snapshot_later = snapshot is not None and snapshot.position >= before
    is_reset = epoch.start > 0 and before <= epoch.start
    is_compacted = epoch.last_dropped > 0 and (before <= epoch.last_dropped or is_snapshot_later)
    if is_reset or is_compacted:
        if not (yield from Read(partial(_was_empty, stream, before, epoch))):
            raise _events_gone(stream, before, epoch, snapshot)
        return (yield from run_hooks(loader.initial, epoch))

    start = yield from run_hooks(loader.choose_start, epoch, None, None if is_snapshot_later else snapshot)
    sequence = yield from Read(partial(_last_sequence, stream, before, start))
    return (yield from loader.replay(start, sequence))


def _last_sequence(stream: str, before: int, start: StreamState, reader: Reader) -> int:
    """Return the sequence of the last event below a position, or that of `start` if no such event follows it."""
    position = reader.last_operation(stream, max(before - 1, 0))
    if not position:
        # `forget_events` in another process may have deleted the events since we read the epoch.
        # Without this check, we would take the stream for empty and return a state that lacks them.
        check_not_compacted(reader, stream, start.position)
    if position <= start.position:
        return start.sequence
    last = next(envelopes(reader, stream, position - 1, page_size=1), None)
    if last is None or last.position != position:
        raise CorruptRecordError(position, "the event is missing", stream=stream)
    return last.sequence


def _was_empty(stream: str, before: int, epoch: Epoch, reader: Reader) -> bool:
    """Return whether a position certainly precedes the first event of the stream, or that of its current epoch.

    Finding no earlier event would prove nothing, because `forget_events` deletes compacted and reset events.
    """
    following = next(envelopes(reader, stream, max(before - 1, 0), page_size=1), None)
    number = epoch.number if before > epoch.start else FIRST_EPOCH.number
    return following is not None and (following.epoch, following.sequence) == (number, 1)


def _events_gone(stream: str, before: int, epoch: Epoch, snapshot: SnapshotRow | None) -> CompactedCursorError:
    if before <= epoch.start:
        cause = f"it was reset at position {epoch.start}"
    else:
        cause = f"it is compacted through position {epoch.floor}, and has no saved state from that time"
    lowest = epoch.hidden_through + 1
    if epoch.last_dropped and snapshot is not None:
        lowest = snapshot.position + 1
    problem = f"cannot load stream {stream!r} before position {before}: {cause}. Pass before={lowest} or later."
    return CompactedCursorError(before, lowest, stream, problem)
