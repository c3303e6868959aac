"""Implements `Reader` with queries for the SQL function `run_query`."""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

from journal._backends.postgres import binary
from journal._backends.postgres.format import PackedRow, load_operations, load_row
from journal._base.format.records import OperationRecord, PrunedRecord, first_position, unreadable_positions
from journal._base.format.tables import EPOCHS, STREAMS
from journal._base.storage import (
    MISSING,
    PAGE_BYTES_MAX,
    KeyRange,
    LastPage,
    OperationPage,
    StoredRow,
    in_key_order,
    key_range,
    operation_json,
    prefix_end,
)
from journal.errors import CorruptRecordError

_BIGINT_MAX: Final = 2**63 - 1


class Query(bytes):
    """A value of the SQL type `query`. It also keeps the fields from which `recent` answers it."""

    method: str
    keys: Sequence[bytes]
    low: bytes
    high: bytes
    stream: bytes | None
    position: int
    limit: int


class QueryReader(ABC):
    """The base of the readers. `Reader` documents the methods."""

    @abstractmethod
    def fetch(self, query: Query, ranges: Iterable[KeyRange]) -> Any:
        """Return the result of `query`. `ranges` are the keys that it depends on, for detecting conflicting writes."""

    def head(self) -> int:
        return int(self.fetch(HEAD_QUERY, ()))

    def get(self, keys: Sequence[bytes]) -> list[StoredRow | None]:
        if not keys:
            return []
        query = query_for_key(keys[0]) if len(keys) == 1 else encode_query("get", keys=keys)
        return in_key_order(keys, map(load_row, self.fetch(query, map(key_range, keys))))

    def scan(self, start: bytes, end: bytes, limit: int) -> list[StoredRow]:
        return self._scan("scan", start, end, limit)

    def scan_back(self, start: bytes, end: bytes, limit: int) -> list[StoredRow]:
        rows = self._scan("scan_back", start, end, limit)
        return type(rows)(reversed(rows))

    def _scan(self, method: str, start: bytes, end: bytes, limit: int) -> list[StoredRow]:
        query = _cached_query(method, low=start, high=end, count=limit)
        page: list[PackedRow] = self.fetch(query, [(start, end)])
        rows = map(load_row, page)
        if len(page) < limit and sum(len(value or body or b"") for _, _, value, _, _, body in page) < PAGE_BYTES_MAX:
            return LastPage(rows)
        return list(rows)

    def read_log(self, after: int, limit: int) -> list[StoredRow]:
        rows = []
        for row in map(load_row, self.fetch(encode_query("log", position=after, count=limit), [(b"", b"\xff")])):
            missing = unreadable_positions(after, first_position(row.position, row.record))
            rows += [StoredRow(b"", position, problem=MISSING) for position in missing[:limit]]
            rows.append(row)
            after = row.position
        return rows[:limit]

    def locate(self, ranges: Sequence[KeyRange], limit: int) -> list[dict[bytes, int]]:
        if not ranges:
            return []
        starts, ends = zip(*ranges, strict=True)
        found: list[dict[bytes, int]] = [{} for _ in ranges]
        for number, key, position in self.fetch(encode_query("locate", keys=starts + ends, count=limit), ranges):
            found[number - 1][key] = position
        return found

    def read_records(self, positions: Sequence[int]) -> list[StoredRow]:
        page = list(map(load_row, self.fetch(encode_query("records", positions=positions), [(b"", b"\xff")])))
        ends = [row.position for row in page]
        rows = []
        for position in positions:
            if position > ends[-1]:
                break
            row = page[bisect_left(ends, position)]
            first = first_position(row.position, row.record)
            rows.append(row if first <= position else StoredRow(b"", position, problem=MISSING))
        return rows

    def read_operations(
        self, stream: str | None, after: int, limit: int, *, may_omit: bool = False, may_skip: tuple[bytes, ...] = ()
    ) -> OperationPage:
        epochs = None
        if stream is None and may_skip:
            query = encode_query("operations", keys=may_skip, position=after, count=limit)
            page = self.fetch(query, [(STREAMS, prefix_end(STREAMS))])
        elif stream is None:
            query = _cached_query("events", position=after, count=limit)
            page, packed_epochs = self.fetch(query, [(table, prefix_end(table)) for table in (STREAMS, EPOCHS)])
            epochs = list(map(load_row, packed_epochs))
        else:
            page = self._fetch_stream("outline" if may_omit else "stream", stream, after, limit, may_skip)
        operations = load_operations(page)
        if page and not operations:
            row = load_row(page[0])
            raise CorruptRecordError(row.position, row.problem or "it is not an event", stream=stream)
        through = page[len(operations) - 1][1] if page else after
        is_last = len(operations) == len(page) < limit and sum(len(packed[-1]) for packed in page) < PAGE_BYTES_MAX
        return OperationPage(
            operations=operations,
            through=through,
            is_last=not page if may_skip else is_last,
            epochs=epochs,
        )

    def read_tagged(self, start: bytes, end: bytes, limit: int, backwards: bool) -> OperationPage:
        query = encode_query("tagged", low=start, high=end, position=-1 if backwards else 1, count=limit)
        # A write that has not been sent cannot know the keys of its events' rows, but it changes the value's own row.
        ranges = [key_range(start[:-8]), (start, end), (EPOCHS, prefix_end(EPOCHS))]
        row_count, page, packed_epochs = self.fetch(query, ranges)
        operations = load_operations(page)
        if len(operations) < len(page):
            operations = _unpruned_operations(page)
        through = page[0 if backwards else -1][1] if page else 0
        is_last = len(page) == row_count < limit
        return OperationPage(operations, through, is_last, epochs=list(map(load_row, packed_epochs)))

    def last_operation(self, stream: str, through: int, skip: int = 0) -> int:
        return int(self._fetch_stream("last_operation", stream, through, skip))

    def read_pruned(self, positions: Sequence[int]) -> dict[int, PrunedRecord]:
        """Return the valid pruned records among the first records at or after each position."""
        query = encode_query("pruned", positions=positions, bytes_max=_BIGINT_MAX)
        return {row.position: row.record for row in map(load_row, self.fetch(query, ())) if row.problem is None}

    def _fetch_stream(self, method: str, stream: str, position: int, limit: int, keys: Sequence[bytes] = ()) -> Any:
        query = encode_query(method, keys=keys, stream=stream.encode(), position=position, count=limit)
        return self.fetch(query, [key_range(STREAMS + stream.encode())])


def _unpruned_operations(page: list[PackedRow]) -> list[bytes]:
    """Return an `OperationPage`'s items. Raise `CorruptRecordError` for a record that is no event and not pruned."""
    operations = []
    for row in map(load_row, page):
        if type(row.record) is OperationRecord:
            operations.append(operation_json(row.position, row.record))
        elif type(row.record) is not PrunedRecord:
            raise CorruptRecordError(row.position, row.problem or "it is not an event")
        elif row.record.first > row.position:  # The run of pruned records starts after the wanted position.
            raise CorruptRecordError(row.position, MISSING)
    return operations


def encode_query(
    method: str,
    *,
    keys: Sequence[bytes] = (),
    low: bytes | None = None,
    high: bytes | None = None,
    stream: bytes | None = None,
    position: int = 0,
    count: int = 0,
    bytes_max: int = PAGE_BYTES_MAX,
    positions: Sequence[int] = (),
) -> Query:
    """Return a value of the SQL type `query`."""
    encoded = binary.to_composite(
        binary.text(method),
        binary.byteas(keys) if keys else binary.NULL,
        binary.bytea(low),
        binary.bytea(high),
        binary.bytea(stream),
        binary.bigint(max(-_BIGINT_MAX, min(position, _BIGINT_MAX))),
        binary.bigint(count),
        binary.bigint(bytes_max),
        binary.bigints(positions) if positions else binary.NULL,
    )
    query = Query(encoded)
    query.method = method
    query.keys = keys
    query.low = low or b""
    query.high = high or b""
    query.stream = stream
    query.position = position
    query.limit = count
    return query


_cached_query: Final = lru_cache(maxsize=256)(encode_query)
"""Consumers repeat the same few queries, often several times in one round."""


def query_for_any_row(keys: KeyRange) -> Query:
    """Return the query that reads the first row of a range."""
    return _cached_query("scan", low=keys[0], high=keys[1], count=1)


def query_for_key(key: bytes) -> Query:
    """Return the query that reads one row."""
    return _cached_query("get", keys=(key,))


HEAD_QUERY: Final = encode_query("head")
