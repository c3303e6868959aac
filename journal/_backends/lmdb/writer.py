"""Applies a batch of writes in one LMDB transaction: check `Write.guards`, buffer the changes, write them by key."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import lmdb
import msgspec
from msgspec.structs import replace

from journal._backends.lmdb import format as lmdb_format, ranges
from journal._backends.lmdb.reader import Item, Snapshot
from journal._backends.rewrites import Rewrites, read_plan
from journal._base import storage
from journal._base.format import packing
from journal._base.format.chain import chain
from journal._base.format.records import GapRecord, OperationRecord
from journal._base.format.tables import STREAMS, index_changes, tag_rows
from journal.errors import CorruptRecordError

_LARGE_BYTES: Final = 1_500
"""A longer value may get overflow pages of its own, depending on the length of its key."""


class LmdbBatch(msgspec.Struct):
    """One attempt to commit some writes. After an exception, the transaction must be aborted.

    Attributes:
        results: The result of each write, which counts only once the transaction is committed.
        writers: The writes that changed something, by space class.
        txn_id: LMDB's transaction ID, set just before the commit.
        touched: The number of rows put or deleted, other than appended records.
        large: The sizes of the values that may need overflow pages.
        outcome_bytes: The largest size in `large` that belongs to a record with an effect's result.
        link: The hash-chain digest of the record at position `head`.
    """

    pendings: Sequence[storage.Pending]
    head: int = 0
    link: bytes = b""
    results: list[tuple[storage.Pending, storage.Receipt | storage.Conflict | BaseException]] = []
    writers: dict[storage.SpaceClass, list[storage.Pending]] = {}
    txn_id: int = 0
    touched: int = 0
    large: list[int] = []
    outcome_bytes: int = 0
    _log: list[Item] = []
    _changes: dict[bytes, bytes] = {}  # an empty value deletes the row

    def apply(self, snapshot: Snapshot) -> None:
        """Apply each write whose `guards` match the current rows, and add the result of every write to `results`."""
        keys: list[bytes] = []
        for pending in self.pendings:
            if type(write := pending.request) is storage.Write:
                keys += write.guards
                if write.records and type(record := write.records[0]) is OperationRecord:
                    keys.append(STREAMS + record.stream.encode())
        known, changes = snapshot.search(set(keys)), self._changes
        cache: dict[Any, Any] = {}
        for pending in self.pendings:
            write = pending.request
            if not isinstance(write, storage.Write):
                self._flush(snapshot, known)
                try:
                    write = write.decide(snapshot, cache)
                except lmdb.Error:
                    raise
                except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
                    self.results.append((pending, error))
                    continue
                known.update(snapshot.search(write.guards))
            for key, guard in write.guards.items():
                value = changes.get(key, known.get(key, b""))
                if not value and not guard:  # Most guards require that a row is absent.
                    continue
                if guard > storage.EMPTY_STREAM:
                    actual = lmdb_format.from_bytes(value[:8])
                else:
                    actual = storage.sequence_guard(lmdb_format.from_bytes(value[lmdb_format.CONTENT]))
                if actual != guard:
                    self._flush(snapshot, known)
                    self.results.append((pending, storage.Conflict.of(write, snapshot.get(list(write.guards)))))
                    break
            else:
                if write.records or write.rows or write.rewrites:
                    self.writers.setdefault(write.space_class, []).append(pending)
                self.results.append((pending, self._stage(write, snapshot, known)))
                if write.rewrites:
                    self._flush(snapshot, known)
                    self._rewrite(snapshot, write.rewrites)
        self._flush(snapshot)

    def _stage(self, write: storage.Write, snapshot: Snapshot, known: dict[bytes, bytes]) -> storage.Receipt:
        """Encode and buffer a write for `_flush`."""
        changes, position, link, records = self._changes, self.head, self.link, write.records
        first, head = position + 1, position + len(records)
        for key, content in write.rows:
            changes[key] = b"" if content is None else lmdb_format.with_checksum(key, packing.pack_u64(head) + content)
            if content and len(content) > _LARGE_BYTES:
                self.large.append(len(changes[key]))
        log = self._log
        numbered = []
        sequences: list[int] = []
        latest: dict[str, int] = {}
        range_start = 0
        for record in records:
            position += 1
            if type(record) is OperationRecord:
                sequence = latest.get(record.stream)
                if sequence is None:
                    key = STREAMS + record.stream.encode()
                    value = changes.get(key) or known.get(key) or snapshot.search([key]).get(key, b"")
                    sequence = lmdb_format.from_bytes(value[lmdb_format.CONTENT])
                sequence = latest[record.stream] = sequence + 1
                sequences.append(sequence)
                record = replace(record, sequence=sequence)  # noqa: PLW2901 - as it is stored
                body = storage.operation_json(position, record) + record.payload_hash
                range_start = range_start or position
                following = records[position - first + 1] if position < head else None
                if type(following) is not OperationRecord or following.stream != record.stream:
                    key = lmdb_format.range_prefix(record.stream) + packing.pack_u64(position)
                    changes[key] = lmdb_format.with_checksum(key, packing.pack_u64(range_start))
                    range_start = 0
            else:
                body = packing.encode(record)
                if type(record) is GapRecord:  # It is alone in its write.
                    position = head = record.last
            numbered.append((position, record))
            link = chain(link, position, record, body)
            key = lmdb_format.log_key(position)
            body = lmdb_format.with_checksum(key, body + link)
            log.append((key, body))
            if len(body) > _LARGE_BYTES:
                self.large.append(len(body))
                if getattr(record, "proof", None):
                    self.outcome_bytes = max(self.outcome_bytes, len(body))
        for key, row in index_changes(numbered).items():
            if row is None:
                changes[key] = b""
            else:
                changes[key] = lmdb_format.with_checksum(key, packing.pack_u64(row[0]) + row[1])
        if write.tags:
            for key, position in tag_rows(records, write.tags, first).items():
                changes[key] = lmdb_format.with_checksum(key, packing.pack_u64(position))
        self.head, self.link = head, link
        return storage.Receipt(write, first, sequences)

    def _flush(self, snapshot: Snapshot, known: dict[bytes, bytes] | None = None) -> None:
        """Write the buffered changes to the transaction. If more writes follow, pass their row cache as `known`."""
        changes, log = self._changes, self._log
        snapshot.put_rows(sorted(changes.items()), log)
        self.touched += len(changes)
        if known is not None:
            known.update(changes)
            changes.clear()
            log.clear()

    def _rewrite(self, snapshot: Snapshot, rewrites: Rewrites) -> None:
        plan = read_plan(snapshot, rewrites, self.head)
        values = {}
        # LMDB merges pages when rows are deleted, but not when they shrink. So delete all of them first.
        for position in sorted([*plan.records, *plan.removed]):
            key = lmdb_format.log_key(position)
            old = snapshot.txn.get(key, b"")
            snapshot.delete(key)
            if not lmdb_format.is_valid(key, old):
                raise CorruptRecordError(position, "it cannot be read")
            record = plan.records.get(position)
            if old[0] == lmdb_format.OPERATION_MARK and type(record) is not OperationRecord:
                ranges.remove(snapshot, position, old)
                self.touched += 2
            if record is not None:
                content = lmdb_format.encode_body(position, record) + old[lmdb_format.LINK]
                values[key] = lmdb_format.with_checksum(key, content)
                if len(values[key]) > _LARGE_BYTES:
                    self.large.append(len(values[key]))
        snapshot.put_rows(values.items())
        self.touched += 2 * len(values) + len(plan.removed)
        for key, position in plan.rows.items():
            self._changes[key] = lmdb_format.with_checksum(key, packing.pack_u64(position))
