"""The epoch, floor and sequence of a stream, as derived from its index rows."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from typing import Final

import msgspec

from journal._base.format.packing import pack_u64
from journal._base.format.records import EpochRecord, ResetRecord
from journal._base.format.tables import BY_FLOOR, BY_LAST_DROPPED, EPOCHS, STREAMS, floor_keys
from journal._base.primitives.validation import check_int
from journal._base.storage import Reader, StoredRow, checked, in_key_order, prefix_end, read_ahead, scan_range
from journal._base.support.sizes import STREAM_BYTES_MAX
from journal._engine.log.restores import check_not_lost
from journal.errors import CompactedCursorError, InvalidCursorError
from journal.values import Cursor
from recovery import Settled


class Epoch(msgspec.Struct, frozen=True, gc=False):
    """A stream's current epoch. Each position is 0 if there is no such record.

    Attributes:
        position: The position of the stream's last `EpochRecord`.
        start: The position of the reset that started the epoch.
        last_dropped: The position of the epoch's last compacted event.
        floor: The position passed to `compact`, which may be later than `last_dropped`.
        has_erasures: Whether an event of this or an earlier epoch was erased.
    """

    number: int = 1
    position: int = 0
    start: int = 0
    last_dropped: int = 0
    floor: int = 0
    is_state_erased: bool = False
    has_erasures: bool = False

    @property
    def hidden_through(self) -> int:
        """The position of the last reset or compacted event. Payloads up to there may still be stored."""
        return max(self.start, self.last_dropped)

    def is_readable(self, position: int) -> bool:
        """Return whether the stream's event at a position follows its last reset and its last compaction."""
        return position > max(self.start, self.floor)


FIRST_EPOCH: Final = Epoch()


def epoch_of(row: StoredRow[EpochRecord] | None) -> Epoch:
    """Return the epoch that a stream's `EPOCHS` row describes, or `FIRST_EPOCH` if there is no row."""
    if row is None:
        return FIRST_EPOCH
    record = row.record
    if isinstance(record, ResetRecord):
        return Epoch(record.epoch, row.position, row.position, has_erasures=record.has_erasures)
    has_erasures = record.has_erasures or record.is_state_erased  # Old records have only the second field.
    return Epoch(
        number=record.epoch,
        position=row.position,
        start=record.epoch_position,
        last_dropped=record.last_dropped,
        floor=record.floor,
        is_state_erased=record.is_state_erased,
        has_erasures=has_erasures,
    )


def sequence_of(row: StoredRow[None] | None) -> int:
    """Return the last sequence number from a stream's `STREAMS` row, or 0 if there is no row."""
    return 0 if row is None else int.from_bytes(row.value)


def read_epoch(reader: Reader, stream: str) -> Epoch:
    """Read a stream's current epoch."""
    return epoch_of(reader.get([EPOCHS + stream.encode()])[0])


def read_epochs(reader: Reader, streams: Collection[str], known: list[StoredRow] | None = None) -> dict[str, Epoch]:
    """Read the current epochs of several streams, by name. `known` is the `epochs` of their `OperationPage`."""
    keys = [EPOCHS + stream.encode() for stream in streams]
    rows = reader.get(keys) if known is None else in_key_order(keys, known)
    return dict(zip(streams, map(epoch_of, rows), strict=True))


def read_stream(reader: Reader, stream: str) -> tuple[Epoch, int]:
    """Read a stream's epoch and last sequence atomically. An unknown stream has `(FIRST_EPOCH, 0)`."""
    epoch_row, stream_row = reader.get([EPOCHS + stream.encode(), STREAMS + stream.encode()])
    return epoch_of(epoch_row), sequence_of(stream_row)


def read_floor(reader: Reader, stream: str | None) -> int:
    """Read a stream's last compacted position, or the highest of all streams if `stream` is `None`."""
    return _highest_epoch(reader, stream, BY_FLOOR).floor


def read_last_dropped(reader: Reader, stream: str | None) -> int:
    """Read the position of the last compacted or forgotten event of one stream, or of all. It may be 0."""
    return _highest_epoch(reader, stream, BY_LAST_DROPPED).last_dropped


def _highest_epoch(reader: Reader, stream: str | None, order: bytes) -> Epoch:
    """Read the epoch of one stream, or that of the stream which comes last in an order of `FLOORS`."""
    if stream is not None:
        return read_epoch(reader, stream)
    rows = reader.scan_back(order, prefix_end(order), 1)
    return epoch_of(next(checked(rows), None))


def floor_deletions(stream: str, epoch: Epoch) -> list[tuple[bytes, bytes | None]]:
    """Return the `Write.rows` for a record that changes the floor of a stream."""
    return [(key, None) for key in floor_keys(stream, epoch.last_dropped, epoch.floor)]


def check_in_log(reader: Reader, cursor: int, head: int | None = None) -> int:
    """Return the head, which is read unless given. Raise `InvalidCursorError` for a cursor outside 0 to the head."""
    cursor = check_int(cursor, "cursor")
    if head is None:
        head = reader.head()
    if not 0 <= cursor <= head:
        check_not_lost(reader, cursor, head)
        raise InvalidCursorError(cursor, head)
    return head


def cursor_reads(stream: str | None) -> list[Callable[[Reader], object]]:
    """Return the reads of `check_cursor`, for `read_ahead`."""
    return [lambda reader: reader.head(), lambda reader: _highest_epoch(reader, stream, BY_LAST_DROPPED)]


def check_covers(cursor: int, name: str, stream: str | None) -> int:
    """Return the argument `name` as a plain `int`. Raise if it's the cursor of a single stream other than `stream`."""
    if isinstance(cursor, Cursor | Settled) and cursor.stream not in (None, stream):
        raise ValueError(
            f"this cursor only covers the stream {cursor.stream!r}, so you would miss the earlier events of other "
            f"streams. Pass stream={cursor.stream!r}, and keep a separate cursor for anything else. If you do want to "
            "leave out those events, convert the cursor with int()."
        )
    return check_int(cursor, name)


def check_cursor(
    reader: Reader, stream: str | None, cursor: int, head: int | None = None, *, may_be_compacted: bool = False
) -> Epoch:
    """Raise unless reading can continue from a cursor. Return the same as `check_not_compacted`.

    Raises:
        InvalidCursorError: The cursor is outside the log, or a restore has lost it.
        CompactedCursorError: An event after the cursor was compacted, and `may_be_compacted` is false.
    """
    reader = read_ahead(reader, *cursor_reads(stream))
    head = check_in_log(reader, cursor, head)
    check_not_lost(reader, cursor, head)
    if may_be_compacted:
        return _highest_epoch(reader, stream, BY_LAST_DROPPED)
    return check_not_compacted(reader, stream, cursor)


def check_not_compacted(reader: Reader, stream: str | None, cursor: int) -> Epoch:
    """Raise `CompactedCursorError` if an event after a cursor was compacted. If a stream is named, return its epoch."""
    epoch = _highest_epoch(reader, stream, BY_LAST_DROPPED)
    if cursor < epoch.last_dropped:
        raise CompactedCursorError(int(cursor), read_floor(reader, stream), stream)
    return epoch


def shown_name(stream: str) -> str:
    """Return a compacted stream's name for messages. The streams that were deleted appear as a pattern: `order-*`."""
    return stream.rstrip(" ") if _is_placeholder(stream) else stream


def _is_placeholder(stream: str) -> bool:
    """Return whether a name stands for streams that `forget_events` has deleted."""
    return len(stream.encode()) > STREAM_BYTES_MAX


def find_compacted(reader: Reader, cursor: int, ignored: tuple[str, ...], through: int = sys.maxsize) -> str | None:
    """Return a stream without an `ignored` prefix whose last compacted event is in `(cursor, through]`."""
    if "" in ignored:
        return None
    rows = scan_range(reader, BY_LAST_DROPPED + pack_u64(cursor + 1), BY_LAST_DROPPED + pack_u64(through + 1))
    names = (row.record.stream for row in checked(rows))
    return next((name for name in names if not name.startswith(ignored)), None)
