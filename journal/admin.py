"""Inspecting and repairing jobs and effects without the application's code."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, timedelta, tzinfo
from functools import partial
from typing import Any, Literal, TypeVar, Unpack
from uuid import UUID
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from journal._admin_values import (
    Activity,
    Applied,
    Call,
    Duplicate,
    EffectDetail,
    FailureGroup,
    HandlerStatus,
    JobDetail,
    JobFilter,
    JobPage,
    LimitStatus,
    Pause,
    Preview,
    RunningCall,
    ScheduleStatus,
    Status,
    Traceback,
    UnconfirmedRestore,
    WorkerInfo,
)
from journal._codec.keys import check_name, encode_key
from journal._core.jobs import changes, children as descendants, late_successes, messages, pauses, schedules
from journal._core.jobs.reading import Find, JobName, find_job_at
from journal._core.maintenance import bulk, erasure, failures, monitoring, resolution, search, status as overview
from journal._core.maintenance.search import check_id
from journal._core.requests import Steps
from journal._core.validation import check_bool, check_function, check_int, check_reason, nanoseconds
from journal._limits import ACTOR_BYTES_MAX, STREAM_BYTES_MAX
from journal.errors import Key, NotPerformed
from journal.sync import Journal
from journal.values import Accepted, LogEntry, Uncertain
from recovery.retry import to_seconds

__all__ = [
    "Activity",
    "Admin",
    "Applied",
    "Call",
    "Duplicate",
    "EffectDetail",
    "FailureGroup",
    "HandlerStatus",
    "JobDetail",
    "JobFilter",
    "JobPage",
    "LimitStatus",
    "Pause",
    "Preview",
    "RunningCall",
    "ScheduleStatus",
    "Status",
    "Traceback",
    "UnconfirmedRestore",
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
        """Count the unfinished jobs and the effects that need attention, and list workers, limits and schedules."""
        return overview.status(self._ctx.store, self._ctx.now(), _find_zone)

    def failures(self) -> list[FailureGroup]:
        """Group the parked and retrying jobs by cause. Parked jobs come first, and then larger groups.

        Only the oldest 10,000 such jobs are counted. The filter `group` selects all.
        """
        return failures.failure_groups(self._ctx.store)

    def jobs(self, *, after: str | None = None, limit: int = 50, **filters: Unpack[JobFilter]) -> JobPage:
        """List the jobs that match a `JobFilter`, most recently submitted first.

        Children are listed in the order of their submission, and a search by `prefix` in the order of the IDs, unless
        many of those belong to expired jobs.

        To get the next page, pass the previous page's `next` as `after`. If you combine filters that few jobs match, a
        page may be short or empty although `next` is set.
        """
        store = self._ctx.store
        return search.job_page(store, search.select(store, filters), after, limit, self._ctx.now())

    def label_names(self) -> list[str]:
        """Return the names of the labels in a random sample of 256 jobs that have any."""
        return search.label_names(self._ctx.store)

    def job(self, handler: str, id: str | UUID) -> JobDetail:
        """Return a job with its operation, effects and timeline."""
        return monitoring.job_detail(self._ctx.store, _finder(handler, id, None)(self._ctx.store))

    def timeline(self, op_id: str | UUID) -> list[LogEntry]:
        """Return the log records of the operations with this ID, and of their effects.

        An effect is included if `Journal.recover` linked it to the operation, or if its key comes from
        `Committed.effect_key`. This method is for journals without an `App`. It reads all streams and effects.
        """
        return monitoring.timeline(self._ctx.store, check_id(op_id))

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

    def tracebacks(self, key: Key) -> list[Traceback]:
        """Return the failed attempts and lookups of an `App` effect, oldest first. For a job, see `JobDetail`."""
        return monitoring.effect_tracebacks(self._ctx.store, key)

    def duplicates(self) -> list[Duplicate]:
        """List the known duplicates that no operator has acknowledged, oldest first."""
        return monitoring.duplicates(self._ctx.store)

    def activity(self, period: float | timedelta = 3600, *, points: int = 60) -> list[Activity]:
        """Return job counts for equal intervals of the last `period` seconds, oldest first.

        To bound the cost, the period is shortened to the last 1,000 finished jobs and the last 1,000 operations of each
        stream. An erased job no longer counts as completed or cancelled.
        """
        span = nanoseconds(to_seconds(period, "period", allow_zero=False))
        return overview.activity(self._ctx.store, self._ctx.now(), span, check_int(points, "points", 1))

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

    def preview(self, action: Literal["retry", "cancel"], **filters: Unpack[JobFilter]) -> Preview:
        """Count the jobs that match a `JobFilter` and can be retried or cancelled. Pass the result to `apply`."""
        return bulk.preview(self._ctx.store, action, filters, self._ctx.now())

    def apply(
        self,
        preview: Preview,
        *,
        actor: str,
        reason: str,
        accept_changes: bool = False,
        progress: Callable[[int], object] | None = None,
    ) -> Applied:
        """Retry or cancel the jobs of a preview. A job that has changed since, or is new, is left alone.

        The jobs are changed in batches. If the call is interrupted, repeat it with the same preview. `progress` is
        called with the number of jobs done so far, and `accept_changes` is as for `retry`.
        """
        if not isinstance(preview, Preview):
            raise TypeError(f"preview must be the result of Admin.preview(), not {preview!r}")
        check_bool(accept_changes, "accept_changes")
        if progress is not None:
            check_function(progress, "progress", ("done",))
        steps = bulk.apply(self._ctx, preview, actor, reason, accept_changes=accept_changes, progress=progress)
        names = ", ".join(name for name, value in preview.filters.items() if value)  # Their values may be content.
        return self._act(f"{preview.action}_all", steps, actor, reason, filters=names)

    def run_schedule(self, name: str, *, actor: str, reason: str, expected_position: int | None = None) -> str | None:
        """Add a job to a schedule, with the current time as its tick, and return the job's ID.

        The regular ticks do not move, and `overlap=False` does not hold the job back. The reason is only logged.

        Returns:
            `None` if the schedule has a job after `expected_position`, or was already run by hand in this second.

        Raises:
            ValueError: The schedule is unknown.
        """
        steps = schedules.run_now(self._ctx, self.journal._handle.hooks, name, actor, expected_position)
        return self._act("run", steps, actor, reason, handler=name)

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

    def resume(
        self,
        kind: Literal["handler", "effect"],
        name: str,
        *,
        actor: str,
        reason: str,
        expected_position: int | None = None,
    ) -> bool:
        """End a `pause`. Return `False` if there is none, or it is not the one at `expected_position`."""
        steps = pauses.set_paused(
            self._ctx, kind, name, is_paused=False, actor=actor, note=reason, position=expected_position
        )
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

        The reason is stored as `<reason> (by <actor>)`. **If you record `NotPerformed` for an effect that did happen, or
        whose request is still on its way, it happens twice.**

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
        position = self._position_of(key, expected_position)
        steps = resolution.resolve(self._ctx, key, outcome, position, f"{reason} (by {actor})", resend=resend)
        self._act("resend" if resend else "resolve", steps, actor, reason, key=key)

    def check_resolve(
        self,
        key: Key,
        outcome: Accepted[Any] | Uncertain | NotPerformed,
        *,
        resend: bool = False,
        expected_position: int | None = None,
    ) -> None:
        """Raise the error that `resolve` would raise now, and change nothing. It works on a read-only journal."""
        check_bool(resend, "resend")
        position = self._position_of(key, expected_position)
        self.journal._run(resolution.check_resolve(self._ctx, key, outcome, position, resend=resend))

    def _position_of(self, key: Key, expected_position: int | None) -> int:
        if expected_position is not None:
            return expected_position
        record = self.journal.record(key)
        return record.position if record else 0

    def acknowledge(self, key: Key, *, actor: str, reason: str, expected_position: int | None = None) -> bool:
        """Record that you have dealt with an effect's known duplicates, for example by a refund.

        With `expected_position`, only that `Duplicate` is acknowledged. Return `False` if there was none.
        """
        steps = late_successes.acknowledge(encode_key(key), expected_position, f"{reason} (by {actor})")
        return self._act("acknowledge", steps, actor, reason, key=key)

    def confirm_restored(self, *, actor: str, reason: str, expected_id: str | None = None) -> bool:
        """Let effects run again after a restore, like `Journal.confirm_restored`. Read `Status.restore` first.

        **An effect without a lookup that happened after the backup then happens twice.** The actor and the reason are
        only logged.

        Returns:
            `False` if there is no unconfirmed restore, or it is not the one with `expected_id`.
        """
        return self._act("confirm_restored", resolution.confirm_restored(self._ctx, expected_id), actor, reason)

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
        fields |= vars(result) if isinstance(result, Applied) else {"result": result}
        self.journal._handle.log.emit("info", "operator_action", action=action, actor=actor, reason=reason, **fields)
        return result


def _find_zone(name: str) -> tzinfo | None:
    try:
        return UTC if name == "UTC" else ZoneInfo(name)
    except ZoneInfoNotFoundError:
        return None


def _finder(handler: str, op_id: object, position: int | None, *, retired: bool = False) -> Find:
    position = None if position is None else check_int(position, "expected_position")
    name = JobName(check_name(handler, "handler", STREAM_BYTES_MAX), check_id(op_id))
    return partial(find_job_at, name=name, position=position, retired=retired)
