"""Inspecting and repairing jobs and effects without the application's code."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from typing import Any, Literal, TypeVar
from uuid import UUID

from journal._codec.keys import check_name
from journal._core.jobs import changes, children as descendants, messages, pauses
from journal._core.jobs.reading import Find, JobName, find_job_at
from journal._core.maintenance import erasure, monitoring, resolution
from journal._core.requests import Steps
from journal._core.validation import check_bool, check_int, check_reason, nanoseconds
from journal._limits import ACTOR_BYTES_MAX, OP_ID_BYTES_MAX, STREAM_BYTES_MAX
from journal.errors import Key, NotPerformed
from journal.sync import Journal
from journal.values import (
    Accepted,
    Activity,
    EffectDetail,
    HandlerStatus,
    JobDetail,
    JobPage,
    LogEntry,
    Pause,
    Status,
    Uncertain,
    WorkerInfo,
)
from recovery.retry import to_seconds

__all__ = [
    "Activity",
    "Admin",
    "EffectDetail",
    "HandlerStatus",
    "JobDetail",
    "JobPage",
    "Pause",
    "Status",
    "WorkerInfo",
]

T = TypeVar("T")


class Admin:
    """Queries and actions for operators of an open journal. Its methods block, and threads may share it.

    Queries work on a read-only journal. A query is not atomic, so a job that changes during the query may be missed or
    counted twice.

    Each action takes an `actor` and a `reason`. Both are logged in an `operator_action` event and stored with the
    records that the action appends. To reject an action if the job or effect has changed since the operator saw it,
    pass the `position` that it had then as `expected_position`.

    Raises:
        JobNotFoundError: A method was given an unknown job.
        JobConflictError: A job is not at `expected_position`.
        ValueError: A filter is invalid, or `actor` or `reason` is empty.
    """

    def __init__(self, journal: Journal) -> None:
        if not isinstance(journal, Journal):
            raise TypeError(f"expected an open Journal, not {journal!r}; pass app.journal or journal.open(location)")
        self.journal = journal
        self._ctx = journal._ctx

    def status(self) -> Status:
        """Count the unfinished jobs and the effects that need attention, and list the workers."""
        return monitoring.status(self._ctx.store, self._ctx.now())

    def jobs(
        self,
        *,
        handler: str | None = None,
        status: str | None = None,
        id: str | UUID | None = None,
        after: str | None = None,
        limit: int = 50,
    ) -> JobPage:
        """List jobs, most recently submitted first.

        `id` must match exactly. To get the next page, pass the previous page's `next` as `after`.
        """
        op_id = None if id is None else _check_id(id)
        return monitoring.job_page(
            self._ctx.store, handler=handler, status=status, op_id=op_id, after=after, limit=limit
        )

    def job(self, handler: str, id: str | UUID) -> JobDetail:
        """Return a job with its operation, effects and timeline."""
        return monitoring.job_detail(self._ctx.store, _finder(handler, id, None)(self._ctx.store))

    def timeline(self, op_id: str | UUID) -> list[LogEntry]:
        """Return the log records of the operations with this ID, and of their effects.

        An effect is included if `Journal.recover` linked it to the operation, or if its key comes from
        `Committed.effect_key`. This method is for journals without an `App`. It reads all streams and effects.
        """
        return monitoring.timeline(self._ctx.store, _check_id(op_id))

    def attention(
        self, *, name: str | None = None, prefix: Key | None = None, after: Key | None = None, limit: int | None = 50
    ) -> list[EffectDetail]:
        """List the effects that need an operator, in key order.

        These effects are uncertain, or stalled: unfinished, with no worker to continue them. See `Status`.

        Args:
            name: The name of an `App` effect.
            prefix: As for `Journal.effects`.
            after: The last key of the previous page.
            limit: The maximum number of effects, or `None` for no limit.
        """
        return monitoring.attention(self._ctx.store, prefix=prefix, name=name, after=after, limit=limit)

    def effect(self, key: Key) -> EffectDetail | None:
        """Return an effect in any phase, or `None` if the key is new. Raise `EffectPrunedError` if it was pruned."""
        return monitoring.effect(self._ctx.store, key)

    def activity(self, period: float | timedelta = 3600, *, points: int = 60) -> list[Activity]:
        """Return job counts for equal intervals of the last `period` seconds, oldest first.

        To bound the cost, the period is shortened to the last 1,000 finished jobs and the last 1,000 operations of each
        stream. An erased job no longer counts as completed or cancelled.
        """
        span = nanoseconds(to_seconds(period, "period", allow_zero=False))
        return monitoring.activity(self._ctx.store, self._ctx.now(), span, check_int(points, "points", 1))

    def retry(
        self,
        handler: str,
        id: str | UUID,
        *,
        actor: str,
        reason: str,
        accept_changes: bool = False,
        expected_position: int | None = None,
    ) -> bool:
        """Resume a parked job, like `Job.retry`. Return `False` if the job is not parked."""
        check_bool(accept_changes, "accept_changes")
        find = _finder(handler, id, expected_position)
        steps = changes.retry(self._ctx, find, accept_changes=accept_changes, actor=actor, note=reason)
        return self._act("retry", steps, actor, reason, handler=handler, op_id=str(id))

    def cancel(
        self,
        handler: str,
        id: str | UUID,
        *,
        actor: str,
        reason: str,
        children: bool = False,
        expected_position: int | None = None,
    ) -> bool:
        """Cancel a job, like `Job.cancel`. Return `False` if there was nothing to cancel."""
        check_bool(children, "children")
        cancel = descendants.cancel_with_children if children else changes.cancel
        steps = cancel(self._ctx, _finder(handler, id, expected_position), reason, actor=actor)
        return self._act("cancel", steps, actor, reason, handler=handler, op_id=str(id))

    def pause(self, kind: Literal["handler", "effect"], name: str, *, actor: str, reason: str) -> bool:
        """Stop the executions of a handler, or the attempts of an effect, from starting in any process.

        Those that are running finish, and submissions and lookups continue. The jobs of a paused handler keep their
        status. A job that needs a paused effect waits with the reason `paused`.

        Returns:
            `False` if it was already paused.

        Raises:
            ValueError: No app has saved a handler or an effect with this name.
        """
        steps = pauses.set_paused(self._ctx, kind, name, is_paused=True, actor=actor, note=reason)
        return self._act("pause", steps, actor, reason, target=f"{kind} {name}")

    def resume(self, kind: Literal["handler", "effect"], name: str, *, actor: str, reason: str) -> bool:
        """End a `pause`. Return `False` if there was none."""
        steps = pauses.set_paused(self._ctx, kind, name, is_paused=False, actor=actor, note=reason)
        return self._act("resume", steps, actor, reason, target=f"{kind} {name}")

    def deliver(
        self,
        handler: str,
        id: str | UUID,
        name: str,
        value: Any = None,
        *,
        actor: str,
        reason: str,
        event_id: str | UUID | None = None,
        expected_position: int | None = None,
    ) -> bool:
        """Deliver a value to a job's `wait_for`, like `Job.deliver`, whose `id` is `event_id` here.

        Return `False` if a different value was delivered first, the wait has expired or the job has finished.
        """
        event = messages.new_event(self._ctx, name, value, event_id, actor=actor, note=reason)
        steps = messages.deliver(self._ctx, _finder(handler, id, expected_position), event)
        return self._act("deliver", steps, actor, reason, handler=handler, op_id=str(id), wait=name)

    def resolve(
        self,
        key: Key,
        outcome: Accepted[Any] | Uncertain | NotPerformed,
        *,
        actor: str,
        reason: str,
        resend: bool = False,
        expected_position: int | None = None,
    ) -> None:
        """Record an operator's decision about an effect, like `Journal.resolve`.

        The reason is stored as `<reason> (by <actor>)`.

        If the outcome is `NotPerformed` and a job is blocked on the effect, that job runs the effect again under its
        retry policy. If there is no such job, `resend=True` makes a worker attempt the effect exactly once more, from
        its stored arguments.

        You also need `resend=True` if the job made another call after it saw the old outcome, for example in `finally`.
        Such a job sees the old outcome each time its handler runs again.

        Raises:
            EffectConflictError: The effect is unknown, accepted or not at `expected_position`; or `resend` needs
                arguments that were excluded, erased or never stored; or the outcome is `NotPerformed`, but an attempt
                returned a result that could not be stored or that arrived late.
            EffectInFlightError: The outcome is `NotPerformed`, and the effect's attempt has not ended.
            ValueError: `resend` is combined with another outcome.
        """
        check_bool(resend, "resend")
        if expected_position is None:
            expected_position = record.position if (record := self.journal.record(key)) else 0
        steps = resolution.resolve(self._ctx, key, outcome, expected_position, f"{reason} (by {actor})", resend=resend)
        self._act("resend" if resend else "resolve", steps, actor, reason, key=key)

    def retire(self, handler: str, *, actor: str, reason: str) -> int:
        """Cancel the jobs of a handler that was removed from the code, and return how many were cancelled.

        This also deletes the handler's cursor. Its jobs are no longer listed, but `App(retention=...)` still deletes
        them. If the call is interrupted, repeat it.

        Raises:
            ValueError: The handler is unknown, or a running worker still has it.
        """
        return self._act("retire", changes.retire(self._ctx, handler, reason, actor), actor, reason, handler=handler)

    def erase(
        self, handler: str, id: str | UUID, *, actor: str, reason: str, expected_position: int | None = None
    ) -> int:
        """Atomically remove the content of a job's operation, and of every job for that operation.

        Return the number of records changed.

        Content is the payload, arguments, results, proofs, event values, error text and earlier reasons. IDs, keys and
        phases remain, so nothing runs again. The old bytes stay on disk until `Journal.vacuum`. The call scans all
        effects in the journal.

        Raises:
            JobConflictError: An unfinished job needs the content, or the stream has a reducer.
            EffectConflictError: One of the effects is unfinished.
            InvalidCompactionError: A saved cursor has not reached the operation.
        """
        steps = erasure.erase_job(self._ctx, _finder(handler, id, expected_position, retired=True), actor, reason)
        return self._act("erase", steps, actor, reason, handler=handler, op_id=str(id))

    def erase_stream(self, stream: str, *, actor: str, reason: str) -> int:
        """Remove the content of all operations in a stream and of their jobs, like `erase`.

        This includes operations from before a `reset`, and deletes the saved snapshot of the stream's state. If the
        call is interrupted, repeat it.

        If the stream has a reducer, `load` and `append` then raise `CorruptRecordError` until the stream is reset.
        """
        return self._act("erase", erasure.erase_stream(self._ctx, stream, actor, reason), actor, reason, stream=stream)

    def erase_effect(self, key: Key, *, actor: str, reason: str) -> int:
        """Remove the content of one effect or step, such as an effect called outside a job. See `erase`."""
        return self._act("erase", erasure.erase_effect(self._ctx, key), actor, reason, key=key)

    def _act(self, action: str, steps: Steps[T], actor: str, reason: str, **fields: Any) -> T:
        check_name(actor, "actor", ACTOR_BYTES_MAX)
        check_reason(reason)
        result = self.journal._run(steps)
        self.journal._handle.log.emit(
            "info", "operator_action", action=action, actor=actor, reason=reason, result=result, **fields
        )
        return result


def _check_id(op_id: object) -> str:
    return check_name(str(op_id) if isinstance(op_id, UUID) else op_id, "id", OP_ID_BYTES_MAX)


def _finder(handler: str, op_id: object, position: int | None, *, retired: bool = False) -> Find:
    position = None if position is None else check_int(position, "expected_position")
    name = JobName(check_name(handler, "handler", STREAM_BYTES_MAX), _check_id(op_id))
    return partial(find_job_at, name=name, position=position, retired=retired)
