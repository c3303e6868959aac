"""Submitting jobs for a handler, with a delay, labels or a parent."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from journal import _store as store
from journal._codec.keys import decode_key, encode_key
from journal._core import tombstones
from journal._core.log import append
from journal._core.log.checks import RequestWith
from journal._core.log.hooks import Hooks
from journal._core.log.multi_stream_append import JobTarget
from journal._core.log.outbox_entries import check_destination
from journal._core.requests import Context, Read, Steps
from journal._core.rows import combine, get_all
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.topics import job_topic
from journal._core.validation import to_deadline
from journal._format import answers, job_index as keys
from journal._format.records import (
    ELAPSED_DELAY,
    FINISHED,
    CallRecord,
    LabelRecord,
    Labels,
    OperationRecord,
    OutboxRow,
    SubmissionRecord,
)
from journal._store import Conflict, Reader, Receipt, Write
from journal.app._engine.model.declarations import HandlerSpec
from journal.app._engine.queue import intake
from journal.app._engine.running.branches import OpenCall, call_id
from journal.app._engine.running.cancellation import check_cancelled
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.path import check_path, reject_changed_value
from journal.app._engine.running.recording import Update

Item = tuple[str, Any]
"""A valid ID and its input."""
_Drafts = dict[str, append.Draft]


class Submitter(msgspec.Struct, frozen=True):
    """Submits jobs to one handler. `root`, `in_reaction` and `family` are as in `JobRecord`."""

    ctx: Context
    hooks: Hooks
    handler: HandlerSpec
    root: int
    in_reaction: bool
    family: str

    def submit(self, items: Sequence[Item], delay: Any) -> Steps[list[int]]:
        """Submit jobs atomically, and return the epoch of each. See `Handler.submit_all`."""
        epochs = yield from self._append(self._encode(items), delay)
        return [epochs[op_id] for op_id, _ in items]

    def target(self, notify: Callable[[], None]) -> JobTarget:
        """Return what `append_across` needs to act like `submit`."""

        def options(operation: OperationRecord, number: int) -> Write:
            labels = {operation.op_id: self._labels(operation.payload)}
            return Write({self._retired_key: 0}, list(self._options([operation], 0, labels, None, start=number)))

        return JobTarget(
            stream=self.handler.stream,
            schema=self.handler.schema,
            options=options,
            check=self._check_not_retired,
            notify=notify,
        )

    @property
    def _retired_key(self) -> bytes:
        return keys.RETIRED + self.handler.name.encode()

    def _check_not_retired(self, rows: Mapping[bytes, object]) -> None:
        if rows[self._retired_key]:
            raise ValueError(
                f"handler {self.handler.name!r} is retired, so nothing would run the job; submit to another handler"
            )

    def _encode(self, items: Sequence[Item]) -> _Drafts:
        return append.encode_operations(self.handler.schema, self.handler.stream, items)[1]

    def _append(
        self, drafts: _Drafts, delay: Any, parent: Execution | None = None, calls: Mapping[str, CallRecord] = {}
    ) -> Steps[dict[str, int]]:
        """Append the inputs of jobs, and return their epochs by ID.

        If the `parent` job submits them, `calls` has the `CallRecord` for each ID, to commit with its input.
        """
        not_before = self._end_of(delay)
        labels = {op_id: self._labels(payload) for op_id, (payload, _) in drafts.items()}

        def commit(request_with: RequestWith, operations: list[OperationRecord]) -> Steps[Receipt | Conflict]:
            options = Write({self._retired_key: 0}, list(self._options(operations, not_before, labels, parent)))
            own = Write()
            if parent is not None:
                updates = [Update(calls[each.op_id], {"answer": answers.epoch(each.epoch)}) for each in operations]
                own = parent.recorder.build(updates)
            result = yield from request_with(combine([options, own]))
            if isinstance(result, Conflict):
                self._check_not_retired(result.rows)
            if parent is not None:
                parent.recorder.note_result(own, result)
                if isinstance(result, Conflict) and self.ctx.forgetter:
                    yield from self._wait_for_old_children(parent, operations)
            return result

        results = yield from append.append_drafts(
            self.ctx,
            self.hooks,
            self.handler.stream,
            self.handler.schema,
            drafts,
            commit=commit,
            parent=parent.job if parent else None,
        )
        return {result.op_id: result.epoch for result in results}

    def _wait_for_old_children(self, execution: Execution, operations: list[OperationRecord]) -> Steps[None]:
        """Suspend a job with a reused ID until `forget_id` can free the IDs that the earlier job gave its children."""
        names = [reading.JobName(self.handler.name, each.op_id, each.epoch, each.stream) for each in operations]
        for row in filter(None, (yield from Read(partial(reading.find_jobs, names=names), is_long=len(names) > 1))):
            child = row.record
            if child.status in FINISHED:
                continue
            is_child_of_earlier_job = keys.parent_name(child) == keys.reused_name(execution.job, child.event_position)
            if is_child_of_earlier_job:
                raise execution.wait("job", wait=f"{child.handler}/{child.op_id}", topics=(job_topic(child),))

    def _options(
        self,
        operations: list[OperationRecord],
        not_before: int,
        labels: dict[str, Labels],
        parent: Execution | None,
        *,
        start: int = 0,
    ) -> Iterator[SubmissionRecord | LabelRecord]:
        """Yield the records for the delay, root, parent and labels of the jobs that have any, numbered from `start`."""
        for number, operation in enumerate(operations, start):
            identity = (operation.stream, operation.epoch, operation.op_id)
            submission = SubmissionRecord(
                *identity,
                at=operation.at,
                number=number,
                not_before=not_before,
                root=self.root,
                in_reaction=self.in_reaction,
                family=self.family,
            )
            if parent is not None:
                yield msgspec.structs.replace(submission, parent=parent.key, parent_id=parent.job.op_id)
            elif not_before or self.root:
                yield submission
            if own_labels := labels[operation.op_id]:
                yield LabelRecord(self.handler.name, *identity, at=operation.at, number=number, labels=own_labels)

    def outbox_entries(self, items: Sequence[Item], delay: Any) -> Steps[list[OutboxRow]]:
        """Return the entries with which `Handler.submit_all` enqueues jobs."""
        not_before = self._end_of(delay)
        drafts = self._encode(items)
        for op_id in drafts:
            check_destination(self.handler.stream, op_id)
        rows = yield from Read(partial(get_all, wanted=[self._retired_key]), basis=set())
        self._check_not_retired(rows)
        return [
            OutboxRow(
                stream=self.handler.stream,
                op_id=op_id,
                actor="",
                at=self.ctx.now(),
                payload=payload,
                not_before=not_before,
                handler=self.handler.name,
                labels=self._labels(payload),
                root=self.root,
                in_reaction=self.in_reaction,
                family=self.family,
            )
            for op_id, (payload, _) in drafts.items()
        ]

    def _end_of(self, delay: Any) -> int:
        if delay is None:
            return 0
        if self.handler.debounce is not None:
            raise ValueError(
                f"handler {self.handler.name!r} has debounce, so a delayed job would hold up the jobs that it "
                "replaces; omit delay, or delay a job of another handler that submits this one"
            )
        now = self.ctx.now()
        end = to_deadline(delay, "delay", now)
        return end if end > now else ELAPSED_DELAY

    def _labels(self, payload: bytes) -> Labels:
        """Return a job's labels. If the function fails, a worker calls it again and parks the job."""
        if self.handler.labels is not None:
            with contextlib.suppress(Exception):
                return intake.labels_of(self.handler, self.handler.schema.decode(payload))
        return ()

    def submit_children(
        self, execution: Execution, open_call: OpenCall, items: Sequence[Item], delay: Any
    ) -> Steps[list[int]]:
        """Act like `submit` in a job. A replay writes nothing."""
        drafts = self._encode(items)
        calls, replayed = yield from self._keep_to_path(execution, open_call, drafts, takes_turns=True)
        new = {op_id: draft for op_id, draft in drafts.items() if op_id not in replayed}
        if new:
            execution.stop_if_dry()
            by_id = yield from self._append(new, delay, execution, calls)
            if existing := {op_id: epoch for op_id, epoch in by_id.items() if not _epoch_of(execution, calls[op_id])}:
                updates = [Update(calls[op_id], {"answer": answers.epoch(epoch)}) for op_id, epoch in existing.items()]
                watches = yield from self._watches(execution, existing)
                yield from execution.recorder.record_all(updates + watches)
            execution.order.keep_place(open_call, _last_recorded(execution, calls))
        return [_epoch_of(execution, calls[op_id]) for op_id, _ in items]

    def _watches(self, execution: Execution, epochs: dict[str, int]) -> Steps[list[Update]]:
        """Return the records that make retention keep the jobs that another caller had already submitted."""
        names = [reading.JobName(self.handler.name, *each, self.handler.stream) for each in epochs.items()]
        rows = yield from Read(partial(reading.find_jobs, names=names), is_long=len(names) > 1)
        jobs = [keys.key_of(row.record) for row in rows if row is not None]
        return [Update(CallRecord(execution.key, "watch", job, self.handler.name), {}) for job in jobs]

    def before_enqueue(self, execution: Execution, open_call: OpenCall, items: Sequence[Item]) -> Steps[set[str]]:
        """Record that a job is about to enqueue jobs, and return the IDs that need not be enqueued again.

        A replay enqueues those that have not reached the log, in case of a rollback. An entry for one that has could be
        drained after this job has finished and the ID is forgotten, and would then run again.
        """
        calls, _ = yield from self._keep_to_path(execution, open_call, self._encode(items), takes_turns=False)
        execution.stop_if_dry()
        new = {op_id: call for op_id, call in calls.items() if execution.history.record_of(call) is None}
        if new:
            yield from self._forget_expired(list(new))  # Once the calls are recorded, they keep their IDs in use.
            yield from execution.recorder.record_all([Update(call, {}) for call in new.values()])
        else:
            yield from execution.confirm_claim()
        if replayed := list(calls.keys() - new.keys()):
            return set((yield from Read(partial(_read_operations, stream=self.handler.stream, op_ids=replayed))))
        return set()

    def _forget_expired(self, op_ids: list[str]) -> Steps[None]:
        """Forget those of some IDs whose `forget_after` has passed, as `append` does before it uses an ID."""
        forgetter = self.ctx.forgetter
        while forgetter is not None and op_ids:
            rows = yield from Read(partial(reading.read_identities, stream=self.handler.stream, op_ids=op_ids))
            op_ids = []
            for op_id, row in rows.items():
                if (yield from forgetter.forget_id(row, None)):
                    op_ids.append(op_id)

    def _keep_to_path(
        self, execution: Execution, open_call: OpenCall, drafts: _Drafts, *, takes_turns: bool
    ) -> Steps[tuple[dict[str, CallRecord], set[str]]]:
        """Treat submissions like effects.

        Return the call for each ID, and the IDs that earlier executions submitted.
        """
        stream = self.handler.stream
        calls = {}
        for op_id, (payload, _) in drafts.items():
            key = encode_key((stream, op_id))
            calls[op_id] = execution.new_call(open_call, "submit", key, stream, value_hash=store.digest(payload))
        if takes_turns:  # Before the first commit or read, so that uses are numbered in the order of the calls.
            execution.order.assign_turn(open_call, calls.values())
        yield from execution.recorder.save_notes_before(open_call)
        for op_id, call in calls.items():
            yield from check_cancelled(execution, open_call, call, handler=self.handler.name)
            # This precedes `reach`, which lets other branches submit.
            yield from self._check_value(execution, call, op_id, drafts[op_id])
        replayed = set()
        for op_id, call in calls.items():
            if execution.replay.reach(call_id(call)) and _epoch_of(execution, call):
                replayed.add(op_id)
        unknown = [op_id for op_id, call in calls.items() if execution.history.record_of(call) is None]
        if unknown and (execution.replay.required or execution.replay.skippable):
            existing = yield from Read(partial(_read_operations, stream=stream, op_ids=unknown))
            new = [op_id for op_id in unknown if op_id not in existing]
            if new:
                yield from check_path(execution, open_call, f"submit {new[0]!r} to {stream!r}", calls[new[0]])
        open_call.protect()
        if calls:
            yield from execution.order.take_turn(open_call, _last_recorded(execution, calls))
        is_replayed_use = open_call.turn and call_id(open_call.turn.record) in execution.replay.outcomes
        if len(replayed) < len(calls) and not is_replayed_use:
            execution.replay.give_way(open_call)
        return calls, replayed

    def _check_value(self, execution: Execution, call: CallRecord, op_id: str, draft: append.Draft) -> Steps[None]:
        """Park the job if it has submitted another input under this ID. A new field with a default is no change."""
        known = execution.replay.required.get(call_id(call))
        if known is None or known.value_hash == call.value_hash:
            return
        stream, submitted = self.handler.stream, execution.history.submitted
        if stream not in submitted:
            recorded = [row.record for row in execution.history.calls.copy().values()]
            op_ids = [str(decode_key(each.key)[1]) for each in recorded if (each.kind, each.name) == ("submit", stream)]
            submitted[stream] = yield from Read(partial(_read_operations, stream=stream, op_ids=op_ids), is_long=True)
        operation = submitted[stream].get(op_id)  # If it is missing, it may be in the outbox.
        if operation is None or not append.is_repeat(self.handler.schema, operation, draft):
            raise reject_changed_value(execution, call)


def _last_recorded(execution: Execution, calls: Mapping[str, CallRecord]) -> CallRecord:
    """Return the call whose record ends a submission of several jobs, or one that has no record yet."""

    def position(call: CallRecord) -> float:
        row = execution.history.calls.get(call_id(call))
        return row.position if row else math.inf

    return max(calls.values(), key=position)


def _epoch_of(execution: Execution, call: CallRecord) -> int:
    """Return the epoch in which a job has submitted a child, or 0 if it has not."""
    known = execution.history.record_of(call)
    return known.submitted_epoch if known else 0


def _read_operations(reader: Reader, stream: str, op_ids: list[str]) -> dict[str, OperationRecord]:
    """Read the inputs of those jobs that exist, by ID."""
    rows = reading.read_identities(reader, stream, op_ids)
    return {op_id: tombstones.operation_of(row).record for op_id, row in rows.items()}
