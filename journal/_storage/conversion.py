"""The changes that turn the contents of a journal of format 5 (version 0.4) or 6 (version 0.5) into those of format 7.

Both stores apply the result of `convert` in the transaction that changes the format's number, while no other process can
write. The records of the log stay as they are, so the current structs must decode them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from journal._format.job_index import EXPIRY, LIMITS
from journal._format.records import CompactionRecord, CursorRow, HandlerRow, SlotRow
from journal._format.tables import slots_prefix
from journal._store import (
    CURSORS,
    EPOCHS,
    HANDLERS,
    PAGE_RECORDS,
    WORKERS,
    Reader,
    Write,
    decode_row,
    encode,
    pack_u64,
    prefix_end,
    scan_all,
)

_TABLES_ONLY_IN_FORMAT_5: Final = (
    b"\x3a",  # the counts in which each owner holds slots
    EXPIRY + b"n",  # the nested calls of each effect or step
    EXPIRY + b"o",  # the callers of each nested call
)


def convert(reader: Reader, found: int) -> Write:
    """Return the rows to put or delete, and the records to index, for a journal of format `found`.

    Add each step of the migration here, where it applies to both formats. A step does not see the changes of another.
    It must not read the whole log, because the service is stopped meanwhile. The write has no guards.
    """
    write = _convert_format_5(reader) if found == 5 else Write()
    workers = [(key, None) for key in _keys(reader, WORKERS)]  # No worker of an old version can claim a job again.
    return replace(write, rows=[*write.rows, *workers])


def _convert_format_5(reader: Reader) -> Write:
    """Return the changes that format 6 already has. They must not be applied twice."""
    deletions = [(key, None) for table in _TABLES_ONLY_IN_FORMAT_5 for key in _keys(reader, table)]
    compactions = [
        (row.position, row.record) for row in scan_all(reader, EPOCHS) if type(row.record) is CompactionRecord
    ]
    return Write(rows=[*deletions, *_number_slots(reader), *_keep_streams_public(reader)], rewrites=compactions)


def _number_slots(reader: Reader) -> Iterator[tuple[bytes, bytes]]:
    """Yield a row for each slot that the record of a count lists."""
    for limit in (row.record for row in scan_all(reader, LIMITS) if row.problem is None):
        slots = [
            SlotRow(limit.count, owner, permit, limit.concurrency)
            for owner, permits in limit.holders
            for permit in permits
        ]
        for number, slot in enumerate(slots):
            yield slots_prefix(limit.count) + pack_u64(number), encode(slot)


def _keep_streams_public(reader: Reader) -> Iterator[tuple[bytes, bytes]]:
    """Yield the rows that mark all handlers as classified, if a saved cursor may be reading their streams unnamed."""
    if any(row.problem or decode_row(row, CursorRow).stream is None for row in scan_all(reader, CURSORS)):
        for row in scan_all(reader, HANDLERS):
            if row.problem is None:
                yield row.key, encode(replace(decode_row(row, HandlerRow), is_classified=True))


def _keys(reader: Reader, table: bytes) -> Iterator[bytes]:
    """Yield the keys of a table. Unlike a scan, this does not check its rows against the current format."""
    start = table
    while keys := reader.locate([(start, prefix_end(table))], PAGE_RECORDS)[0]:
        yield from keys
        start = max(keys) + b"\x00"
