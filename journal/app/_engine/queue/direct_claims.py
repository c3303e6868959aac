"""A *direct claim* claims the jobs of reactions in the same commit in which the relay creates them.

A wrong guess is harmless, because the claim is a separate write with guards for all that it assumes, so its rejection
only leaves the jobs in the backlog for an ordinary claim.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from journal import _store as store
from journal._core.log.streams import REACTION_PREFIX
from journal._core.rows import combine
from journal._core.stored_jobs import reading
from journal._format import job_index as keys
from journal._format.records import OperationRecord
from journal._store import Decision, DecisionCache, ExpectedPositions, Reader, Row, Write
from journal.app._engine.model.declarations import AppContext, HandlerSpec
from journal.app._engine.queue import intake
from journal.app._engine.queue.lanes import Backlog
from journal.app._engine.queue.relay import RelayWrite
from journal.app._engine.queue.view import Queue


def plan(app: AppContext, queue: Queue, relayed: RelayWrite, slots: int, now: int) -> DirectClaim | None:
    """Return the claim of the relay's new jobs, if the worker's next round would claim them all with `slots`."""
    if not 0 < relayed.job_count <= slots:
        return None
    has_several_for_one_reaction = relayed.job_count > len(relayed.ends)
    if has_several_for_one_reaction and len(queue.lanes.workers) > 1:  # The other workers get their shares.
        return None
    handlers: dict[str, HandlerSpec] = {}
    basis: store.Basis = set()
    for stream, end in relayed.ends.items():
        handler = queue.handlers[stream.removeprefix(REACTION_PREFIX)]
        backlog = queue.lanes.backlog(handler.name)
        if _is_free_to_start(queue, handler) and _has_recorded(backlog, end.backlog_position, basis):
            handlers[stream] = handler
    claim = DirectClaim(app, relayed, basis, now)
    return claim if handlers and claim.add_all(handlers) else None


def _is_free_to_start(queue: Queue, handler: HandlerSpec) -> bool:
    """Return whether a new job of a handler needs only a slot, and its group to be free."""
    if handler.limits or handler.debounce is not None or handler.name in queue.paused:
        return False
    may_miss_higher_priority = handler.priority is not None and queue.is_stale
    return not may_miss_higher_priority


def _has_recorded(backlog: Backlog | None, position: int, basis: store.Basis) -> bool:
    """Return whether every job in a handler's backlog has a record.

    `position` is that of the last job, or 0 if the backlog is empty. The states of the log on which the answer depends
    are added to `basis`.
    """
    if not position:
        return True
    if backlog is not None and backlog.is_recorded_through(position):  # Only the saved cursor is behind.
        basis.update(backlog.basis)
        return True
    return False


class DirectClaim:
    """The write that claims some of the jobs of a `RelayWrite`. It must follow that in the commit.

    `basis` has the states of the log that showed that the handlers have no backlog.
    """

    def __init__(self, app: AppContext, relayed: RelayWrite, basis: store.Basis, now: int) -> None:
        self._app = app
        self._relayed = relayed
        self._basis = basis
        self._now = now
        self._jobs: dict[bytes, _DirectJob] = {}  # by the copy's key in `IDENTITIES`, in the order of the log
        self._guards: dict[bytes, int] = {}
        self._sequences: dict[str, int] = {}  # by stream, that of the last job added

    def add_all(self, handlers: Mapping[str, HandlerSpec]) -> bool:
        """Add the new jobs of some handlers, given by stream.

        Return whether there are any, and all can start at once.
        """
        for copy in self._relayed.copies():
            if copy.stream in handlers and not self._add(handlers[copy.stream], copy):
                return False
        return bool(self._jobs)

    def _add(self, handler: HandlerSpec, copy: OperationRecord) -> bool:
        ctx = self._app.ctx
        order = intake.try_order(ctx, handler, copy.payload)
        if order is None:
            return False
        job = intake.prepare(ctx, handler, Row(b"", 0, reading.unrecorded_job(handler.name, 0, copy)), copy.payload)
        if job.error is not None:
            return False
        job.fields["order"] = order
        if order:
            group_key = keys.GROUP_HEADS + keys.name_key(handler.name) + order
            if group_key in self._guards:  # This job has to wait for an earlier one of the same page.
                return False
            self._guards[group_key] = 0

        # The handler's cursor moves past these jobs, so the stream must have gained no others.
        sequence = self._sequences.get(copy.stream, self._relayed.ends[copy.stream].sequence) + 1
        self._sequences[copy.stream] = sequence
        self._guards[store.STREAMS + copy.stream.encode()] = store.sequence_guard(sequence)
        self._jobs[store.identity_key(copy.stream, copy.epoch, copy.op_id)] = _DirectJob(handler, copy, job)
        return True

    def decision(self) -> Decision:
        """Return the request to commit."""
        return Decision(self._decide, guess=self._guess, is_guess_final=True)

    def payload_of(self, stream: str, epoch: int, op_id: str) -> bytes:
        """Return the input of one of the jobs as JSON."""
        return self._jobs[store.identity_key(stream, epoch, op_id)].copy.payload

    def _guess(self, cache: DecisionCache) -> Write | None:
        position_of: ExpectedPositions = cache[ExpectedPositions]
        positions = [position_of(key) for key in self._jobs]
        return self._write(positions) if all(positions) else None

    def _decide(self, reader: Reader, _: object) -> Write:
        positions = []
        for row, job in zip(reader.get(list(self._jobs)), self._jobs.values(), strict=True):
            if row is None or not _is_stored_copy(row, job.copy):
                return Write()
            positions.append(row.position)
        return self._write(positions)

    def _write(self, positions: list[int]) -> Write:
        """Return the claims and the handlers' cursors, for the copies at some positions.

        Each claim guards its position.
        """
        claims, cursors = [], {}
        for job, position in zip(self._jobs.values(), positions, strict=True):
            row = Row(b"", 0, replace(job.prepared.row.record, event_position=position))
            claims.append(intake.claim(self._app, job.handler, replace(job.prepared, row=row), self._now))
            cursors[job.handler.name] = intake.save_cursor(job.handler, position, self._now)
        conditions = Write(self._guards, restored_at=self._relayed.restored_at, basis=self._basis)
        return combine([conditions, *claims, *cursors.values()])


class _DirectJob(msgspec.Struct, frozen=True):
    """A new job. The position of its `copy` is not known yet, and is 0 in `prepared`."""

    handler: HandlerSpec
    copy: OperationRecord
    prepared: intake.NewJob


def _is_stored_copy(row: Row[object], copy: OperationRecord) -> bool:
    """Return whether a row has the copy that the relay has just made, and not an older one or its tombstone."""
    return isinstance(row.record, OperationRecord) and replace(row.record, sequence=0) == copy
