"""Which records of finished jobs and direct calls may be deleted, and which tombstones they leave.

A job goes with its calls, messages and labels. An effect or step goes with its last call, and an event with its last
job. If the event has to stay, each deleted job leaves a *marker*: a `JobRecord` with `is_expired` and no content, so
that the event does not look like a new job. The children of a deleted job pass to its nearest kept ancestor.

This version gives an event one job, in a private stream. The format also allows several, and jobs in a public stream.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable
from functools import cached_property
from itertools import chain
from typing import Any

import msgspec

from journal import _store as store
from journal._codec.keys import decode_key
from journal._core import tombstones
from journal._core.effects import ledger
from journal._core.log.cursors import read_cursors
from journal._core.log.streams import Epoch, epoch_of
from journal._core.removal import dependents
from journal._core.removal.deletion import ROWS_PER_PREFIX_MAX, Deletion, SplitError, erased_operation
from journal._core.removal.pruning import slowest_cursor
from journal._core.requests import Context
from journal._core.rows import get_all
from journal._core.stored_jobs import reading, states
from journal._core.stored_jobs.needs import is_active, is_needed_by_descendants, user_keys, user_prefixes
from journal._format import job_index as keys, records
from journal._format.job_index import (
    CALLERS,
    CALLS,
    JOBS,
    MESSAGES,
    PUBLISHED,
    callee_key,
    key_of,
    labels_key_of,
)
from journal._format.records import (
    CallRecord,
    ExpiredId,
    ExpiredKey,
    JobRecord,
    OperationRecord,
    StoredEffectEvent,
)
from journal._store import Row, pack_u64
from journal.app._engine.retention.attention import has_pending_outcome, is_unsettled

Job = Row[JobRecord]
Call = Row[CallRecord]


class Scope(msgspec.Struct):
    """What the batches of one pass share.

    Attributes:
        handlers: The names of the app's handlers. The jobs of another saved handler may belong to another app.
        callees: The names of its effects and steps.
        cutoff: Whatever finished by this time has expired.
        forget_cutoff: Whatever finished by this time needs no tombstone.
        unsettled: The encoded keys of the effects that need an event, by its position or identity, once read.
        reused: The position of an event whose ID is to be forgotten whatever its time, or 0.
        descendants_max: How many descendants of one job to examine, or `None` for all.
    """

    ctx: Context
    handlers: Container[str]
    callees: Container[str]
    cutoff: int
    forget_cutoff: int
    unsettled: dict[object, set[bytes]] | None = None
    reused: int = 0
    descendants_max: int | None = None


class _StreamBounds(msgspec.Struct, frozen=True):
    """A stream's epoch, its last position, and the position through which its events may be deleted."""

    epoch: Epoch
    last: int
    consumed: int


class Expiry:
    """Adds one batch to a `Deletion`.

    Each public method takes scanned rows. It returns the key at which the scan continues, or `None` for the next one.
    """

    def __init__(self, scope: Scope, deletion: Deletion) -> None:
        self._scope = scope
        self._deletion = deletion
        self._handlers: dict[str, records.HandlerRow] = {}
        self._deleted_effects: set[bytes] = set()

    def expire_jobs(self, rows: list[Job]) -> bytes | None:
        """Delete the jobs of some rows of `FINISH_TIMES`, apart from those that are still needed."""
        deletion = self._deletion
        self._handlers = reading.read_handlers(deletion.reader)
        finished = [row for row in rows if self._is_own(row.record) and not is_active(row.record)]
        jobs = self._without_awaited(finished)
        calls = self._read_job_rows(jobs)

        expired = []
        deleted_calls = []
        resume_at = None
        ancestors: dict[bytes, bytes] = {}
        for row in jobs:
            job, own_calls = row.record, calls[row.position]
            if any(self._is_needed(call.record, [row]) for call in own_calls):
                continue
            values = deletion.rows(MESSAGES + key_of(job)) + deletion.rows(PUBLISHED + key_of(job))
            deletion.delete(*values)
            finished_at = max([job.at, *(self._changed_at(call.record) for call in own_calls)])
            deleted_calls += [(call, job.at) for call in own_calls]
            child_count = 0
            if job.parent and (submission := deletion.row(_submission_key(job))):
                deletion.guards[submission.key] = submission.position
                ancestors[key_of(job)] = submission.record.ancestor or job.parent
                child_count = len(deletion.keys(keys.CHILDREN + key_of(job)))
            may_have_unread_rows = max(len(own_calls), len(values), child_count) >= ROWS_PER_PREFIX_MAX
            if may_have_unread_rows:  # The job stays, so that the next batch finds the rest.
                resume_at = resume_at or row.key
            else:
                deletion.delete(row)
                expired.append(states.expiry_marker(job, finished_at))
        self._delete_calls(deleted_calls)
        self._delete_operations(expired, {job.event_position for job in expired}, self._read_streams(expired))
        self._pass_on_children(ancestors)
        return resume_at

    def expire_direct_calls(self, rows: list[Call]) -> None:
        """Delete the calls of some rows of `DIRECT_CALLS`, apart from those that are still needed."""
        calls = [row for row in rows if row.record.name in self._scope.callees]
        self._read_callees(calls)
        calls = [row for row in calls if not self._is_needed(row.record, [])]
        self._delete_calls([(row, row.record.at) for row in calls])

    def expire_operations(self, rows: list[Job]) -> bytes | None:
        """Delete the events of some rows of `MARKERS`, if they are no longer needed."""
        self._handlers = reading.read_handlers(self._deletion.reader)
        markers = [row.record for row in rows]
        streams = self._read_streams(markers)
        consumed = {job.event_position for job in markers if job.event_position <= streams[job.stream].consumed}
        self._delete_operations([], consumed, streams)
        if markers[-1].event_position in consumed:
            return None
        return store.prefix_end(keys.MARKERS + keys.name_key(markers[-1].stream))

    # Jobs

    def _is_own(self, job: JobRecord) -> bool:
        return job.handler in self._scope.handlers or job.handler not in self._handlers

    def _read_job_rows(self, jobs: list[Job]) -> dict[int, list[Call]]:
        """Read the rows that belong to some jobs into the deletion. Return each job's calls by the job's position."""
        deletion = self._deletion
        prefixes = [table + key_of(row.record) for row in jobs for table in (CALLS, MESSAGES, PUBLISHED)]
        children = [keys.CHILDREN + key_of(row.record) for row in jobs if row.record.parent]
        deletion.read(keys=[_submission_key(row.record) for row in jobs], prefixes=prefixes + children)
        calls = {row.position: deletion.rows(CALLS + key_of(row.record)) for row in jobs}
        self._read_callees(chain(*calls.values()))
        return calls

    def _without_awaited(self, rows: list[Job]) -> list[Job]:
        """Return the jobs that no active job has submitted, enqueued or waited for, or needs as its ancestor."""
        deletion = self._deletion
        children = [keys.CHILDREN + key_of(row.record) for row in rows]
        deletion.read(listed=children + [prefix for row in rows for prefix in user_prefixes(row.record)])
        users = {row.position: user_keys(row.record, deletion.keys) for row in rows}
        deletion.read(keys=chain(*users.values()))
        free = []
        for row in rows:
            found = [deletion.row(key) for key in users[row.position]]
            is_complete = len(found) < ROWS_PER_PREFIX_MAX
            if is_complete and not any(user and is_active(user.record) for user in found):
                free.append(row)
        return [row for row in free if not self._is_needed_by_descendants(row.record)]

    def _is_needed_by_descendants(self, job: JobRecord) -> bool:
        if job.event_position == self._scope.reused:  # Keeping it would skip the work that is being submitted.
            return False
        if not self._deletion.keys(keys.CHILDREN + key_of(job)):
            return False
        return is_needed_by_descendants(self._deletion.reader, job, self._scope.descendants_max)

    def _pass_on_children(self, ancestors: dict[bytes, bytes]) -> None:
        """Link the children of deleted jobs to an ancestor that stays. `ancestors` has that of each job so far."""
        deletion = self._deletion
        kept: dict[bytes, bytes] = {}
        for job, ancestor in sorted(ancestors.items()):  # Ancestors come first.
            kept[job] = kept.get(ancestor, ancestor)
            deletion.forbid_new_rows(keys.CHILDREN + job)
            for child in deletion.rows(keys.CHILDREN + job):
                if not deletion.is_deleted(child.key):
                    deletion.replace(child, ancestor=kept[job])
                    # A cancellation that is going through the tree could miss the child.
                    deletion.forbid_new_rows(keys.WAITERS + keys.Topic.DESCENDANTS, [])

    # Effects and steps

    def _read_callees(self, calls: Iterable[Call]) -> None:
        callees = [row.record for row in calls if _has_callee(row.record)]
        self._deletion.read(
            keys=[key for call in callees for key in reading.state_keys(call)],
            prefixes=[_late_prefix(call) for call in callees if call.kind == "effect"],
            listed=[_callers_prefix(call) for call in callees if call.is_keyed],
        )

    def _state_of(self, call: CallRecord) -> Row[Any] | None:
        """Return the row of an effect's last record, of a step's result, or of the tombstone of either."""
        rows = map(self._deletion.row, reading.state_keys(call) if _has_callee(call) else ())
        return next(filter(None, rows), None)

    def _late_events(self, call: CallRecord) -> list[Row[StoredEffectEvent]]:
        return self._deletion.rows(_late_prefix(call)) if call.kind == "effect" else []

    def _changed_at(self, call: CallRecord) -> int:
        """Return the time of the last record or the result of a call's effect or step, or 0."""
        state = self._state_of(call)
        return 0 if state is None or state.key.startswith(store.PRUNED) else int(state.record.at)

    def _is_needed(self, call: CallRecord, jobs: list[Job]) -> bool:
        """Return whether the effect or step of a call is recent or unsettled. `jobs` has the call's job, if any."""
        if self._changed_at(call) > self._scope.cutoff:
            return True
        state = self._state_of(call)
        if state is None or not isinstance(state.record, StoredEffectEvent):
            return False
        # Another caller may retry what a cancelled job has left, and must then see when its window opened.
        may_be_retried = call.is_keyed and ledger.is_open(state) and state.record.at > self._scope.forget_cutoff
        return (
            may_be_retried
            or self._is_unread_refusal(call, state)
            or is_unsettled(state, [call], jobs)
            or has_pending_outcome(self._late_events(call))
        )

    def _is_unread_refusal(self, call: CallRecord, state: Row[StoredEffectEvent]) -> bool:
        """Return whether a consumer may yet meet a permanent failure, for example after a rollback from a reaction.

        A tombstone cannot replace that failure. The consumer would take it for a success, and run the later effects.
        """
        if not call.is_keyed or not ledger.is_permanent(state.record):
            return False
        return state.record.at > self._scope.forget_cutoff and state.position > self._handled_by_all_cursors

    @cached_property
    def _handled_by_all_cursors(self) -> int:
        return slowest_cursor(self._deletion.reader)[0]

    def _delete_calls(self, calls: list[tuple[Call, int]]) -> None:
        """Delete calls, each given with the time at which its caller finished."""
        by_callee: dict[bytes, list[CallRecord]] = defaultdict(list)
        used_at: dict[bytes, int] = defaultdict(int)
        for row, finished_at in calls:
            self._deletion.delete(row)
            if _has_callee(row.record) and not row.record.outer:
                prefix = _callers_prefix(row.record)
                by_callee[prefix].append(row.record)
                used_at[prefix] = max(used_at[prefix], finished_at, row.record.at, self._changed_at(row.record))
        heirs: dict[bytes, int] = {}
        for prefix, own in by_callee.items():
            if own[0].is_keyed:
                callers = self._deletion.keys(prefix)
                if others := callers.keys() - {prefix + call.job for call in own}:
                    # If another worker deleted that call meanwhile, the effect would stay without any.
                    self._deletion.guards[min(others)] = callers[min(others)]
                    heirs[min(others)] = used_at[prefix]
                    continue
                self._deletion.forbid_new_rows(prefix)
            self._delete_callee(own[0], used_at[prefix])
        self._pass_on_times(heirs)

    def _pass_on_times(self, heirs: dict[bytes, int]) -> None:
        """Give calls that stay the time at which a deleted caller last used their key, unless theirs will be later."""
        deletion = self._deletion
        deletion.read(keys=heirs)
        rows = {key: row for key in heirs if (row := deletion.row(key)) and row.record.at < heirs[key]}
        deletion.read(keys=[JOBS + row.record.job for row in rows.values()])
        for key, row in rows.items():
            job = deletion.row(JOBS + row.record.job)
            if job is None or (not is_active(job.record) and job.record.at < heirs[key]):
                deletion.replace(row, at=heirs[key], previous=0)

    def _delete_callee(self, call: CallRecord, used_at: int) -> None:
        """Delete an effect or step. A key that names a job needs no tombstone, because the job's ID has one."""
        deletion, state = self._deletion, self._state_of(call)
        if state is not None and isinstance(state.record, records.TombstoneRecord):
            return
        deletion.guards |= dict.fromkeys(reading.state_keys(call), 0)
        if call.kind == "effect":
            deletion.forbid_new_rows(_late_prefix(call))
            self._deleted_effects.add(call.key)
        deletion.delete(state, *self._late_events(call))
        if state is not None and call.is_keyed and _may_have_run(state) and used_at > self._scope.forget_cutoff:
            deletion.tombstones.append(_tombstone_of(call, state.record, used_at))

    # Events

    def _read_streams(self, jobs: list[JobRecord]) -> dict[str, _StreamBounds]:
        """Read the streams of some jobs. A cursor that is saved after this comes too late for their events."""
        reader, names = self._deletion.reader, {job.stream for job in jobs}
        if not names:
            return {}
        cursors = read_cursors(reader)
        tables = (store.EPOCHS, store.STREAMS)
        rows = get_all(reader, [table + name.encode() for name in names for table in tables])
        streams = {}
        for name in names:
            epoch_row, last = (rows[table + name.encode()] for table in tables)
            epoch = epoch_of(epoch_row)
            consumed = 0  # A public stream keeps its events.
            if epoch.is_private:
                consumed = dependents.consumed_through(reader, cursors, name, epoch)
            streams[name] = _StreamBounds(epoch, last.position if last else 0, max(consumed, epoch.start, epoch.floor))
        return streams

    def _delete_operations(
        self, expired: list[JobRecord], positions: set[int], streams: dict[str, _StreamBounds]
    ) -> None:
        """Delete the events at some positions if nothing needs them. `expired` has the markers of deleted jobs."""
        deletion = self._deletion
        deletion.read(prefixes=[JOBS + pack_u64(position) for position in positions])
        groups = {position: deletion.rows(JOBS + pack_u64(position)) for position in positions}
        if not all(groups.values()):  # Another worker has just deleted them.
            raise SplitError
        jobs = [rows[0].record for rows in groups.values()]
        deletion.read(keys=[*map(_submission_key, jobs), *map(labels_key_of, expired)])
        operations = deletion.read_log(positions)
        markers: dict[int, list[JobRecord]] = defaultdict(list)
        for job in expired:
            markers[job.event_position].append(job)
            deletion.forbid_new_rows(user_prefixes(job)[0])
            deletion.put(store.WATCHED + key_of(job), None)
            deletion.delete(deletion.row(labels_key_of(job)))
        deletion.forbid_new_rows(store.HANDLERS, [store.HANDLERS + name.encode() for name in self._handlers])
        for job in jobs:
            operation = Row(
                store.identity_key(job.stream, job.epoch, job.op_id), job.event_position, operations[job.event_position]
            )
            if not self._delete_operation(
                operation, groups[job.event_position], markers[job.event_position], streams[job.stream]
            ):
                deletion.appended += markers[job.event_position]

    def _delete_operation(
        self, row: Row[Any], jobs: list[Job], new_markers: list[JobRecord], stream: _StreamBounds
    ) -> bool:
        """Delete the event of `jobs` if it is no longer needed, and return whether it was deleted."""
        deletion, job = self._deletion, jobs[0].record
        if not isinstance(row.record, OperationRecord):  # Another worker has just deleted it.
            raise SplitError
        old_markers = [each for each in jobs if each.record.is_expired]
        if row.record.fingerprint == records.FORGOTTEN:  # The rows of its ID may belong to a later event.
            if row.position < stream.last:
                deletion.prune(row.position)
                deletion.delete(*old_markers)
            return False
        markers = [*new_markers, *(each.record for each in old_markers)]
        if self._handlers_of(row, jobs, stream.epoch) - {marker.handler for marker in markers}:
            return False
        deletion.forbid_new_rows(JOBS + pack_u64(row.position))
        deletion.delete(deletion.row(_submission_key(job)))
        if row.position > stream.consumed or self._has_unsettled_effect(row):
            return False

        operation = erased_operation(self._scope.ctx, row.record)
        finished_at = max(marker.at for marker in markers)
        is_forgotten = finished_at <= self._scope.forget_cutoff or row.position == self._scope.reused
        if row.position >= stream.last:  # It holds the stream's sequence.
            if is_forgotten:
                operation = msgspec.structs.replace(operation, fingerprint=records.FORGOTTEN)
                deletion.put(row.key, None)
            if operation != row.record:
                deletion.guards[row.key] = row.position
                deletion.rewrites[row.position] = operation
            return False
        deletion.delete(row, *old_markers)
        expired = ExpiredId(
            finished_at=finished_at,
            stream=operation.stream,
            epoch=operation.epoch,
            op_id=operation.op_id,
            actor=operation.actor,
            sequence=operation.sequence,
            position=row.position,
            fingerprint=operation.fingerprint.removeprefix(records.ERASED_PREFIX),
            parent=keys.parent_name(job),
        )
        if not is_forgotten:
            deletion.tombstones.append(expired)
        return True

    def _handlers_of(self, operation: Row[OperationRecord], jobs: list[Job], epoch: Epoch) -> set[str]:
        """Return the handlers that have a job for an event, recorded or not."""
        names = {row.record.handler for row in jobs}
        if operation.record.payload and epoch.is_readable(operation.position):
            for name, saved in self._handlers.items():
                if saved.stream == operation.record.stream and saved.start < operation.position:
                    names.add(name)
        return names

    def _has_unsettled_effect(self, operation: Row[OperationRecord]) -> bool:
        """Return whether `Journal.recover` or an operator still needs an event for an effect outside a job."""
        scope, record = self._scope, operation.record
        if scope.unsettled is None:
            unsettled: dict[object, set[bytes]] = defaultdict(set)
            for position, key, _ in dependents.effects_needing_operations(self._deletion.reader):
                for link in (position, decode_key(key)[:3]):  # the start of `Committed.effect_key`
                    unsettled[link].add(key)
            scope.unsettled = unsettled
        links = (operation.position, (record.stream, record.epoch, record.op_id))
        return any(scope.unsettled.get(link, set()) - self._deleted_effects for link in links)


def _has_callee(call: CallRecord) -> bool:
    return call.kind in ("effect", "step")


def _may_have_run(state: Row[Any]) -> bool:
    if not isinstance(state.record, StoredEffectEvent):
        return True
    return state.record.phase is not records.CLEARED and ledger.may_have_happened(state.record)


def _tombstone_of(call: CallRecord, state: Any, used_at: int) -> ExpiredKey:
    key = store.digest(reading.state_keys(call)[0])
    tombstone = ExpiredKey(used_at, key, getattr(state, "guarantee", None), getattr(state, "attempts", 0))
    if getattr(state, records.CONTENT_FIELDS.get(type(state), ""), None) != tombstones.NONE:
        return tombstone
    return msgspec.structs.replace(tombstone, is_none=True, request=state.request)


def _late_prefix(call: CallRecord) -> bytes:
    return store.LATE_OUTCOMES + store.digest(call.key)


def _callers_prefix(call: CallRecord) -> bytes:
    return CALLERS + callee_key(call.kind, call.key)


def _submission_key(job: JobRecord) -> bytes:
    return keys.submission_key(job.stream, job.epoch, job.op_id)
