"""Building one write that deletes records, with a number of reads that does not depend on how many there are.

The reads take no lock and need not see one state. The write therefore guards every row that it deletes, and checks that
no row has appeared under the prefixes that were passed to `forbid_new_rows`.

The functions after `Deletion` find the records that are old enough to delete, and remove the content of an event.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from typing import Any, Final

import msgspec

from journal._base import storage as store
from journal._base.codec.payloads import decode_json
from journal._base.format import records
from journal._base.format.packing import pack_u64
from journal._base.format.records import CONTENT_FIELDS, ERASED_PREFIX, LogRecord, OperationRecord, PrunedRecord
from journal._base.format.tables import index_keys, superseded
from journal._base.primitives.requests import Context
from journal._base.storage import Decision, KeyRange, Reader, SpaceClass, StoredRow, Write
from journal._engine.log.reading import records_at

ROWS_PER_PREFIX_MAX: Final = 512
"""The rows that are read under one prefix."""
WEIGHT_MAX: Final = 4_096
"""Bounds the memory of a batch, and how long other writers wait for it. A record weighs 1, plus 1 per 4 KiB."""
_BYTES_PER_WEIGHT: Final = 4_096
BATCH_ROWS_MAX: Final = 128
"""The size of a batch, in rows. A batch takes about 20 round trips."""
_LOG_RECORDS_PER_ROW: Final = 4
"""In the scan of the log, this many records count as one row of a batch."""
_CLOCK_ERROR_NS: Final = 86_400 * 1_000_000_000
"""A record that is dated further ahead than this comes from a wrong clock, and does not stop the scan of the log."""


class SplitError(Exception):
    """Raised if a batch is too large, or if one of its records is no longer there. Try a smaller batch."""


class Deletion:
    """Reads rows, and collects the changes of one write.

    Args:
        reader: The store.
        at: The current time.
        is_smallest: Whether the batch cannot be split. It then has no size limit, and may use the store's headroom.

    Attributes:
        guards: The write's `Write.guards`.
        rewrites: The records that it replaces, by position.
        appended: The records that it appends.
    """

    def __init__(self, reader: Reader, at: int, *, is_smallest: bool) -> None:
        self.reader = reader
        self.at = at
        self._weight = 0
        self._is_smallest = is_smallest
        self.guards: dict[bytes, int] = {}
        self._complete: dict[KeyRange, set[bytes]] = {}
        self._rows: dict[bytes, bytes | None] = {}
        self.rewrites: dict[int, LogRecord] = {}
        self._superseded: set[int] = set()
        self.appended: list[LogRecord] = []

    # Reading

    def read(self, prefixes: list[bytes]) -> dict[bytes, list[StoredRow[Any]]]:
        """Read up to `ROWS_PER_PREFIX_MAX` rows under each of some prefixes."""
        located = self.reader.locate([_range_of(prefix) for prefix in prefixes], ROWS_PER_PREFIX_MAX)
        found = self.read_log({position for positions in located for position in positions.values()})
        rows_under = {}
        for prefix, positions in zip(prefixes, located, strict=True):
            rows = [StoredRow(key, position, found[position]) for key, position in positions.items()]
            # Another process may have deleted a record between `locate` and `read_log`. We then hold the pruned
            # record that replaced it, which the caller would mistake for an effect. Plan the batch again.
            if any(row.key not in index_keys(row.record) for row in rows):
                raise SplitError
            rows_under[prefix] = rows
        return rows_under

    def read_log(self, positions: Iterable[int]) -> dict[int, Any]:
        """Read records by position."""
        found: dict[int, Any] = {}
        for position, row in records_at(self.reader, positions):
            self._weight += _weight_of(row.record)
            if self._weight > WEIGHT_MAX and not self._is_smallest:
                raise SplitError
            found[position] = row.record
        return found

    # Conditions

    def forbid_new_rows(self, prefix: bytes, known: Iterable[bytes]) -> None:
        """Make the write depend on there being no keys under a prefix but `known`."""
        self._complete[_range_of(prefix)] = set(known)

    # Changes

    def delete(self, *rows: StoredRow[Any] | None) -> None:
        """Delete records with their index rows and their earlier versions. `None` stands for a row that is absent."""
        for row in filter(None, rows):
            self.guards[row.key] = row.position
            self._rows.update(dict.fromkeys(index_keys(row.record)))
            self.prune(row.position)
            self._superseded.add(superseded(row.position, row.record))

    def prune(self, position: int) -> None:
        """Delete a record that has no index rows, and no earlier version that stays."""
        self.rewrites[position] = PrunedRecord(position, self.at)

    def put(self, key: bytes, value: bytes | None) -> None:
        """Put a data row, or delete it with `None`."""
        self._rows[key] = value

    def finish(self) -> Decision | None:
        """Return the decision that makes the changes, or `None` if there are none. Its `answer` is whether it did."""
        positions = self._superseded
        while positions := positions - {0}:
            earlier = self.read_log(positions)
            for position in earlier:
                self.prune(position)
            positions = {superseded(position, record) for position, record in earlier.items()}
        if not self._rows and not self.rewrites:
            return None
        write = Write(
            guards=self.guards,
            records=self.appended,
            rows=list(self._rows.items()),
            space_class=SpaceClass.CLEANUP if self._is_smallest else SpaceClass.NEW_WORK,
            rewrites=sorted(self.rewrites.items()),
            answer=True,
        )
        return Decision(lambda reader, _: Write() if self._has_new_rows(reader) else write)

    def _has_new_rows(self, reader: Reader) -> bool:
        limit = max(map(len, self._complete.values()), default=0) + 1
        found = reader.locate(list(self._complete), limit)
        return any(rows.keys() - known for rows, known in zip(found, self._complete.values(), strict=True))


def read_old_records(cutoff: int, now: int, reader: Reader, start: bytes, size: int) -> list[StoredRow[Any]]:
    """Read the next records of the log, up to the first that is too recent. Each has its position as its key."""

    def is_old(row: StoredRow[Any]) -> bool:
        if row.problem is not None or isinstance(row.record, records.PrunedRecord):
            return True
        return not cutoff < row.record.at <= now + _CLOCK_ERROR_NS

    rows = reader.read_log(int.from_bytes(start[:8]), size * _LOG_RECORDS_PER_ROW)
    return [msgspec.structs.replace(row, key=pack_u64(row.position)) for row in takewhile(is_old, rows)]


def erased_operation(ctx: Context, operation: OperationRecord) -> OperationRecord:
    """Return an event with a fingerprint in place of its payload."""
    if not operation.payload:
        return operation
    fingerprint = ctx.codec.fingerprint(decode_json(operation.payload))
    return msgspec.structs.replace(operation, payload=b"", metadata=b"", fingerprint=ERASED_PREFIX + fingerprint)


def _range_of(prefix: bytes) -> KeyRange:
    return prefix, store.prefix_end(prefix)


def _weight_of(record: LogRecord) -> int:
    content = getattr(record, CONTENT_FIELDS.get(type(record), "payload"), None) or b""
    return 1 + len(content) // _BYTES_PER_WEIGHT
