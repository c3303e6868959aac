"""The client side of a commit.

A `Decision` runs without a lock. The server repeats its reads under the writer lock, and asks for a retry if a result
differs. A retried write *reserves* its keys briefly, so that other writers cannot starve it. A decision that reads a
row which an earlier write of its batch changes is moved to the next batch, because that row's position is not known
yet.

Batches are numbered, and the server stores the result as a *receipt*. If a reply is lost, the client resends the batch
and gets the stored result. If the client gives up, its next batch makes the server reject the lower number.

A commit that adds events also sends a *notice*, after it is applied and before it is flushed; see `listener`. If the
notice fails, the client resends the batch without one, and so still waits for the flush.
"""

from __future__ import annotations

import contextlib
import copy
import math
import time
from collections.abc import Collection, Sequence
from typing import Any, Final

import msgspec

from journal._backends.postgres.batch import PostgresBatch, Result, WriteTooLargeError
from journal._backends.postgres.client import (
    DISK_FULL,
    LOCK_TIMEOUT,
    NO_PRIVILEGE,
    NO_SCHEMA,
    NOT_CONNECTED,
    StatementError,
)
from journal._backends.postgres.decisions import DECISIONS_MAX, DecisionReader, DependencyError, Results, prefetch
from journal._backends.postgres.format import unpack
from journal._backends.postgres.listener import EVENT
from journal._backends.postgres.owners import Heartbeat
from journal._backends.postgres.reader import query_for_any_row
from journal._backends.postgres.recent import RecentReads
from journal._backends.postgres.schema import require_current
from journal._backends.postgres.session import COMMIT, ServerSession, Version, Witness
from journal._backends.rewrites import affected_positions, plan_rewrites
from journal._base.format.records import INTENT, OperationRecord, StoredEffectEvent
from journal._base.storage import Conflict, Decision, NotEmptyError, Pending, Reader, Receipt, Write, read_restored
from journal.errors import JournalBusyError, JournalClosedError, JournalFullError, JournalUnavailableError

_BATCH_WRITES_MAX: Final = 256
_BATCH_BYTES_MAX: Final = 4 * 1024 * 1024
"""No write joins a batch that has reached either limit. They bound the time for which the server holds its lock."""
_RESERVE_SECONDS_MIN: Final = 0.05
_RESERVE_SECONDS_MAX: Final = 5.0
"""The longest time for which a retried write keeps other writers from its keys, in case its client is frozen."""
_ATTEMPTS_MIN: Final = 32
"""A write gets this many attempts even with `wait_timeout=0`."""
_NOTICE_PAUSE_SECONDS: Final = 10.0
"""For how long no notice is sent after one has failed. Each failure costs a request and a new connection."""


class _Entry(msgspec.Struct):
    """A pending write. `outcome` is the write or exception that its last attempt produced from `queries`.

    While the outcome is a guess, `required` has the guards whose failure is final.
    """

    pending: Pending
    losses: int = 0
    outcome: Any = None
    queries: Collection[bytes] = ()
    may_guess: bool = True
    has_seen_empty: bool = False
    required: dict[bytes, int] | None = None

    def decide(self, decision: Decision, reader: Reader, cache: dict[Any, Any]) -> Write:
        """Return the write of a decision. Only the first attempt may be a guess."""
        guess = decision.guess(cache) if decision.guess and self.may_guess else None
        self.may_guess = False
        if guess is None:
            self.required = None
            return decision.decide(reader, cache)
        self.required = decision.required
        return guess


class Writer:
    """Commits the writes of one owner, one batch at a time.

    Attributes:
        is_full: Set until records can be appended again.
        is_sending: Whether a batch is waiting for its reply.
        own_version: The version after the last batch that has directly followed its witness.
    """

    def __init__(self, session: ServerSession, heartbeat: Heartbeat, recent: RecentReads) -> None:
        self._recent = recent
        self._session = session
        self._location = session.client.address.location
        self._heartbeat = heartbeat
        self._owner = heartbeat.owner
        self.is_full = False
        self.is_sending = False
        self.own_version: Version = (-1, -1)
        self._notices_resume_at = -math.inf
        self._number = 0
        self._unanswered = 0  # the number of a batch that may have been applied, or may still arrive
        self._restore_id = (-1, "")  # with the `restored_at` for which it was read

    def commit(self, reader: Reader, writes: Sequence[Pending], deadline: float) -> None:
        """Commit a batch of writes, and set the result of each. See `Store.commit`."""
        writes = [each for each in writes if each.result is None]
        queue = list(map(_Entry, writes))
        cache: dict[Any, Any] = {}
        sent_seconds, is_first = 0.0, True
        while queue:
            started, witness = time.monotonic(), self._session.witness
            if self._session.is_restored and self._restore_id[0] != witness.restored_at:
                # A failover may have lost this owner's row. Put it back before we commit. Otherwise another process
                # could see our new intent, find its owner silent, and take over a running effect.
                with self._session.client.public_errors():
                    self._session.client.retry(self._heartbeat.send)
                # It may also have undone the migration, which would let earlier releases misread our writes.
                (header,) = self._session.client.select("SELECT level, schema_version FROM :schema.header")
                require_current(self._session.client, header)
                self._restore_id = (
                    witness.restored_at,
                    restore.restore_id if (restore := read_restored(reader)) else "",
                )
            # The decisions that remain after the first batch usually depend on each other.
            results = prefetch(self._session, writes, self._recent.guess_cursors) if is_first else {}
            is_first = False
            entries, batch = self._prepare(reader, queue, cache, results)
            prepared = time.monotonic()
            losses, reserve_for = max([entry.losses for entry in entries], default=0), None
            if losses:
                seconds = _RESERVE_SECONDS_MIN + 2 * (prepared - started + sent_seconds)
                reserve_for = int(min(seconds, _RESERVE_SECONDS_MAX) * 1e9)
            if entries:
                self._send(witness, entries, batch, reserve_for)
            sent_seconds = time.monotonic() - prepared
            for entry in entries:
                if type(entry.pending.result) is not Receipt:
                    cache.clear()
                if entry.pending.result is None and entry.losses >= _ATTEMPTS_MIN and started > deadline:
                    reason = "other writers kept changing the same data"
                    entry.pending.result = JournalBusyError(self._location, None, reason, "retry")
            queue = [entry for entry in queue if entry.pending.result is None]
            if queue and losses > 1:  # another owner's reservation comes first
                time.sleep(min(losses / 2_000, _RESERVE_SECONDS_MIN / 2))

    def _prepare(
        self, reader: Reader, queue: list[_Entry], cache: dict[Any, Any], results: Results
    ) -> tuple[list[_Entry], PostgresBatch]:
        """Build a batch from the start of `queue`, running its decisions. Return it with its entries."""
        entries, batch = [], PostgresBatch()
        for entry in queue[:_BATCH_WRITES_MAX]:
            if entry.pending.result is not None:
                continue
            entry.outcome = entry.pending.request
            recorder = None
            assumed_empty = None if entry.losses else entry.outcome.assumed_empty
            if entry.losses and self._finds_row(entry, results):
                entry.pending.result = NotEmptyError()
                continue
            if isinstance(entry.outcome, Decision):
                recorder = DecisionReader(self._session, results, batch.changed_keys())
                # Other writers wait while a retry reads, and it mostly reads the same rows again.
                recorder.send(list(entry.queries)[:DECISIONS_MAX])
                entry.queries = recorder.reads
                try:
                    entry.outcome = entry.decide(entry.outcome, recorder, cache)
                except DependencyError:
                    break
                except JournalUnavailableError:
                    raise
                except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
                    if not isinstance(error, Exception):
                        entry.pending.result = error
                        continue
                    entry.outcome = error
            write = entry.outcome if isinstance(entry.outcome, Write) else Write()
            if self._is_outdated(write):
                entry.pending.result = Conflict.of(write, reader.get(list(write.guards)))
                cache.clear()
                continue
            plan = None
            if write.rewrites:
                recorder = recorder or DecisionReader(self._session, results, [])
                stored = recorder.read_pruned(affected_positions(write.rewrites))
                plan = plan_rewrites(write.rewrites, stored, self._session.witness.head + len(write.records))
            try:
                batch.add(write, recorder.reads if recorder else {}, plan, assumed_empty)
            except WriteTooLargeError as error:
                entry.pending.result = ValueError(str(error))
                cache.clear()
                continue
            if entry.losses:
                batch.reserve_keys(write, recorder.ranges if recorder else ())
            entries.append(entry)
            # End the batch after a write with rewrites. The server checks all reads first and applies rewrites last, so
            # a later write that had read a replaced record would be accepted on stale data.
            if write.rewrites or batch.size >= _BATCH_BYTES_MAX:
                break
        return entries, batch

    def _finds_row(self, entry: _Entry, results: Results) -> bool:
        """Return whether a rejected write's `assumed_empty` has a row. The read also fetches what its retry needs."""
        keys = entry.pending.request.assumed_empty
        if keys is None or entry.has_seen_empty:
            return False
        query = query_for_any_row(keys)
        DecisionReader(self._session, results, []).send([query, *entry.queries][:DECISIONS_MAX])
        entry.has_seen_empty = not unpack(results[query])
        return not entry.has_seen_empty

    def _is_outdated(self, write: Write) -> bool:
        """Return whether a write was made without knowing of a restore or of lost commits."""
        if write.restored_at not in (None, self._session.witness.restored_at):
            return True
        return self._restore_id[1] not in ("", write.restore_id) and _opens_intent(write)

    def _send(self, witness: Witness, entries: list[_Entry], batch: PostgresBatch, reserve_for: int | None) -> None:
        """Send a batch, and set the result of each entry that needs no further attempt."""

        def send(seconds: float, notice: str | None) -> None:
            earlier = self._unanswered
            request = batch.encode(
                self._owner, self._number, reserve_for=reserve_for, is_first_request=not earlier, notice=notice
            )
            sent = self._recent.now()
            self._unanswered = self._number
            try:
                self.is_sending = True
                reply = self._session.send(COMMIT, witness, request, seconds)
                if reply.follows_witness:
                    self.own_version = reply.version
            except BaseException as error:
                self._recent.invalidate()  # The batch may have been applied.
                if isinstance(error, StatementError) and _is_before_commit(error):
                    self._unanswered = earlier
                raise
            finally:
                self.is_sending = False
            results = batch.results(reply.result)
            for entry, result in zip(entries, results, strict=True):
                entry.pending.result = self._result(entry, result)
            self._unanswered = 0
            self._recent.note_commit(witness, sent, reply, [each for each in results if type(each) is Receipt])
            if self.is_full and any(map(_has_appended, entries)):
                self.is_full = False

        def attempt(seconds: float) -> None:
            notice = self._notice(entries)
            try:
                send(seconds, notice)
            except StatementError as error:
                if not notice or not _may_be_from_notice(error):
                    raise
                self._notices_resume_at = time.monotonic() + _NOTICE_PAUSE_SECONDS
                send(seconds, None)  # even if the error is permanent, or the time for retries is over

        self._number += 1
        try:
            self._session.client.retry(attempt)
        except StatementError as error:
            self._report_unknown(entries, str(error))
            failure = self._public_error(error)
            for entry in entries:
                entry.pending.result = entry.pending.result or copy.copy(failure)
            if error.code != NO_PRIVILEGE:
                raise failure from None  # so that the queued writes do not each wait as long
        except BaseException:  # A signal handler raised. The other callers in the batch still need their results.
            try:
                if self._unanswered == self._number:
                    with contextlib.suppress(StatementError):
                        self._session.client.retry(attempt, seconds=0)
            finally:
                self._report_unknown(entries, "the commit was interrupted")
            raise

    def _notice(self, entries: list[_Entry]) -> str | None:
        """Return the notice for a batch, or `None` if it should send none."""
        if time.monotonic() < self._notices_resume_at:
            return None
        writes = [entry.outcome for entry in entries if isinstance(entry.outcome, Write)]
        has_event = any(type(record) is OperationRecord for write in writes for record in write.records)
        return EVENT if has_event else None

    def _result(self, entry: _Entry, result: Result) -> Any:
        if type(result) is Receipt and not isinstance(entry.outcome, Write):
            return entry.outcome  # The decision raised this exception, and its reads were still valid.
        if type(result) is Conflict and entry.required is not None and not result.failed(entry.required):
            return None
        if not isinstance(result, str):
            return result
        if result == "retired":
            return JournalClosedError(self._location, "an operator has retired its owner")
        entry.losses += 1
        return None

    def _report_unknown(self, entries: list[_Entry], reason: str) -> None:
        for entry in entries if self._unanswered == self._number else ():
            entry.pending.result = entry.pending.result or JournalUnavailableError(self._location, reason, True)

    def _public_error(self, error: StatementError) -> Exception:
        if error.code == DISK_FULL:
            self.is_full = True
            return JournalFullError(self._location, str(error))
        if error.code == LOCK_TIMEOUT:
            return JournalBusyError(self._location, None, "a table is locked", "check pg_locks, then retry")
        return self._session.client.public_error(error)


def _is_before_commit(error: StatementError) -> bool:
    """Return whether a batch is known to have failed before the procedure's first `COMMIT`."""
    return error.code in (NOT_CONNECTED, NO_SCHEMA) or "apply_batch" in f"{error} {error.context}"


def _may_be_from_notice(error: StatementError) -> bool:
    """Return whether the procedure raised an error after applying the batch, and kept its connection."""
    if _is_before_commit(error):
        return False
    return "commit_v6" in error.context and not error.code.startswith(("08", "25P04", "57P"))


def _has_appended(entry: _Entry) -> bool:
    result = entry.pending.result
    return isinstance(result, Receipt) and bool(result.write.records)


def _opens_intent(write: Write) -> bool:
    phases = {record.key: record.phase for record in write.records if isinstance(record, StoredEffectEvent)}
    return INTENT in phases.values()
