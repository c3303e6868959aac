"""The result types of `Admin`. All timestamps are in nanoseconds since the Unix epoch."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, TypedDict
from uuid import UUID

import msgspec

from journal.errors import StoredKey
from journal.values import EffectRecord, JobInfo, LogEntry, _Response


class JobFilter(TypedDict, total=False):
    """The keyword arguments that select jobs. A job must match all that are not `None`.

    Attributes:
        handler: The name of a handler.
        status: A value of `JobInfo.status`.
        id: A complete ID.
        prefix: The start of an ID.
        labels: Labels that the job must all have.
        error: Text in the error of an unfinished job, in any case.
        group: The `id` of a `FailureGroup`.
        parent: The handler and the ID of the job that submitted it.
    """

    handler: str | None
    status: str | None
    id: str | UUID | None
    prefix: str | None
    labels: Mapping[str, str] | None
    error: str | None
    group: str | None
    parent: tuple[str, str] | None


class JobPage(msgspec.Struct, _Response, frozen=True):
    """A page of `Admin.jobs`. Pass `next` as `after` to continue; it is `None` on the last page."""

    jobs: list[JobInfo]
    next: str | None


class FailureGroup(msgspec.Struct, _Response, frozen=True):
    """Unfinished jobs with the same handler, status, reason and effect, whose errors differ only in IDs and numbers.

    Attributes:
        id: Selects these jobs as the filter `group`.
        effect: The name of the effect that stopped them, if there is one.
        error: The error of the job with the ID `example`, which is the oldest.
        since: The earliest time at which one of the jobs got its current status.
    """

    id: str
    count: int
    handler: str
    status: str
    reason: str | None
    effect: str | None
    error: str
    example: str
    since: int


class Preview(msgspec.Struct, _Response, frozen=True):
    """The jobs that `Admin.apply` would retry or cancel.

    Attributes:
        position: The end of the log when the preview was made. A job that changes after that is left alone.
        jobs: Up to ten of the `count` jobs.
        uncertain: Other matching jobs, which a retry leaves out because each needs `Admin.resolve`.
    """

    action: Literal["retry", "cancel"]
    filters: JobFilter
    count: int
    position: int
    jobs: list[JobInfo] = []
    uncertain: int = 0


class Applied(msgspec.Struct, _Response, frozen=True):
    """How many jobs of a `Preview` were changed, and how many were skipped because they had changed since."""

    changed: int
    skipped: int


class Traceback(msgspec.Struct, _Response, frozen=True):
    """A failed attempt of the handler, effect or step called `name`. A lookup is listed under its effect."""

    at: int
    kind: str
    name: str
    error: str | None
    text: str


class Call(msgspec.Struct, _Response, frozen=True):
    """A call in a job. For the `kind` "submit", the name is a stream and the key is `(stream, id)`."""

    kind: str
    name: str
    key: StoredKey
    arguments: dict[str, Any] | None


class EffectDetail(msgspec.Struct, _Response, frozen=True):
    """An effect with its arguments, jobs and operation.

    Values are plain JSON, and `None` if they were erased or never stored.

    Attributes:
        name: The name of the `App` effect.
        jobs: The first 20 jobs that called it.
        operation: The payload of the operation that caused it, which `stream` and `op_id` identify.
        can_resend: Whether a job or a worker could run it again. `Admin.check_resolve` shows whether that is allowed.
        is_resend_due: Whether a requested resend is waiting for a worker.
        worker: `<host>:<process ID>` while an attempt is running, and otherwise `None`.
    """

    record: EffectRecord
    name: str | None
    arguments: dict[str, Any] | None
    jobs: list[JobInfo]
    stream: str | None
    op_id: str | None
    operation: Any
    can_resend: bool
    is_resend_due: bool
    worker: str | None


class Duplicate(msgspec.Struct, _Response, frozen=True):
    """An at-most-once effect that ran again before an earlier attempt reported its success.

    Attributes:
        attempt: The number of that earlier attempt, which ended at time `at` with the result `proof`.
        position: The position of its report. Pass it to `Admin.acknowledge` as `expected_position`.
    """

    effect: EffectDetail
    attempt: int
    at: int
    proof: Any
    position: int


class JobDetail(msgspec.Struct, _Response, frozen=True):
    """A job with its operation as plain JSON, its effects, and all of their records in log order.

    Attributes:
        tracebacks: The failed attempts of the handler and of its calls, oldest first.
        children: The number of the job's children, for each status that occurs.
        awaited_jobs: Up to 20 unfinished jobs that it waits for, in a wait or because of `ordered_by`.
        awaited_events: The names of the events that it waits for.
        missing_call: For a `diverged` job, the recorded call that the replay did not reach.
        new_call: The call that the replay was about to make instead, or `None` if it was about to complete.
    """

    job: JobInfo
    operation: Any
    is_erased: bool
    effects: list[EffectDetail]
    timeline: list[LogEntry]
    tracebacks: list[Traceback]
    children: dict[str, int]
    awaited_jobs: list[JobInfo]
    awaited_events: list[str]
    missing_call: Call | None
    new_call: Call | None


class HandlerStatus(msgspec.Struct, _Response, frozen=True):
    """The number of one handler's unfinished jobs in each status. See `Status` for the fields."""

    name: str
    stream: str
    pending: int
    running: int
    waiting: int
    parked: int
    backlog_seconds: float


class WorkerInfo(msgspec.Struct, _Response, frozen=True):
    """A running background worker, with the names of its handlers.

    Attributes:
        jobs: The jobs that occupy its `concurrency` slots.
        overdue: Its jobs that are past a `run_timeout`, or were cancelled, and cannot be interrupted.
    """

    host: str
    pid: int
    started_at: int
    concurrency: int
    handlers: tuple[str, ...]
    jobs: list[JobInfo]
    overdue: list[JobInfo]


class Pause(msgspec.Struct, _Response, frozen=True):
    """A handler or an effect that the operator `actor` paused at time `at`. `position` is for `Admin.resume`."""

    kind: Literal["handler", "effect"]
    name: str
    at: int
    actor: str | None
    reason: str | None
    position: int


class LimitStatus(msgspec.Struct, _Response, frozen=True):
    """The use of a limit. A function without limits is listed in the same way while a `RetryAfter` holds it.

    If many `by` values are in use, `running` and `waiting` are lower bounds.

    Attributes:
        rate: The number of starts, and the period in seconds.
        running: The slots in use. Only a limit with a `concurrency` has slots.
        waiting: The jobs in line. Those that wait for a handler's limit without `by` count as pending instead.
        held_until: The end of a `RetryAfter`.
        is_saturated: Whether jobs are in line, or the limit as a whole has no room.
    """

    name: str
    concurrency: int | None
    rate: tuple[int, float] | None
    running: int = 0
    waiting: int = 0
    held_until: int | None = None
    is_saturated: bool = False


class ScheduleStatus(msgspec.Struct, _Response, frozen=True):
    """A schedule. Its jobs are those of the handler `name`.

    Attributes:
        when: The cron expression, or the interval in seconds.
        last_at: The latest tick that was created or skipped.
        next_at: The tick after that, which may be in the past. It is `None` if this host lacks the time zone.
        late_seconds: How long that tick has been due, or 0. It is 0 while the handler is paused.
        is_late: Whether `late_seconds` is more than a minute.
        position: Changes with each new job. Pass it to `Admin.run_schedule` as `expected_position`.
    """

    name: str
    when: str | int
    timezone: str
    last_at: int | None
    next_at: int | None
    late_seconds: float
    is_late: bool
    position: int


class RunningCall(msgspec.Struct, _Response, frozen=True):
    """An attempt of an effect that is running. `name` and `worker` are as in `EffectDetail`."""

    key: StoredKey
    name: str | None
    started_at: int
    worker: str | None


class UnconfirmedRestore(msgspec.Struct, _Response, frozen=True):
    """A restore or failover at time `at`, and what `Admin.confirm_restored` would release.

    Attributes:
        id: Identifies this restore. Pass it as `expected_id`.
        jobs: The unfinished jobs. Each may have performed effects that the journal has lost.
        without_lookup: The names of the effects that have no `reconcile`. If one was lost, it runs a second time.
    """

    id: str
    at: int
    jobs: int
    without_lookup: list[str]


class Status(msgspec.Struct, _Response, frozen=True):
    """The unfinished work of a journal at time `at`.

    Attributes:
        needs_operator: Whether any of `parked`, `uncertain`, `stalled`, `duplicates`, `refused`, `restore` and
            `is_full` is set.
        pending: The backlog: jobs that wait for a worker, or for an earlier job with the same `ordered_by` value.
        backlog_seconds: How long the oldest pending or overdue job, or outbox entry, has waited, or 0.
        uncertain: Effects with an uncertain outcome that no operator has resolved.
        stalled: Other unfinished effects that are not running and that no worker will continue. An `App` effect that
            certainly did not happen is counted only if no caller saw the failure. That is the case if an operator's
            resend failed, or if a worker looked up a call that was made outside a job.
        outbox: Outbox entries that wait to be appended.
        outbox_seconds: How long the oldest outbox entry has waited, or 0.
        refused: Outbox entries that could not be appended.
        restore_unconfirmed: Whether `restore` is set.
        is_full: Whether the disk of an LMDB journal is full, or the last write of this process or of a worker was
            refused for lack of space. A worker cannot report that to a PostgreSQL server whose disk is full.
        overdue: The number of jobs in `WorkerInfo.overdue` of all workers.
        duplicates: The number of `Admin.duplicates`.
        oldest_call: The attempt of an effect that has been running for the longest time.
        effects: The names of the effects that apps have declared.
        limits: The limits that are in use, or that a running worker declares.
    """

    at: int
    head: int
    needs_operator: bool
    pending: int
    running: int
    waiting: int
    parked: int
    backlog_seconds: float
    uncertain: int
    stalled: int
    outbox: int
    outbox_seconds: float
    refused: int
    restore_unconfirmed: bool
    restore: UnconfirmedRestore | None
    is_full: bool
    overdue: int
    duplicates: int
    oldest_call: RunningCall | None
    handlers: list[HandlerStatus]
    effects: list[str]
    workers: list[WorkerInfo]
    pauses: list[Pause]
    limits: list[LimitStatus]
    schedules: list[ScheduleStatus]


class Activity(msgspec.Struct, _Response, frozen=True):
    """Job counts for the time interval after `start`, up to and including `end`.

    `submitted`, `completed` and `cancelled` count changes during the interval. `unfinished` is the count at `end`.
    """

    start: int
    end: int
    submitted: int
    completed: int
    cancelled: int
    unfinished: int
