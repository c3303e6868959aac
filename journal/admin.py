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
    """Inspects and repairs jobs and effects from Python, as the `journal` command does: `Admin(app.journal)`.

    Its methods block, and threads may share it. Queries work on a read-only journal. A query is not atomic, so a job
    that changes during the query may be missed or counted twice.

    Each action takes an `actor`, which is the operator's name, and a `reason`. Both are logged in an `operator_action`
    event and stored with the change.

    A job or effect may change while an operator looks at it. Its `position` field then changes too, like a version
    number. Pass the value that the operator saw as `expected_position` to reject the action in that case.

    Raises:
        JobNotFoundError: A method was given an unknown job.
        JobConflictError: A job has changed since `expected_position`.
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
        """Return the parked and retrying jobs, grouped by their error, to show what is going wrong.

        Groups of parked jobs come first, and larger groups come before smaller ones. Only the oldest 10,000 jobs are
        counted. To list every job of a group, even beyond that number, call `jobs(group=group.id)`.
        """
        return failures.failure_groups(self._ctx.store)

    def jobs(self, *, after: str | None = None, limit: int = 50, **filters: Unpack[JobFilter]) -> JobPage:
        """Return one page of the jobs that match the filters, such as `status="parked"`. `JobFilter` lists them.

        The newest job comes first, with two exceptions. A search by `parent` is in the order of submission. A search by
        `prefix` is in the order of the IDs, unless retention has deleted many of the matching jobs.

        To get the next page, pass the previous page's `next` as `after`. If you combine filters that few jobs match, a
        page may be short or empty although `next` is set.
        """
        store = self._ctx.store
        return search.job_page(store, search.select(store, filters), after, limit, self._ctx.now())

    def label_names(self) -> list[str]:
        """Return the label names that are in use, for example to suggest search filters.

        They come from a random sample of 256 jobs that have labels, so a rare name may be missing.
        """
        return search.label_names(self._ctx.store)

    def job(self, handler: str, id: str | UUID) -> JobDetail:
        """Return the details of one job: its state, its submitted value, its effects and its history."""
        return monitoring.job_detail(self._ctx.store, _finder(handler, id, None)(self._ctx.store))

    def timeline(self, op_id: str | UUID) -> list[LogEntry]:
        """Return the history of the operation that was appended as `op_id`, and of its effects, as log records.

        This is for journals without an `App`; for a job, use `job`. An effect is included if `Journal.recover` ran it
        for the operation, or if its key comes from `Committed.effect_key`. The call reads all streams and effects.
        """
        return monitoring.timeline(self._ctx.store, check_id(op_id))

    def attention(
        self, *, name: str | None = None, prefix: Key | None = None, after: Key | None = None, limit: int | None = 50
    ) -> list[EffectDetail]:
        """List the effects that need an operator, sorted by key. Use `resolve` to record what happened to each.

        Such an effect is either uncertain or stalled. A stalled effect was interrupted or has failed, and no worker
        will continue it.

        Args:
            name: The name of an `App` effect.
            prefix: As for `Journal.effects`.
            after: The last key of the previous page.
            limit: The maximum number of effects, or `None` for no limit.
        """
        return monitoring.attention(self._ctx.store, prefix=prefix, name=name, after=after, limit=limit)

    def effect(self, key: Key) -> EffectDetail | None:
        """Return the details of the effect with this key, or `None` if the key is unused.

        Raises `EffectPrunedError` if the effect's record was deleted, for example by retention.
        """
        return monitoring.effect(self._ctx.store, key)

    def tracebacks(self, key: Key) -> list[Traceback]:
        """Return the failed attempts and lookups of an `App` effect, oldest first. For a job, see `JobDetail`."""
        return monitoring.effect_tracebacks(self._ctx.store, key)

    def duplicates(self) -> list[Duplicate]:
        """List the effects that are known to have happened twice, oldest first, until you `acknowledge` them."""
        return monitoring.duplicates(self._ctx.store)

    def activity(self, period: float | timedelta = 3600, *, points: int = 60) -> list[Activity]:
        """Return how many jobs were submitted and finished over time, for a chart.

        The last `period` seconds are divided into `points` equal intervals, which are returned oldest first. On a busy
        journal the period is shortened, so that it covers at most 1,000 finished jobs and 1,000 submissions to each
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
        """Show which jobs a bulk retry or cancellation would change. Pass the result to `apply` to carry it out.

        The filters are those of `JobFilter`.
        """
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
        """Retry or cancel the jobs that `preview` selected, except those that have changed since.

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
        """Run a schedule's handler now, in addition to its regular times, and return the new job's ID.

        The handler receives the current time. The job runs even if the schedule has `overlap=False` and an earlier job
        is unfinished. The reason is only logged.

        Returns:
            `None` if the schedule has a job after `expected_position`, or was already run by hand in this second.

        Raises:
            ValueError: The schedule is unknown.
        """
        steps = schedules.run_now(self._ctx, self.journal._handle.hooks, name, actor, expected_position)
        return self._act("run", steps, actor, reason, handler=name)

    def pause(self, kind: Literal["handler", "effect"], name: str, *, actor: str, reason: str) -> bool:
        """Stop a handler or an effect from starting in any process until `resume`, for example during an outage.

        Calls that are running finish. Jobs can still be submitted, and `reconcile` lookups continue. The jobs of a
        paused handler keep their status. A job that needs a paused effect waits with the reason `paused`.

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
        """Let a paused handler or effect run again. Return `False` if it is not paused.

        To end only the pause that you saw, pass its `Pause.position` as `expected_position`. A later pause then stays,
        and the result is `False`.

        For an effect, this also ends each `RetryAfter` that holds it or one of its limits, and then returns `True`.
        """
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
        """Send a value to a job's `App.wait_for(name)`, like `Job.deliver`.

        `id` identifies the job, and `event_id` identifies the value. Return `False` if the value is ignored, because a
        different value came first, the wait has timed out or the job has finished.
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
        """Record whether an uncertain effect happened, after you have checked with the provider.

        Pass `Accepted(result)` if it happened, `NotPerformed(why)` if it did not, or `Uncertain()` if you cannot find
        out. **If you record `NotPerformed` for an effect that did happen, or whose request is still on its way, it
        happens twice.**

        After `NotPerformed`, a job that is stopped at the effect runs it again under its retry policy.

        Pass `resend=True` if the job has finished or moved past this effect, because it will not run it again itself. A
        call in a `finally` block counts as moving past it. Do the same for an effect that was called outside a job. A
        worker then makes one more attempt, with the stored arguments. A job that has moved on still sees the old
        outcome in its replays.

        The reason is stored as `<reason> (by <actor>)`.

        Raises:
            EffectConflictError: The effect is unknown, is already recorded as having happened, or has changed since
                `expected_position`. Also raised for `resend` if the arguments were excluded, erased or never stored.
                Also raised for `NotPerformed` if an attempt is known to have succeeded.
            EffectInFlightError: The outcome is `NotPerformed`, but the effect may still be running.
            ValueError: `resend` is combined with an outcome other than `NotPerformed`.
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
        """Test whether `resolve` would be allowed, and raise its error if not.

        Nothing is changed, so this works on a read-only journal.
        """
        check_bool(resend, "resend")
        position = self._position_of(key, expected_position)
        self.journal._run(resolution.check_resolve(self._ctx, key, outcome, position, resend=resend))

    def _position_of(self, key: Key, expected_position: int | None) -> int:
        if expected_position is not None:
            return expected_position
        record = self.journal.record(key)
        return record.position if record else 0

    def acknowledge(self, key: Key, *, actor: str, reason: str, expected_position: int | None = None) -> bool:
        """Record that you have dealt with an effect that happened twice, for example by a refund.

        The effect then leaves the list of `duplicates`. To acknowledge only one entry, pass its `Duplicate.position` as
        `expected_position`. Return `False` if there was nothing to acknowledge.
        """
        steps = late_successes.acknowledge(encode_key(key), expected_position, f"{reason} (by {actor})")
        return self._act("acknowledge", steps, actor, reason, key=key)

    def confirm_restored(self, *, actor: str, reason: str, expected_id: str | None = None) -> bool:
        """Let effects run again after the journal was restored from a backup.

        A restored journal does not know what happened after the backup, so it runs no new effect until this call. **An
        effect that happened after the backup and has no `reconcile` lookup then happens twice.** `Status.restore` names
        such effects, so read it first. The actor and the reason are only logged.

        Returns:
            `False` if there is no unconfirmed restore, or it is not the one with `expected_id`.
        """
        return self._act("confirm_restored", resolution.confirm_restored(self._ctx, expected_id), actor, reason)

    def retire(self, handler: str, *, actor: str, reason: str) -> int:
        """Cancel the jobs of a handler that was removed from the code, and return how many were cancelled.

        The journal then forgets the handler. Its jobs are no longer listed, but `App(retention=...)` still deletes
        them. If the call is interrupted, repeat it.

        Raises:
            ValueError: The handler is unknown, or a running worker still has it.
        """
        return self._act("retire", changes.retire(self._ctx, handler, reason, actor), actor, reason, handler=handler)

    def erase(
        self, handler: str, id: str | UUID, *, actor: str, reason: str, expected_position: int | None = None
    ) -> int:
        """Remove a finished job's data, such as personal data, and return the number of records changed.

        This atomically removes the submitted value, arguments, results, delivered values, error text and earlier
        reasons. If other handlers got a job for the same submission, those jobs are erased too. IDs, keys and statuses
        remain, so nothing runs again.

        The old bytes stay on disk until `Journal.vacuum`. The call scans all effects in the journal.

        Raises:
            JobConflictError: An unfinished job needs the data, or a `Reducer` computes a state from the job's stream.
            EffectConflictError: One of the effects is unfinished.
            InvalidCompactionError: A reader that uses `Journal.save_cursor` has not read the submitted value yet.
        """
        steps = erasure.erase_job(self._ctx, _finder(handler, id, expected_position, retired=True), actor, reason)
        return self._act("erase", steps, actor, reason, handler=handler, op_id=str(id))

    def erase_stream(self, stream: str, *, actor: str, reason: str) -> int:
        """Act like `erase` for everything that was submitted or appended to a stream.

        A handler's stream has the handler's name by default. Operations from before a `Journal.reset` are included. If
        the call is interrupted, repeat it.

        If a `Reducer` computes the stream's state, the saved state is deleted too. `load` and `append` then raise
        `CorruptRecordError` until the stream is reset.
        """
        return self._act("erase", erasure.erase_stream(self._ctx, stream, actor, reason), actor, reason, stream=stream)

    def erase_effect(self, key: Key, *, actor: str, reason: str) -> int:
        """Act like `erase` for the arguments, result and errors of one effect or step, such as one outside a job."""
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
