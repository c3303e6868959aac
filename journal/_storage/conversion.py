"""The changes that turn the contents of a journal of format 5, which version 0.4 wrote, into those of format 6.

Both stores apply the result of `convert` in the transaction that changes the format's number, while no other process can
write. The records of the log stay as they are, so the current structs must decode them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal._format.job_index import EXPIRY
from journal._store import PAGE_RECORDS, WORKERS, Reader, Write, prefix_end

_EMPTIED_TABLES: Final = (
    WORKERS,  # No worker of the old version can claim a job again.
    EXPIRY + b"n",  # the nested calls of each effect or step
    EXPIRY + b"o",  # the callers of each nested call
)


def convert(reader: Reader) -> Write:
    """Return the rows to put or delete, and the records to append. The write has no guards and no rewrites.

    Add each step of the migration here. A step must not read the whole log, because the service is stopped meanwhile.
    """
    deletions = [(key, None) for table in _EMPTIED_TABLES for key in _keys(reader, table)]
    return Write(rows=deletions)


def _keys(reader: Reader, table: bytes) -> Iterator[bytes]:
    """Yield the keys of a table. Unlike a scan, this does not check its rows against the current format."""
    start = table
    while keys := reader.locate([(start, prefix_end(table))], PAGE_RECORDS)[0]:
        yield from keys
        start = max(keys) + b"\x00"
