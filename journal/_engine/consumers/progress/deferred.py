"""The events after a saved cursor that still wait, although later ones have settled.

A consumer with several workers sets `CursorRow.read_through`, and commits rows of three kinds with its cursor:

    DEFERRED_EVENTS  an event that has not settled. Any other one up to `read_through` has.
    FAILED_EVENTS    the count, the cause and the delay of an event that has failed
    RESOLVED_EVENTS  an event to retry at once, after a resolution or a release. The consumer deletes the row.

The rows name no group, because `ordered_by` can change. The consumer computes the groups again when it starts.
A rewind and `save_cursor` drop `read_through`. The rows are then *void*, and all events after the cursor are read
again. Other calls may also move the cursor past some rows, so a row can be out of date.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from journal._base import storage
from journal._base.format.packing import encode, name_key, pack_u64
from journal._base.format.records import ActionRow, CursorRow, FailedRow
from journal._base.format.tables import CURSOR_ACTIONS, CURSORS, DEFERRED_EVENTS, FAILED_EVENTS, RESOLVED_EVENTS
from journal._base.primitives.requests import Read, Steps
from journal._base.primitives.rows import get_all
from journal._engine.log import cursors
from journal._engine.log.reading import Scan

ROWS_PER_COMMIT: Final = 1_024
"""This many changed rows are worth a commit. More would keep other writers waiting."""
_ERASED: Final = "The text of the error was erased."

Rows = list[tuple[bytes, bytes | None]]


def row_key(kind: bytes, name: str, position: int) -> bytes:
    """Return the key of an event's row."""
    return kind + name_key(name) + pack_u64(position)


def _scan(
    reader: storage.Reader, kind: bytes, name: str, after: int, through: int
) -> Iterator[tuple[int, storage.StoredRow]]:
    rows = storage.scan_range(reader, row_key(kind, name, after + 1), row_key(kind, name, through) + b"\x00")
    return ((int.from_bytes(row.key[-8:]), row) for row in storage.checked(rows))


def read_positions(
    reader: storage.Reader, kind: bytes, name: str, after: int = 0, through: int = sys.maxsize
) -> Iterator[int]:
    """Yield the positions of a cursor's rows of one kind, in order."""
    return (position for position, _ in _scan(reader, kind, name, after, through))


def read_failures(
    reader: storage.Reader, name: str, row: CursorRow, after: int = 0, through: int = sys.maxsize
) -> Iterator[tuple[int, FailedRow]]:
    """Yield the position and the row of a cursor's failed events, in order."""
    if row.read_through is not None:
        for position, stored in _scan(reader, FAILED_EVENTS, name, after, through):
            yield position, storage.decode_row(stored, FailedRow)


def read_failure(reader: storage.Reader, name: str, row: CursorRow, position: int) -> FailedRow | None:
    """Return the row of one event, if it has failed."""
    if row.read_through is None or not 0 < position <= sys.maxsize:
        return None
    return storage.read_value(reader, row_key(FAILED_EVENTS, name, position), FailedRow)


def has_passed(reader: storage.Reader, name: str, row: CursorRow, position: int) -> bool:
    """Return whether a consumer has settled or parked an event, and so will not read it again by itself."""
    return not unpassed(reader, name, row, [position])


def unpassed(reader: storage.Reader, name: str, row: CursorRow, positions: Iterable[int]) -> set[int]:
    """Return the positions for which `has_passed` is false."""
    later = {position for position in positions if position > row.cursor}
    keys = {row_key(DEFERRED_EVENTS, name, each): each for each in later if each <= row.last_read}
    return later.difference(keys[key] for key, deferral in get_all(reader, keys).items() if deferral is None)


def unpassed_events(reader: storage.Reader, name: str, stream: str, after: int = 0) -> Iterator[int]:
    """Yield the positions of a stream's events after a position that the reader of a saved cursor has not passed."""
    if row := cursors.read_row(reader, name):
        for page in Scan(reader, stream, max(after, row.cursor)).remaining(sys.maxsize):
            yield from (event.position for event in page if not has_passed(reader, name, row, event.position))


def settled_through(reader: storage.Reader, name: str, row: CursorRow, cursor: int) -> int:
    """Move a position past the events that are known to have settled."""
    read_through = max(row.read_through or 0, cursor)
    first_deferred = next(read_positions(reader, DEFERRED_EVENTS, name, cursor, read_through), None)
    return read_through if first_deferred is None else first_deferred - 1


def delete_void_rows(name: str) -> Steps[None]:
    """Delete the rows of a cursor that has no `read_through`, or that no longer exists."""
    prefixes = [kind + name_key(name) for kind in (DEFERRED_EVENTS, FAILED_EVENTS, RESOLVED_EVENTS)]
    ranges = [(prefix, storage.prefix_end(prefix)) for prefix in prefixes]

    def read_keys(reader: storage.Reader) -> list[bytes]:
        keys = [key for found in reader.locate(ranges, ROWS_PER_COMMIT) for key in found]
        row = cursors.read_row(reader, name) if keys else None
        return keys if row is None or row.read_through is None else []

    def decide(reader: storage.Reader, _: object) -> storage.Write:
        return storage.Write(rows=[(key, None) for key in read_keys(reader)], space_class=storage.SpaceClass.CLEANUP)

    while (yield from Read(read_keys, is_long=True)):
        yield storage.Decision(decide)


def end_delays(reader: storage.Reader, name: str, row: CursorRow, position: int | None) -> Rows:
    """Return the rows that end the `RetryAfter` of one failed event, or of all."""
    span = () if position is None else (position - 1, position)
    rows: Rows = []
    for failed_at, failed in read_failures(reader, name, row, *span):
        if failed.failure.not_before:
            ended = replace(failed, failure=replace(failed.failure, not_before=0))
            rows.append((row_key(FAILED_EVENTS, name, failed_at), encode(ended)))
    return rows


def erase_errors(at: int, reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that removes the text of each consumer's errors, which can quote any stream."""
    rows: Rows = []
    names = set()
    for stored in storage.scan_all(reader, FAILED_EVENTS):  # This includes void rows.
        failed = storage.decode_row(stored, FailedRow)
        if failed.failure.error not in (None, _ERASED):
            rows.append((stored.key, encode(replace(failed, failure=replace(failed.failure, error=_ERASED)))))
            names.add(stored.key[len(FAILED_EVENTS) + 1 : -8])
    for stored in storage.scan_all(reader, CURSOR_ACTIONS):
        action = storage.decode_row(stored, ActionRow)
        if action.error not in (None, _ERASED):
            rows.append((stored.key, encode(replace(action, error=_ERASED))))
            names.add(stored.key[len(CURSOR_ACTIONS) + 1 : -8])
    for stored in storage.scan_all(reader, CURSORS):
        old = new = storage.decode_row(stored, CursorRow)
        if old.failure and old.failure.error:
            new = replace(new, failure=replace(old.failure, error=_ERASED))
        # A running consumer may have read a failure before this erasure, and save it afterwards, which would bring the
        # erased text back. A new revision makes that save fail, so that the consumer reads the failure again. It
        # also makes each handle drop the actions that it has cached for a status.
        if stored.key[1:] in names:
            new = replace(new, revision=cursors.next_revision(old, at))
        if new != old:
            rows.append((stored.key, encode(new)))
    return storage.Write(rows=rows, space_class=storage.SpaceClass.CLEANUP)
