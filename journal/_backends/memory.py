"""The in-memory store. It is not durable, and it is the reference for the behaviour of the other stores."""

from __future__ import annotations

import bisect
import os
import secrets
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any, NoReturn, cast

import msgspec

from journal._backends.rewrites import Rewrites, read_plan
from journal._base import storage
from journal._base.format.records import LogRecord, OperationRecord
from journal._base.format.tables import INDEX_TABLES, STREAMS, index_changes, index_keys, superseded, tag_rows
from journal._base.support.generics import Method
from journal.errors import JournalClosedError
from journal.values import Finding


def _atomic(method: Method) -> Method:
    """Make a method of `MemoryStore` hold the store's lock, and raise `JournalClosedError` if the store is closed."""

    def locked(store: MemoryStore, *arguments: Any, **options: Any) -> Any:
        if store.closed_reason is not None:
            raise JournalClosedError(store.location)
        with store.lock:
            return method(store, *arguments, **options)

    return cast("Method", locked)


class MemoryStore(storage.Store):
    """Implements `Store` and `Maintenance`, which document the methods."""

    location = ":memory:"
    restored_at = 0

    def __init__(self) -> None:
        self.journal_id = secrets.token_hex(16)
        self.owner = 1
        self.is_restored = False
        self.closed_reason: str | None = None
        self.lock = threading.RLock()
        self._log: list[Any] = []
        """The records in order. A run of pruned records is `None` before its last position."""
        self._rows: dict[bytes, tuple[int, bytes | None]] = {}
        """By key, the position and the value. A row that has a record has no value."""
        self._sorted_keys: list[bytes] = []
        self._operations: defaultdict[str | None, list[int]] = defaultdict(list)
        """The positions of each stream's events, and under `None` those of all streams."""

    @_atomic
    def head(self) -> int:
        return len(self._log)

    @_atomic
    def get(self, keys: Sequence[bytes]) -> list[storage.StoredRow | None]:
        return [self._row(key) if key in self._rows else None for key in keys]

    def peek(self, key: bytes) -> storage.StoredRow | None:
        return self.get([key])[0]

    @_atomic
    def scan(self, start: bytes, end: bytes, limit: int) -> list[storage.StoredRow]:
        first = bisect.bisect_left(self._sorted_keys, start)
        rows = [self._row(key) for key in self._sorted_keys[first : first + limit] if key < end]
        return storage.LastPage(rows) if len(rows) < limit else rows

    @_atomic
    def scan_back(self, start: bytes, end: bytes, limit: int) -> list[storage.StoredRow]:
        stop = bisect.bisect_left(self._sorted_keys, end)
        return [self._row(key) for key in reversed(self._sorted_keys[max(stop - limit, 0) : stop]) if key >= start]

    @_atomic
    def read_log(self, after: int, limit: int) -> list[storage.StoredRow]:
        return [storage.StoredRow(b"", *entry) for entry in islice(self._records(after), limit)]

    @_atomic
    def locate(self, ranges: Sequence[storage.KeyRange], limit: int) -> list[dict[bytes, int]]:
        return [{row.key: row.position for row in self.scan(start, end, limit)} for start, end in ranges]

    @_atomic
    def read_records(self, positions: Sequence[int]) -> list[storage.StoredRow]:
        return [storage.StoredRow(b"", *next(self._records(position - 1))) for position in positions]

    def _records(self, after: int) -> Iterator[tuple[int, LogRecord]]:
        for index in range(after, len(self._log)):
            if self._log[index] is not None:
                yield index + 1, self._log[index]

    @_atomic
    def read_operations(
        self, stream: str | None, after: int, limit: int, *, may_omit: bool = False, may_skip: tuple[bytes, ...] = ()
    ) -> storage.OperationPage:
        positions = self._operations.get(stream, [])
        first = bisect.bisect_right(positions, after)
        page = positions[first : first + limit]
        operations = [storage.operation_json(position, self._log[position - 1]) for position in page]
        return storage.OperationPage(operations, max(page, default=after), first + limit >= len(positions))

    @_atomic
    def read_tagged(self, start: bytes, end: bytes, limit: int, backwards: bool) -> storage.OperationPage:
        rows = self.scan_back(start, end, limit) if backwards else self.scan(start, end, limit)
        positions = [int.from_bytes(row.key[-8:]) for row in rows]
        operations = [
            storage.operation_json(position, record)
            for position in sorted(positions)
            if isinstance(record := self._log[position - 1], OperationRecord)
        ]
        return storage.OperationPage(operations, positions[-1] if rows else 0, len(rows) < limit)

    @_atomic
    def last_operation(self, stream: str, through: int, skip: int = 0) -> int:
        positions = self._operations.get(stream, [])
        count = bisect.bisect_right(positions, through) - skip
        return positions[count - 1] if count > 0 else 0

    def commit(self, take: Callable[[], Sequence[storage.Pending]], deadline: float) -> None:
        cache: dict[Any, Any] = {}
        for pending in take():
            request = pending.request
            try:
                write = request.decide(self, cache) if isinstance(request, storage.Decision) else request
            except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
                pending.result = error
            else:
                pending.result = self._apply(write)

    @_atomic
    def _apply(self, write: storage.Write) -> storage.Receipt | storage.Conflict:
        conflict = storage.Conflict.of(write, self.get(list(write.guards)))
        if conflict.failed(write.guards):
            return conflict
        first = len(self._log) + 1
        for key, value in write.rows:
            if value is None:
                self._delete(key)
            else:
                self._put(key, len(self._log) + len(write.records), value)
        sequences = self._append(write.records)
        if write.tags:
            for key, position in tag_rows(write.records, write.tags, first).items():
                self._put(key, position, b"")
        if write.rewrites:
            self._rewrite(write.rewrites)
        return storage.Receipt(write, first, sequences)

    def _rewrite(self, rewrites: Rewrites) -> None:
        plan = read_plan(self, rewrites, len(self._log))
        for position in [*plan.records, *plan.removed]:
            old, new = self._log[position - 1], plan.records.get(position)
            self._log[position - 1] = new
            if isinstance(old, OperationRecord) and not isinstance(new, OperationRecord):
                for positions in (self._operations[old.stream], self._operations[None]):
                    del positions[bisect.bisect_left(positions, position)]
        for key, position in plan.rows.items():
            self._put(key, position)

    def _append(self, records: Sequence[LogRecord]) -> list[int]:
        """Append the records of a write, and return the sequence of each event."""
        head = len(self._log)
        sequences: list[int] = []
        counts: Counter[str] = Counter()
        for record in records:
            self._log.append(record)
            if isinstance(record, OperationRecord):
                _, last = self._rows.get(STREAMS + record.stream.encode(), (0, None))
                counts[record.stream] += 1
                sequences.append(int.from_bytes(last or b"") + counts[record.stream])
                self._log[-1] = msgspec.structs.replace(record, sequence=sequences[-1])
                self._operations[record.stream].append(len(self._log))
                self._operations[None].append(len(self._log))
        for key, row in index_changes(enumerate(self._log[head:], head + 1)).items():
            if row is None:
                self._delete(key)
            else:
                self._put(key, row[0], row[1] or None)
        return sequences

    def _row(self, key: bytes) -> storage.StoredRow:
        position, value = self._rows[key]
        return (
            storage.StoredRow(key, position, self._log[position - 1])
            if value is None
            else storage.StoredRow(key, position, None, value)
        )

    def _put(self, key: bytes, position: int, value: bytes | None = None) -> None:
        if key not in self._rows:
            bisect.insort(self._sorted_keys, key)
        self._rows[key] = (position, value)

    def _delete(self, key: bytes) -> None:
        if self._rows.pop(key, None):
            del self._sorted_keys[bisect.bisect_left(self._sorted_keys, key)]

    def owner_status(self, owner: int) -> storage.OwnerStatus | None:
        return storage.OwnerStatus(os.getpid()) if owner == self.owner else None

    def close(self, *, linger: bool = False) -> None:
        self.closed_reason = storage.CLOSED

    @_atomic
    def count(self, prefix: bytes) -> int:
        keys = self._sorted_keys
        return bisect.bisect_left(keys, storage.prefix_end(prefix)) - bisect.bisect_left(keys, prefix)

    def sizes(self) -> tuple[int, int, int]:
        return 0, 0, 0

    @_atomic
    def verify(self) -> Iterator[Finding]:
        log = dict(self._records(0))
        actual = {(key, position) for key, (position, value) in self._rows.items() if value is None}
        current = log.keys() - {superseded(*entry) for entry in log.items()}
        expected = {(key, position) for position in current for key in index_keys(log[position])}
        return (
            Finding(INDEX_TABLES[key[:1]], position, "the index does not match the log")
            for key, position in sorted(expected ^ actual)
        )

    def backup(self, directory: str) -> NoReturn:
        raise TypeError("an in-memory journal cannot be backed up. Open a journal in a directory")

    def vacuum(self) -> int:
        return 0

    def reindex(self) -> None:
        pass
