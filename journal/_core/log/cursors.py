"""Saved cursors."""

from __future__ import annotations

from typing import Any

from journal._codec.keys import check_name
from journal._core.log.streams import check_cursor
from journal._core.requests import Context, Steps
from journal._core.validation import check_int, check_stream
from journal._limits import STREAM_BYTES_MAX
from journal._records import CursorRow
from journal._store import (
    CURSORS,
    Decision,
    Reader,
    SpaceClass,
    Write,
    decode_row,
    encode,
    scan_all,
)
from journal.values import Cursor, SavedCursor


def save_cursor(ctx: Context, name: Any, cursor: Any, stream: Any) -> Steps[None]:
    """Save a named cursor. Raise if it is outside the log, or if an operation after it was compacted."""
    key = cursor_key(name)
    row = CursorRow(check_int(cursor, "cursor"), None if stream is None else check_stream(stream), ctx.now())

    def decide(reader: Reader, _: object) -> Write:
        check_cursor(reader, row.stream, row.cursor)
        # An existing cursor may have to advance before a full journal can be compacted.
        space_class = SpaceClass.CLEANUP if reader.get([key])[0] else SpaceClass.NEW_WORK
        return Write(rows=[(key, encode(row))], space_class=space_class)

    yield Decision(decide)


def read_cursor(reader: Reader, name: Any) -> Cursor:
    """Read a saved cursor, or 0."""
    (row,) = reader.get([cursor_key(name)])
    return Cursor(0 if row is None else decode_row(row, CursorRow).cursor)


def delete_cursor(name: Any) -> Steps[None]:
    """Delete a saved cursor if it exists."""
    yield Write(rows=[(cursor_key(name), None)], space_class=SpaceClass.CLEANUP)


def cursor_key(name: Any) -> bytes:
    """Validate a cursor's name and return the key of its row."""
    return CURSORS + check_name(name, "cursor name", STREAM_BYTES_MAX).encode()


def read_cursors(reader: Reader) -> list[SavedCursor]:
    """Read all saved cursors, sorted by name."""
    rows = [(row.key[1:], decode_row(row, CursorRow)) for row in scan_all(reader, CURSORS)]
    return [SavedCursor(name.decode(), Cursor(row.cursor), row.stream, row.at) for name, row in rows]
