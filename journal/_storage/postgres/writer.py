"""The client side of a commit.

A `Decision` runs without a lock. The server repeats its reads under the writer lock, and asks for a retry if a result
differs. A retried write *reserves* its keys briefly, so that other writers cannot starve it. A decision that reads a
row which an earlier write of its batch changes is moved to the next batch, because that row's position is not known
yet.

Batches are numbered, and the server stores the result as a *receipt*. If a reply is lost, the client resends the batch
and gets the stored result. If the client gives up, its next batch makes the server reject the lower number.
"""

from __future__ import annotations

import contextlib
import copy
import time
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from hashlib import sha256
from typing import Any, Final

import msgspec

from journal._records import INTENT, EffectEntry
from journal._storage.postgres.client import (
    DISK_FULL,
    LOCK_TIMEOUT,
    NO_PRIVILEGE,
    NO_SCHEMA,
    NOT_CONNECTED,
    StatementError,
)
from journal._storage.postgres.format import bytea, encode_write, to_json, unpack
from journal._storage.postgres.reader import KeyRange, QueryReader, key_range, rows_for
from journal._storage.postgres.session import COMMIT, READ_UNCONFIRMED, ServerSession, Witness
from journal._store import Conflict, Decision, Pending, Reader, Receipt, SpaceClass, Write, read_restored
from journal.errors import (
    CorruptRecordError,
    JournalBusyError,
    JournalClosedError,
    JournalFullError,
    JournalUnavailableError,
)

_BATCH_WRITES_MAX: Final = 256
_BATCH_BYTES_MAX: Final = 4 * 1024 * 1024
"""No write joins a batch that has reached either limit. They bound the time for which the server holds its lock."""
_WRITE_BYTES_MAX: Final = 200_000_000
"""A jsonb value holds less than 256 MiB, and has each byte of data as two hexadecimal digits."""
_RESERVE_SECONDS_MIN: Final = 0.05
_RESERVE_SECONDS_MAX: Final = 5.0
"""The longest time for which a retried write keeps other writers from its keys, in case its client is frozen."""
_ATTEMPTS_MIN: Final = 32
"""A write gets this many attempts even with `wait_timeout=0`."""


class _Entry(msgspec.Struct):
    """A pending write. `outcome` is the write or exception that its last attempt produced."""

    pending: Pending
    losses: int = 0
    outcome: Any = None


class _Stages(msgspec.Struct):
    """Splits a batch into *stages*: runs of writes in which none checks or changes a row that an earlier one changes.

    As an exception, successive appends to one stream can share a stage, because the server keeps counting their sequence.
    """

    starts: list[int] = []
    _changed: set[bytes] = set()
    _sequence_key: str | None = None

    def add(self, index: int, guards: Iterable[bytes], keys: list[bytes], sequence_key: str | None) -> None:
        """Add write number `index`, which checks `guards` and changes `keys`. `sequence_key` is its `STREAMS` row."""
        shared = self._changed.intersection(keys)
        overlaps = shared and not all(bytea(key) == sequence_key == self._sequence_key for key in shared)
        if not index or overlaps or not self._changed.isdisjoint(guards):
            self.starts.append(index)
            self._changed, self._sequence_key = set(), None
        self._changed.update(keys)
        self._sequence_key = sequence_key or self._sequence_key


class _DependencyError(BaseException):
    """Ends a decision that reads a key which an unsent write changes."""


class _RecordingReader(QueryReader):
    def __init__(self, session: ServerSession, changed: list[bytes]) -> None:
        self.reads: list[dict[str, Any]] = []
        self.ranges: list[KeyRange] = []
        self._session = session
        self._changed = sorted(changed)

    def fetch(self, query: dict[str, Any], ranges: Iterable[KeyRange]) -> Any:
        for low, high in ranges:
            if bisect_left(self._changed, low) < bisect_left(self._changed, high):
                raise _DependencyError
            self.ranges.append((low, high))
        result = self._session.read(READ_UNCONFIRMED, query)
        if query["method"] != "head":
            self.reads.append({**query, "digest": bytea(sha256(result).digest())})
        return unpack(result)


class Writer:
    """Commits the writes of one owner, one batch at a time."""

    def __init__(self, session: ServerSession, owner: int) -> None:
        self._session = session
        self._location = session.client.address.location
        self._owner = owner
        self._number = 0
        self._unanswered = 0  # the number of a batch that may have been applied, or may still arrive
        self._incarnation = (-1, "")  # with the `restored_at` for which it was read

    def commit(self, reader: Reader, writes: Sequence[Pending], deadline: float) -> None:
        """Commit a batch of writes, and set the result of each. See `Store.commit`."""
        queue = list(map(_Entry, writes))
        cache: dict[Any, Any] = {}
        sent_seconds = 0.0
        while queue:
            started, witness = time.monotonic(), self._session.witness
            if self._session.is_restored and self._incarnation[0] != witness.restored_at:
                self._incarnation = (witness.restored_at, mark.incarnation if (mark := read_restored(reader)) else "")
            batch, request = self._prepare(reader, queue, cache)
            prepared = time.monotonic()
            if losses := max([entry.losses for entry in batch], default=0):
                seconds = _RESERVE_SECONDS_MIN + 2 * (prepared - started + sent_seconds)
                request.update(may_skip_lock=False, reserve_for=int(min(seconds, _RESERVE_SECONDS_MAX) * 1e9))
            if batch:
                self._send(witness, batch, request)
            sent_seconds = time.monotonic() - prepared
            for entry in batch:
                if type(entry.pending.result) is not Receipt:
                    cache.clear()
                if entry.pending.result is None and entry.losses >= _ATTEMPTS_MIN and started > deadline:
                    reason = "other writers kept changing the same rows"
                    entry.pending.result = JournalBusyError(self._location, None, reason, "retry")
            queue = [entry for entry in queue if entry.pending.result is None]
            if queue and losses > 1:  # another owner's reservation comes first
                time.sleep(min(losses / 2_000, _RESERVE_SECONDS_MIN / 2))

    def _prepare(self, reader: Reader, queue: list[_Entry], cache: dict[Any, Any]) -> tuple[list[_Entry], Any]:
        """Build a batch from the start of `queue`, running its decisions. Return `(entries, SQL batch argument)`."""
        batch: list[_Entry] = []
        encoded, stages = [], _Stages()
        changed: list[bytes] = []
        size, may_skip_lock = 0, True
        for entry in queue[:_BATCH_WRITES_MAX]:
            recorder, entry.outcome = None, entry.pending.request
            if isinstance(entry.outcome, Decision):
                recorder = _RecordingReader(self._session, changed)
                try:
                    entry.outcome = entry.outcome.decide(recorder, cache)
                except _DependencyError:
                    break
                except JournalUnavailableError:
                    raise
                except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
                    if not isinstance(error, Exception):
                        entry.pending.result = error
                        continue
                    entry.outcome = error
            write = entry.outcome if isinstance(entry.outcome, Write) else Write()
            if self._incarnation[1] not in ("", write.incarnation) and _opens_intent(write):
                entry.pending.result = Conflict(reader.get(list(write.guards)))
                continue

            fields, keys = encode_write(write)
            fields["is_new_work"] = write.space_class is SpaceClass.NEW_WORK
            if recorder is not None:
                fields["reads"] = recorder.reads
            if entry.losses:
                ranges = {*map(key_range, keys), *(recorder.ranges if recorder else ())}
                fields["reserve"] = [{"low": bytea(low), "high": bytea(high)} for low, high in ranges]
            data = to_json(fields)
            if len(data) > _WRITE_BYTES_MAX:
                entry.pending.result = ValueError("a write to PostgreSQL is limited to 100 MB; split it into parts")
                cache.clear()
                continue
            # A first check without the server's lock only helps a write that assumes that an effect is new.
            if keys and (
                recorder is not None or 0 not in write.guards.values() or write.rows or "sequence_key" in fields
            ):
                may_skip_lock = False
            stages.add(len(batch), write.guards, keys, fields.get("sequence_key"))
            batch.append(entry)
            encoded.append(msgspec.Raw(data))
            changed += keys
            if (size := size + len(data)) >= _BATCH_BYTES_MAX:
                break
        self._number += 1
        return batch, {
            "owner": self._owner,
            "number": self._number,
            "writes": encoded,
            "stages": [*stages.starts, len(batch)],
            "may_skip_lock": may_skip_lock,
        }

    def _send(self, witness: Witness, batch: list[_Entry], request: dict[str, Any]) -> None:
        """Send a batch, and set the result of each entry that needs no further attempt."""

        def attempt(seconds: float) -> None:
            earlier, self._unanswered = self._unanswered, self._number
            if earlier:
                request["may_skip_lock"] = False
            try:
                results = unpack(self._session.send(COMMIT, witness, request, seconds))
            except StatementError as error:
                if error.code in (NOT_CONNECTED, NO_SCHEMA) or "apply_batch" in f"{error} {error.context}":
                    self._unanswered = earlier  # it failed before the first COMMIT
                raise
            for entry, result in zip(batch, results, strict=True):
                entry.pending.result = self._result(entry, *result)
            self._unanswered = 0

        try:
            self._session.client.retry(attempt)
        except StatementError as error:
            self._report_unknown(batch, str(error))
            failure = self._public_error(error)
            for entry in batch:
                entry.pending.result = entry.pending.result or copy.copy(failure)
            if error.code != NO_PRIVILEGE:
                raise failure from None  # so that the queued writes do not each wait as long
        except BaseException:  # A signal handler raised. The other callers in the batch still need their results.
            try:
                if self._unanswered == self._number:
                    with contextlib.suppress(StatementError):
                        self._session.client.retry(attempt, seconds=0)
            finally:
                self._report_unknown(batch, "the commit was interrupted")
            raise

    def _result(self, entry: _Entry, status: bytes, position: int, sequence: int, rows: Any) -> Any:
        if status == b"applied":
            return Receipt(entry.outcome, position, sequence) if isinstance(entry.outcome, Write) else entry.outcome
        if status == b"conflict":
            try:
                return Conflict(rows_for(entry.outcome.guards, rows))
            except CorruptRecordError as error:
                return error
        if status == b"retired":
            return JournalClosedError(self._location, "an operator has retired its owner")
        entry.losses += 1
        return None

    def _report_unknown(self, batch: list[_Entry], reason: str) -> None:
        for entry in batch if self._unanswered == self._number else ():
            entry.pending.result = entry.pending.result or JournalUnavailableError(self._location, reason, True)

    def _public_error(self, error: StatementError) -> Exception:
        if error.code == DISK_FULL:
            return JournalFullError(self._location, str(error))
        if error.code == LOCK_TIMEOUT:
            return JournalBusyError(self._location, None, "a table is locked", "check pg_locks, then retry")
        return self._session.client.public_error(error)


def _opens_intent(write: Write) -> bool:
    phases = {record.key: record.phase for record in write.records if isinstance(record, EffectEntry)}
    return INTENT in phases.values()
