"""Builds the SQL type `batch` from writes, and decodes its result. `sql/writes.sql` describes the fields."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from functools import lru_cache
from hashlib import sha256
from operator import itemgetter
from typing import Final, Literal
from zlib import crc32

import msgspec

from journal._backends.postgres import binary
from journal._backends.postgres.format import PackedRow, describe, load_row
from journal._backends.postgres.reader import query_for_any_row
from journal._backends.rewrites import RewritePlan
from journal._base.format.chain import chained_fields
from journal._base.format.packing import encode
from journal._base.format.records import LogRecord, OperationRecord, kind_of
from journal._base.format.tables import STREAMS, index_changes, tagged_events
from journal._base.storage import Conflict, KeyRange, Receipt, SpaceClass, Write, in_key_order, key_range
from journal._base.support.sizes import WRITE_BYTES_MAX
from journal.errors import CorruptRecordError

Result = Receipt | Conflict | CorruptRecordError | Literal["retry", "retired"]

_APPLIED, _CONFLICT, _RETRY = b"acr"
DELETE: Final = -1
_ANY_RECORD: Final = b""
"""A key that stands for the log itself. Only the range of `read_log` contains it."""
_NO_ROWS: Final = b"\xdd\0\0\0\0"
"""An empty list, as the SQL function `pack_list` encodes it."""

_decode_result: Final = msgspec.msgpack.Decoder(tuple[int, bytes, list[tuple[list[PackedRow], list[int]]]]).decode
_pack_record_start: Final = struct.Struct(">i iii iii iiq iiq").pack
_encode_reads: Final = lru_cache(maxsize=1)(binary.composites)
"""Consecutive appends have the same reads."""
_NEW_WORK: Final = SpaceClass.NEW_WORK


class WriteTooLargeError(Exception):
    """Raised when a write exceeds the size limit. The batch is not changed."""


class PostgresBatch(msgspec.Struct):
    """The writes of one request.

    Attributes:
        size: The bytes of the records and values.
    """

    size: int = 0
    _count: int = 0
    _stages: list[_Stage] = []
    _new_work: list[int] = []
    _changing: list[int] = []
    _needs_lock: bool = False
    _reads: list[bytes] = []
    _wanted: list[bytes] = []
    _rewrites: bytes = binary.NULL

    def add(
        self, write: Write, reads: dict[bytes, bytes], plan: RewritePlan | None, assumed_empty: KeyRange | None = None
    ) -> None:
        """Add a write.

        Args:
            write: The write.
            reads: The queries behind the write, with the SHA-256 hash of each result.
            plan: The changes that apply its rewrites, if it has any. No further write may then be added.
            assumed_empty: A range of keys. If it has a row, the server asks for a retry.

        Raises:
            WriteTooLargeError: The write is too large.
        """
        bodies = list(map(encode, write.records))
        rewrites = _encode_rewrites(plan) if plan else b""
        values = [value for _, value in write.rows if value]
        size = sum(map(len, [*bodies, *values, rewrites]))
        if size > WRITE_BYTES_MAX:
            raise WriteTooLargeError("a write to PostgreSQL is limited to 100 MB. Split it into parts")

        number = self._count
        if not number or not self._stages[-1].add(number, write, bodies):
            self._stages.append(_Stage())
            self._stages[-1].add(number, write, bodies)
        self._count += 1
        self.size += size
        if rewrites:
            self._rewrites = rewrites
        if bodies or write.rows or rewrites:
            self._changing.append(number)
            # A first check without the lock only helps a write that assumes that an effect is new.
            if reads or write.rows or 0 not in write.guards.values():
                self._needs_lock = True
        if write.space_class is _NEW_WORK:
            self._new_work.append(number)
        if assumed_empty:
            self._reads.append(_encode_empty_read(number, assumed_empty))
        for query, digest in reads.items():
            self._reads.append(
                binary.to_composite(binary.integer(number), binary.composite(query), binary.bytea(digest))
            )

    def reserve_keys(self, write: Write, ranges: Iterable[KeyRange]) -> None:
        """Reserve `ranges` and the keys that `write` changes, if it has to be retried. It must be the last write."""
        changes, _, streams = changes_of(write, 0)
        for low, high in {*ranges, *map(key_range, changes), *map(key_range, streams)}:
            self._wanted.append(
                binary.to_composite(binary.integer(self._count - 1), binary.bytea(low), binary.bytea(high))
            )

    def changed_keys(self) -> list[bytes]:
        """Return the sorted keys of the rows that the writes change."""
        return sorted([key for stage in self._stages for key in stage.changed_keys()])

    def encode(
        self, owner: int, number: int, *, reserve_for: int | None, is_first_request: bool, notice: str | None = None
    ) -> bytes:
        """Return the parameter.

        Args:
            owner: The handle that sends the batch.
            number: The batch's number, which is higher than those of the owner's earlier batches.
            reserve_for: The nanoseconds for which a reservation lasts. With `None`, the owner's reservation is not
                changed.
            is_first_request: Whether the server has answered all earlier requests.
            notice: The notice to send if the log grows. See `listener`.
        """
        has_operations = any(stage.counters for stage in self._stages)
        needs_lock = self._needs_lock or has_operations or not is_first_request or reserve_for is not None
        return binary.to_composite(
            binary.bigint(owner),
            binary.bigint(number),
            binary.integer(self._count),
            binary.composites(list(map(_Stage.encode, self._stages))),
            binary.integers(self._new_work),
            _encode_reads(tuple(self._reads)) if self._reads else binary.NULL,
            self._rewrites,
            binary.composites(self._wanted) if self._wanted else binary.NULL,
            binary.NULL if reserve_for is None else binary.bigint(reserve_for),
            binary.NULL if needs_lock else binary.integers(self._changing),
            binary.text(notice),
        )

    def results(self, packed: msgspec.Raw) -> list[Result]:
        """Return the result of each write."""
        head, statuses, stage_results = _decode_result(packed)
        results: list[Result] = []
        for stage, (rows, counts) in zip(self._stages, stage_results, strict=True):
            found = {row[0]: row for row in rows}
            for write, streams in stage.writes:
                status = statuses[len(results)]
                if status == _APPLIED:
                    sequences = []
                    for key in streams:
                        index = stage.counters[key] - 1
                        counts[index] += 1
                        sequences.append(counts[index])
                    results.append(Receipt(write, head + 1, sequences))
                    head += len(write.records)
                elif status == _CONFLICT:
                    results.append(_conflict(write, found))
                elif status == _RETRY:
                    results.append("retry")
                else:
                    results.append("retired")
        return results


class _Stage(msgspec.Struct):
    """A run of writes in which none checks or changes a row that an earlier one changes.

    As an exception, appends to one stream can share a stage, because the server counts their sequence.

    Attributes:
        writes: Each write, with the key in `counters` of each of its events.
        counters: The keys in `STREAMS` that events change, numbered from 1.
    """

    writes: list[tuple[Write, list[bytes]]] = []
    counters: dict[bytes, int] = {}
    _counter_writes: list[int] = []
    _guards: dict[tuple[bytes, int], int] = {}
    _guard_writes: list[int] = []
    _guard_indexes: list[int] = []
    _records: list[bytes] = []
    _changes: dict[bytes, int] = {}
    _change_writes: list[int] = []
    _values: dict[bytes, bytes] = {}
    _tagged: list[tuple[int, bytes, int]] = []  # for each row of a tagged event: the write, the value's key, the record

    def add(self, number: int, write: Write, bodies: list[bytes]) -> bool:
        """Add a write with its encoded records. Return false, and add nothing, if it depends on an earlier write."""
        changes, values, streams = changes_of(write, len(self._records))
        if self.writes:
            keys = [*write.guards, *changes]
            changed = self._changes.keys()
            if not (changed.isdisjoint(keys) and changed.isdisjoint(streams)):
                return False
            if self.counters and not self.counters.keys().isdisjoint(keys):
                return False
        self.writes.append((write, streams))
        guards = self._guards
        for guard in write.guards.items():
            self._guard_writes.append(number)
            self._guard_indexes.append(guards.setdefault(guard, len(guards) + 1))
        for key in streams:
            if key not in self.counters:
                self.counters[key] = len(self.counters) + 1
                self._counter_writes.append(number)
        if write.tags:
            events = tagged_events(write.records, write.tags, len(self._records) + 1)
            self._tagged += [(number, key, record_number) for key, record_number in events]
        for index, record in enumerate(write.records):
            self._records.append(self._encode_record(number, record, bodies[index]))
        self._changes |= changes
        self._values |= values
        self._change_writes += [number] * len(changes)
        return True

    def _encode_record(self, number: int, record: LogRecord, body: bytes) -> bytes:
        """Return the SQL type `new_record`. For speed, its field count and its numbers are packed in one call."""
        counter, chained = 0, binary.NULL
        if type(record) is OperationRecord:
            counter = self.counters[STREAMS + record.stream.encode()]
            chained = binary.bytea(chained_fields(record))
        start = _pack_record_start(
            10,
            binary.INTEGER,
            4,
            number,
            binary.INTEGER,
            4,
            counter,
            binary.BIGINT,
            8,
            record.at,
            binary.BIGINT,
            8,
            crc32(body),
        )
        phase, stream, key = describe(record)
        return b"".join(
            (start, _encode_labels(kind_of(record), phase, stream), binary.bytea(key), binary.bytea(body), chained)
        )

    def changed_keys(self) -> list[bytes]:
        """Return the keys that `PostgresBatch.changed_keys` sorts."""
        keys = [*self.counters, *self._changes]
        if self._records:
            keys.append(_ANY_RECORD)
        return keys

    def encode(self) -> bytes:
        """Return the SQL type `stage`."""
        writes = self._counter_writes + self._change_writes
        keys = [*self.counters, *self._changes]
        records = [*self.counters.values(), *self._changes.values()]
        for write, key, record in self._tagged:  # These have the empty value that `_values` has for the same key.
            writes.append(write)
            keys.append(key)
            records.append(record)
        return binary.to_composite(
            binary.byteas(list(map(itemgetter(0), self._guards))),
            binary.bigints(list(map(itemgetter(1), self._guards))),
            binary.integers(self._guard_writes),
            binary.integers(self._guard_indexes),
            binary.composites(self._records),
            binary.integers(writes),
            binary.byteas(keys),
            binary.byteas(list(map(self._values.get, keys))) if self._values else binary.NULL,
            binary.integers(records),
            binary.integer(len(self.counters)),
            binary.integer(len(self._tagged)) if self._tagged else binary.NULL,
        )


def changes_of(write: Write, records_before: int) -> tuple[dict[bytes, int], dict[bytes, bytes], list[bytes]]:
    """Return the rows that a write changes, if it follows `records_before` records in its stage.

    Returns:
        Two dictionaries by row key, and a list. The first has the number of records after which the head is the row's
        position, or `DELETE`. The second has the values. The list has the key in `STREAMS` that counts each event.
        Of the rows for `Write.tags`, only each value's own row is included, because the other keys contain positions.
    """
    changes: dict[bytes, int] = {}
    values: dict[bytes, bytes] = {}
    streams = [STREAMS + record.stream.encode() for record in write.records if type(record) is OperationRecord]
    for key, value in write.rows:
        if value is None:
            changes[key] = DELETE
        else:
            changes[key] = records_before + len(write.records)
            values[key] = value
    for key, row in index_changes(enumerate(write.records, records_before + 1)).items():
        if row is None:
            changes[key] = DELETE
        elif not row[1]:
            changes[key] = row[0]
        elif type(write.records[row[0] - records_before - 1]) is not OperationRecord:  # The server counts events.
            changes[key], values[key] = row
    if write.tags:
        for key, record_number in tagged_events(write.records, write.tags, records_before + 1):
            changes[key] = record_number
            values[key] = b""
    return changes, values, streams


@lru_cache(maxsize=256)
def _encode_labels(kind: str, phase: str | None, stream: bytes | None) -> bytes:
    return binary.text(kind) + binary.text(phase) + binary.bytea(stream)


@lru_cache(maxsize=256)
def _encode_empty_read(number: int, keys: KeyRange) -> bytes:
    """Return the SQL type `read` for a scan that has found nothing."""
    digest = sha256(_NO_ROWS).digest()
    return binary.to_composite(binary.integer(number), binary.composite(query_for_any_row(keys)), binary.bytea(digest))


def _encode_rewrites(plan: RewritePlan) -> bytes:
    records = []
    for position, record in plan.records.items():
        place, body = binary.bigint(position), encode(record)
        phase, stream, name = describe(record)
        labels = (binary.text(kind_of(record)), binary.text(phase), binary.bytea(stream), binary.bytea(name))
        # The server keeps the digest, and the sequence of an event.
        records.append(
            binary.to_composite(
                place,
                binary.NULL,
                binary.bigint(record.at),
                binary.bigint(crc32(body)),
                binary.NULL,
                *labels,
                binary.bytea(body),
            )
        )
    rows = [
        binary.to_composite(binary.bigint(position), binary.bytea(key), binary.NULL)
        for key, position in plan.rows.items()
    ]
    fields = (binary.composites(records), binary.bigints(plan.removed), binary.composites(rows))
    return binary.composite(binary.to_composite(*fields))


def _conflict(write: Write, found: dict[bytes, PackedRow]) -> Conflict | CorruptRecordError:
    try:
        rows = in_key_order(write.guards, [load_row(found[key]) for key in write.guards if key in found])
        return Conflict.of(write, rows)
    except CorruptRecordError as error:
        return error
