"""The changes that turn the contents of a journal of format 7 (version 0.7) into those of format 8.

Both stores apply the result of `convert` in the transaction that changes the format's number, while no other process can
write. The records of the log stay as they are, so the current structs must decode them.
"""

from __future__ import annotations

from collections.abc import Iterator

from journal._store import PAGE_RECORDS, WORKERS, Reader, Write, prefix_end


def convert(reader: Reader) -> Write:
    """Return the rows to put or delete.

    Add each step of the migration here. A step does not see the changes of another. It must not read the whole log,
    because the service is stopped meanwhile. The write has no guards.
    """
    # No worker of version 0.7 can claim a job again.
    return Write(rows=[(key, None) for key in _keys(reader, WORKERS)])


def _keys(reader: Reader, table: bytes) -> Iterator[bytes]:
    """Yield the keys of a table. Unlike a scan, this does not check its rows against the current format."""
    start = table
    while keys := reader.locate([(start, prefix_end(table))], PAGE_RECORDS)[0]:
        yield from keys
        start = max(keys) + b"\x00"
