"""Checked reads within one LMDB transaction.

LMDB has no checksums, and a corrupt key hides its row from a search. A key therefore counts as absent only if the rows
on both sides of its place are valid or belong to other tables. The fast loops handle valid rows and leave every other
case to `Snapshot.rows`.

That is sound only while the valid rows are in order, and each corrupt row stays among those of its own table. But a
corrupt key anywhere can mislead LMDB's binary search, so that a write lands beside that key. Every write therefore
checks its place first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import islice, takewhile
from typing import Any, Final
from zlib import crc32

import msgspec

from journal._backends.lmdb import format as lmdb_format
from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import OperationRecord, PrunedRecord, first_position, unreadable_positions
from journal._base.format.tables import INDEX_TABLES, STREAMS, index_keys
from journal.errors import CorruptRecordError

SCAN_ROWS: Final = 4_096
"""Rows that one transaction examines in a long scan. An old snapshot keeps freed pages from being reused."""

_RECORD_TABLES: Final = frozenset(table[0] for table in INDEX_TABLES if table != STREAMS)

_OUT_OF_ORDER: Final = "the entries in the data file are out of order"

Item = tuple[bytes, bytes]


class Snapshot(msgspec.Struct):
    """Implements `Reader` for one LMDB transaction. It is a struct because creating a struct runs no Python code.

    Every write goes through `put_rows`. If the journal has a mirror, that records it in `changes`.
    """

    txn: Any
    is_writing: bool = False
    changes: dict[bytes, bytes] | None = None

    def header(self) -> bytes | None:
        """Return the header's value. It is normally the first row, which a corrupt key nearby cannot hide."""
        cursor = self.txn.cursor()
        return (
            cursor.value()
            if (cursor.first() and cursor.key() == lmdb_format.HEADER_KEY) or cursor.set_key(lmdb_format.HEADER_KEY)
            else None
        )

    def head(self) -> int:
        """Return the last position of the log."""
        return self.tail()[0]

    def tail(self) -> tuple[int, bytes]:
        """Return the position and the digest of the last record, even if that record is corrupt."""
        cursor = self.txn.cursor()
        head = -1
        for corrupt, (key, value) in enumerate(cursor.iterprev()):
            if lmdb_format.is_valid(key, value):
                head = corrupt + (lmdb_format.from_bytes(key) - lmdb_format.LOG_BASE if key >= lmdb_format.LOG else -1)
                if head >= 0 and not corrupt:
                    return head, value[lmdb_format.LINK]
                break
        cursor.last()
        key, value = cursor.item()
        # A record that is appended after a corrupt key could be out of order.
        is_usable = not self.is_writing and head >= 0 and lmdb_format.is_valid(lmdb_format.log_key(head), value)
        if head < 0 or (key != lmdb_format.log_key(head) and not is_usable):
            raise CorruptRecordError(None, "the end of the log cannot be found")
        return head, value[lmdb_format.LINK]

    def peek(self, key: bytes) -> storage.StoredRow | None:
        """Return an index row, or `None` if it is absent or corrupt. Use `get` to distinguish the two."""
        value = self.txn.get(key)
        if value is None or not lmdb_format.is_valid(key, value):
            return None
        (row,) = self.load([(key, value)])
        return None if row.problem else row

    def get(self, keys: Sequence[bytes]) -> list[storage.StoredRow | None]:
        """Return the row for each key."""
        return storage.in_key_order(keys, self.load(self.search(keys).items()))

    def scan(self, start: bytes, end: bytes, limit: int) -> list[storage.StoredRow]:
        """Return the first rows in a range."""
        return self.load(self.rows(start, end, limit), storage.PAGE_BYTES_MAX)

    def scan_back(self, start: bytes, end: bytes, limit: int) -> list[storage.StoredRow]:
        """Return the last rows in a range, in descending order."""
        return self.load(self._last_rows(start, end, limit), storage.PAGE_BYTES_MAX)

    def read_log(self, after: int, limit: int) -> list[storage.StoredRow]:
        """Return the next records."""
        return [_log_row(position, value) for position, value in self.log(after, limit).items()]

    def locate(self, ranges: Sequence[storage.KeyRange], limit: int) -> list[dict[bytes, int]]:
        """Return the positions of the first rows of each range."""
        found = []
        for start, end in ranges:
            items = self.rows(start, end, limit)
            if not all(value for _, value in items):
                raise _corrupt_row(start)
            found.append({key: lmdb_format.from_bytes(value[:8]) for key, value in items})
        return found

    def read_records(self, positions: Sequence[int]) -> list[storage.StoredRow]:
        """Return the records at the first of some positions."""
        rows = []
        size = 0
        for position in positions:
            key = lmdb_format.log_key(position)
            value = self.txn.get(key, b"")
            rows += [_log_row(position, value)] if lmdb_format.is_valid(key, value) else self.read_log(position - 1, 1)
            size += len(value)
            if size >= storage.PAGE_BYTES_MAX:
                break
        return rows

    def read_operations(
        self, stream: str | None, after: int, limit: int, *, may_omit: bool = False, may_skip: tuple[bytes, ...] = ()
    ) -> storage.OperationPage:
        """Return the next events of one stream, or of all streams."""
        if after >= lmdb_format.POSITION_MAX - SCAN_ROWS:
            return storage.OperationPage([], after, True)
        return self._read_all(after, limit) if stream is None else self._read_stream(stream, after, limit)

    def read_tagged(self, start: bytes, end: bytes, limit: int, backwards: bool) -> storage.OperationPage:
        """Return the events for the first or the last rows in a range of one value's rows."""
        limit = min(limit, SCAN_ROWS)
        rows = self._last_rows(start, end, limit) if backwards and limit else self.rows(start, end, limit)
        operations: list[bytes] = []
        through, size, is_last = 0, 0, len(rows) < limit
        for key, content in rows:
            if size >= storage.PAGE_BYTES_MAX:
                is_last = False
                break
            if not content:
                raise _corrupt_row(start)
            through = lmdb_format.from_bytes(key[-8:])
            if operation := self._tagged_event(through):
                operations.append(operation)
                size += len(operation)
        if backwards:
            operations.reverse()
        return storage.OperationPage(operations, through, is_last)

    def last_operation(self, stream: str, through: int, skip: int = 0) -> int:
        """Return the position of the stream's last event at or before `through`, or 0. Ignore the last `skip`."""
        prefix = lmdb_format.range_prefix(stream)
        start = prefix + packing.pack_u64(min(through, lmdb_format.POSITION_MAX))
        for key, first in self.rows(start, storage.prefix_end(prefix), 1) + self._last_rows(prefix, start, skip + 1):
            if not first:
                raise _corrupt_row(prefix, stream)
            positions = range(lmdb_format.from_bytes(first[:8]), min(lmdb_format.from_bytes(key[-8:]), through) + 1)
            if skip < len(positions):
                return positions[-1 - skip]
            skip -= len(positions)
        return 0

    def put(self, key: bytes, content: bytes) -> None:
        """Write one row with its checksum. This needs a write transaction."""
        self.put_value(key, lmdb_format.with_checksum(key, content))

    def put_value(self, key: bytes, value: bytes) -> None:
        """Write one row whose value already has its checksum."""
        self.put_rows([(key, value)])

    def delete(self, key: bytes) -> None:
        """Delete one row, if it exists."""
        self.put_rows([(key, b"")])

    def put_rows(self, rows: Collection[Item], appended: Collection[Item] = ()) -> None:
        """Write some rows, and delete those with an empty value. `appended` is sorted, and follows all other rows."""
        txn = self.txn
        for key, value in rows:
            # A new cursor searches from the root, as an insert does, and so finds the row before which that would land.
            cursor = txn.cursor()
            cursor.set_range(key)
            found, found_value = cursor.item()
            exists = found == key
            is_safe = crc32(found_value, crc32(found)) == lmdb_format.VALID  # `is_valid`, without a call for each row
            if not exists:
                cursor.prev()
                before, before_value = cursor.item()
                is_safe = is_safe and before < key < found and crc32(before_value, crc32(before)) == lmdb_format.VALID
            if not is_safe:
                self._check_place(key, found_value if exists else None)
            # After a corrupt key in a branch page, the cursor may have found the row on a page that a search misses.
            if exists and value:
                if cursor.replace(key, value) != found_value:  # It searches its page again, and can meet a corrupt key.
                    raise CorruptRecordError(None, _OUT_OF_ORDER)
            elif exists:
                cursor.delete()
            elif value:
                txn.put(key, value)
        # The positional arguments are dupdata, overwrite and append. The binding parses keywords slowly.
        if appended and txn.cursor().putmulti(appended, True, True, True)[1] != len(appended):
            raise CorruptRecordError(None, _OUT_OF_ORDER)
        if self.changes is not None:
            self.changes.update(rows)
            self.changes.update(appended)

    def _check_place(self, key: bytes, old_value: bytes | None) -> None:
        """Raise unless LMDB would write a key in the right place, although its row or one beside it may be corrupt."""
        cursor = self.txn.cursor()
        later = _keys_until_valid(cursor.iternext()) if cursor.set_range(key) else []
        cursor = self.txn.cursor()
        has_earlier = cursor.prev() if cursor.set_range(key) else cursor.last()
        earlier = _keys_until_valid(cursor.iterprev()) if has_earlier else []
        if old_value is not None:
            if lmdb_format.has_flipped_key(key, old_value):  # The row is another key's, and the only sign of its loss.
                raise _corrupt_row(key)
            del later[0]
        is_misplaced = any(each >= key for each in earlier) or any(each <= key for each in later)
        if is_misplaced:
            raise CorruptRecordError(None, _OUT_OF_ORDER)
        # A corrupt row whose table is unknown or out of order may belong to any table between its valid neighbours.
        # A new row could come between it and its true table, and reads of that table would no longer notice it.
        neighbours = [*reversed(earlier), *later]
        tables = [each[:1] for each in neighbours]
        has_unknown_table = any(self._has_lost_its_table(each) for each in neighbours)
        if has_unknown_table or tables != sorted(tables):
            raise CorruptRecordError(None, _OUT_OF_ORDER)
        is_owner = key.startswith(lmdb_format.OWNERS)  # A corrupt owner counts as missing, so that the journal opens.
        if old_value is None and not is_owner:
            self.search([key])  # A corrupt row of its table may be this key's, or be separated from its true place.

    def _has_lost_its_table(self, key: bytes) -> bool:
        """Return whether a row is corrupt and in no known table. An intact one may come from another release."""
        if key[:1] in lmdb_format.TABLES:
            return False
        return not lmdb_format.is_valid(key, self.txn.get(key, b""))

    def search(self, keys: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the stored values by key. Raise `CorruptRecordError` if a key may be missing due to corruption."""
        cursor = self.txn.cursor()
        found, gap_end = {}, b""
        for key in sorted(keys):
            if key < gap_end:
                continue
            cursor.set_range(key)
            gap_end, value = cursor.item()
            if crc32(value, crc32(gap_end)) == lmdb_format.VALID:  # `is_valid`, without a call for each guard
                if gap_end == key:
                    found[key] = value
                    continue
                cursor.prev()
                before, value = cursor.item()
                if before < key < gap_end and crc32(value, crc32(before)) == lmdb_format.VALID:
                    continue
            gap_end = b""
            for _, value in self.rows(key, key + b"\x00", 1):
                if not value:
                    raise _corrupt_row(key)
                found[key] = value
        return found

    def load(self, items: Iterable[Item], bytes_max: float = float("inf")) -> list[storage.StoredRow]:
        """Convert checked rows to `Row` objects and fetch their records. Stop after `bytes_max` bytes of records."""
        rows: list[storage.StoredRow] = []
        get = self.txn.get
        for key, value in items:
            position = lmdb_format.from_bytes(value[:8])
            if not value or key[0] not in _RECORD_TABLES:
                rows.append(
                    storage.StoredRow(
                        key=key,
                        position=position,
                        record=None,
                        value=value[lmdb_format.CONTENT],
                        problem=None if value else lmdb_format.BAD_CHECKSUM,
                    )
                )
                continue
            place = lmdb_format.LOG + value[1:8]
            data = get(place, b"")
            if not lmdb_format.is_valid(place, data):
                data = self.log_value(position)
            record = lmdb_format.decode_value(data)
            if isinstance(record, str):
                rows.append(storage.StoredRow(key, position, problem=record))
            elif getattr(record, "key", None) == key[1:] or key in index_keys(record):  # The first is cheaper.
                rows.append(storage.StoredRow(key, position, record))
            else:
                rows.append(storage.StoredRow(key, position, problem="it does not match its index entry"))
            bytes_max -= len(data)
            if bytes_max <= 0:
                break
        return rows

    def log_value(self, position: int) -> bytes | str:
        """Return the value of a log record, or the reason why it is unreadable."""
        return self.log(position - 1, 1).get(position, storage.MISSING)

    def log(self, after: int, limit: int) -> dict[int, bytes | str]:
        """Return up to `limit` log values after `after`, by position. An unreadable value is replaced by the reason.

        A corrupt row's key cannot be trusted, so unreadable positions are inferred from the gaps between valid records.
        """
        page: dict[int, bytes | str] = {}
        problem = storage.MISSING
        for key, value in self.rows(lmdb_format.log_key(after + 1), lmdb_format.LOG_END, limit):
            if not value:
                problem = lmdb_format.BAD_CHECKSUM
                continue
            position = lmdb_format.from_bytes(key) - lmdb_format.LOG_BASE
            if position != after + 1:
                first = first_position(position, lmdb_format.decode_value(value))
                page.update(dict.fromkeys(unreadable_positions(after, first)[: limit - len(page)], problem))
            if len(page) >= limit:
                return page
            page[position] = value
            after, problem = position, storage.MISSING
        if problem is lmdb_format.BAD_CHECKSUM:
            page.update(dict.fromkeys(unreadable_positions(after, self.head() + 1)[: limit - len(page)], problem))
        return page

    def skip_rows(self, start: bytes, end: bytes, count: int) -> bytes | None:
        """Pass the first `count` rows of a range without checking them, and return the last one's key.

        Return `None` if that row is corrupt, or if the range has fewer rows.
        """
        cursor = self.txn.cursor()
        if not cursor.set_range(start):
            return None
        key: bytes = next(islice(cursor.iternext(values=False), count - 1, None), b"")
        if start <= key < end and lmdb_format.is_valid(key, cursor.value()):
            return key
        return None

    def rows(self, start: bytes, end: bytes, limit: int) -> list[Item]:
        """Return the first rows in a range, with an empty value for each corrupt row that may belong to it.

        A scan can always resume after the last key. For that, a page may exceed `limit` until it reaches a valid row,
        and corrupt rows at the end of the range have `end` as their key.
        """
        if start >= end or limit <= 0:
            return []
        cursor = self.txn.cursor()
        self._seek_before(cursor, start)
        page: list[Item] = []
        # The key of a corrupt row cannot be trusted, so such rows are held until the valid keys around them are known.
        corrupt: list[Item] = []
        before, following = b"", lmdb_format.LOG_END
        size = 0
        for item in cursor.iternext():
            key, value = item
            if crc32(value, crc32(key)) != lmdb_format.VALID:  # `is_valid`, without a call for each row
                corrupt.append(item)
                continue
            if key <= before:
                raise CorruptRecordError(None, _OUT_OF_ORDER)
            if key >= end:
                following = key
                break
            if corrupt:
                if key > start:
                    page += [(row[0], b"") for row in corrupt if _may_belong(row, start, end, before, key)]
                corrupt = []
            if key >= start:
                page.append(item)
                size += len(value)
                if len(page) >= limit or size >= storage.PAGE_BYTES_MAX:
                    break
            before = key

        has_last_possible_key = end == before + b"\x00"
        if has_last_possible_key:  # The corrupt rows after it are outside the range.
            return page
        return page + [(end, b"") for row in corrupt if _may_belong(row, start, end, before, following)]

    def _last_rows(self, start: bytes, end: bytes, limit: int) -> list[Item]:
        """Act like `rows`, but return the last rows, in descending order.

        The cursor moves backwards only to choose where the page starts. `rows` reads the page, so its checks all apply.
        """
        cursor = self.txn.cursor()
        self._seek_before(cursor, end)
        earlier = (key for key, value in cursor.iterprev() if key < end and lmdb_format.is_valid(key, value))
        first = next(islice(takewhile(lambda key: key >= start, earlier), limit - 1, None), start)
        items: list[Item] = []
        while page := self.rows(first, end, limit):
            items += page
            first = page[-1][0] + b"\x00"
        return items[::-1]

    def _seek_before(self, cursor: Any, start: bytes) -> None:
        """Move to a valid row before `start`, or to the first row. A corrupt key may mislead LMDB's search."""
        has_row = cursor.prev() if cursor.set_range(start) else cursor.last()
        while has_row:
            key, value = cursor.item()
            if key < start and crc32(value, crc32(key)) == lmdb_format.VALID:  # `is_valid`, without a call
                return
            has_row = cursor.prev()
        cursor.first()

    def _tagged_event(self, position: int) -> bytes | None:
        """Return the event that a `TAGS` row points to, as an item of `OperationPage`, or `None` if it was pruned."""
        key = lmdb_format.log_key(position)
        value: bytes = self.txn.get(key, b"")
        if lmdb_format.is_valid(key, value) and value[0] == lmdb_format.OPERATION_MARK:
            return value[lmdb_format.OPERATION]
        (row,) = self.read_log(position - 1, 1) or [storage.StoredRow(b"", position, problem=storage.MISSING)]
        if type(row.record) is PrunedRecord:
            return None
        if type(row.record) is OperationRecord:  # A corrupt key nearby has hidden it from `get`.
            return storage.operation_json(position, row.record)
        raise CorruptRecordError(position, row.problem or "it is not an event")

    def _read_all(self, after: int, limit: int) -> storage.OperationPage:
        cursor = self.txn.cursor()
        operations: list[bytes] = []
        last, size = lmdb_format.log_key(after), 0
        if cursor.set_range(lmdb_format.log_key(after + 1)):
            for key, value in zip(
                lmdb_format.log_keys(after + 1, SCAN_ROWS), cursor.iternext(keys=False), strict=False
            ):
                if crc32(value, crc32(key)) != lmdb_format.VALID:  # `is_valid`, without a call for each event
                    break  # the checked path below continues with this record
                last = key
                if value[0] == lmdb_format.OPERATION_MARK:
                    operations.append(value[lmdb_format.OPERATION])
                    size += len(value)
                    if size >= storage.PAGE_BYTES_MAX or len(operations) >= limit:
                        return storage.OperationPage(
                            operations, lmdb_format.from_bytes(key) - lmdb_format.LOG_BASE, not cursor.next()
                        )
        through, head = lmdb_format.from_bytes(last) - lmdb_format.LOG_BASE, self.head()
        if through < head:
            for position, value in self.log(through, limit - len(operations)).items():
                if isinstance(value, str):
                    if operations:
                        break
                    raise CorruptRecordError(position, value)
                if value[0] == lmdb_format.OPERATION_MARK:
                    operations.append(value[lmdb_format.OPERATION])
                through = position
        return storage.OperationPage(operations, through, through >= head)

    def _read_stream(self, stream: str, after: int, limit: int) -> storage.OperationPage:
        prefix, get = lmdb_format.range_prefix(stream), self.txn.get
        operations: list[bytes] = []
        size = 0
        # A range can hold many events, so only a few ranges are fetched at first.
        while ranges := self.rows(
            prefix + packing.pack_u64(after + 1), storage.prefix_end(prefix), min(limit, 8 + len(operations))
        ):
            for key, first in ranges:
                positions = range(
                    max(lmdb_format.from_bytes(first[:8]), after + 1), lmdb_format.from_bytes(key[-8:]) + 1
                )
                if not first or not positions or positions.stop > lmdb_format.POSITION_MAX:
                    if operations:
                        return storage.OperationPage(operations, after, False)
                    raise _corrupt_row(prefix, stream)
                for position in positions:
                    if size >= storage.PAGE_BYTES_MAX or len(operations) >= limit:
                        return storage.OperationPage(operations, after, False)
                    place = packing.pack_u64(lmdb_format.LOG_BASE + position)
                    value = get(place, b"")
                    if crc32(value, crc32(place)) != lmdb_format.VALID:  # as in `_read_all`
                        value = self.log_value(position)
                    if value[0] != lmdb_format.OPERATION_MARK:
                        if operations:
                            return storage.OperationPage(operations, after, False)
                        problem = value if isinstance(value, str) else "it is not an event"
                        raise CorruptRecordError(position, problem, stream=stream)
                    operations.append(value[lmdb_format.OPERATION])
                    size += len(value)
                    after = position
        return storage.OperationPage(operations, after, True)


def _log_row(position: int, value: bytes | str) -> storage.StoredRow:
    record = lmdb_format.decode_value(value)
    return (
        storage.StoredRow(b"", position, problem=record)
        if isinstance(record, str)
        else storage.StoredRow(b"", position, record)
    )


def _keys_until_valid(rows: Iterable[Item]) -> list[bytes]:
    """Return the keys of some rows, up to the first valid one. A corrupt key gets its table back, if possible."""
    keys: list[bytes] = []
    for key, value in rows:
        if lmdb_format.is_valid(key, value):
            return [*keys, key]
        keys.append(lmdb_format.original_key(key, value) or key)
    return keys


def _may_belong(row: Item, start: bytes, end: bytes, before: bytes, following: bytes) -> bool:
    """Return whether a corrupt row may belong to a table in the key range from `start` to `end`.

    `before` and `following` are the nearest valid keys on either side of the row.
    """
    key, value = row
    table = (lmdb_format.original_key(key, value) or key)[:1]
    is_plausible = (
        table in lmdb_format.TABLES
        and before[:1] <= table <= following[:1]
        and (table != lmdb_format.LOG or len(key) == 8)
    )
    return not is_plausible or start[:1] <= table < end or lmdb_format.is_valid(start, value)


def _corrupt_row(key: bytes, stream: str | None = None) -> CorruptRecordError:
    return CorruptRecordError(
        None, f"an entry in table {lmdb_format.TABLES.get(key[:1])!r} has a wrong checksum", stream=stream
    )
