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
    """Parked or retrying jobs that failed in the same way, as `Admin.failures` returns them.

    They have the same handler, status, reason and effect, and their errors differ only in IDs and numbers.

    Attributes:
        id: Pass it as `group=` to `Admin.jobs` or `Admin.preview` to select these jobs.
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
        position: Marks when the preview was made. `apply` leaves alone a job that changes after that.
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
    """The result of `Admin.apply`: how many jobs it changed, and how many it skipped.

    A job is skipped if it has changed since the preview.
    """

    changed: int
    skipped: int


class Traceback(msgspec.Struct, _Response, frozen=True):
    """The error and traceback of one failed attempt of the handler, effect or step called `name`.

    A failed `reconcile` lookup has the name of its effect.
    """

    at: int
    kind: str
    name: str
    error: str | None
    text: str


class Call(msgspec.Struct, _Response, frozen=True):
    """A call that a handler made, such as an effect. `JobDetail` uses it to show where a replay took another path.

    If the call submitted a child job, `kind` is "submit", `name` is the child's stream and `key` is `(stream, id)`.
    """

    kind: str
    name: str
    key: StoredKey
    arguments: dict[str, Any] | None


class EffectDetail(msgspec.Struct, _Response, frozen=True):
    """An effect's state, with its arguments and the jobs that called it, as `Admin.effect` returns it.

    Values are plain JSON, and `None` if they were erased or never stored.

    Attributes:
        name: The name of the `App` effect.
        jobs: The first 20 jobs that called it.
        operation: The submitted or appended value that caused it, which `stream` and `op_id` identify.
        can_resend: Whether a job or a worker could run it again. `Admin.check_resolve` shows whether that is allowed.
        is_resend_due: Whether an operator has asked to send it again, and no worker has done so yet.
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
    """An effect that happened twice, as `Admin.duplicates` lists it.

    This can occur on PostgreSQL, if a worker that was cut off reports a success after the effect has run again.

    Attributes:
        attempt: The number of the attempt that reported late. It ended at time `at` with the result `proof`.
        position: Identifies this report. Pass it to `Admin.acknowledge` as `expected_position`.
    """

    effect: EffectDetail
    attempt: int
    at: int
    proof: Any
    position: int


class JobDetail(msgspec.Struct, _Response, frozen=True):
    """The result of `Admin.job`: a job's state, its submitted value as plain JSON, its effects and its history.

    Attributes:
        tracebacks: The failed attempts of the handler and of its calls, oldest first.
        children: The number of the job's children, for each status that occurs.
        awaited_jobs: Up to 20 unfinished jobs that it waits for, in a wait or because of `ordered_by`.
        awaited_events: The names under which it waits for a value from `Job.deliver`.
        missing_call: If a replay took another path, the earlier call that the replay skipped.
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
        jobs: The jobs that it is running, and that count against its `concurrency`.
        overdue: Its jobs that are still in a call although they were cancelled or their `run_timeout` has passed.
    """

    host: str
    pid: int
    started_at: int
    concurrency: int
    handlers: tuple[str, ...]
    jobs: list[JobInfo]
    overdue: list[JobInfo]


class Pause(msgspec.Struct, _Response, frozen=True):
    """A handler or an effect that the operator `actor` paused at time `at`.

    To end only this pause, pass `position` to `Admin.resume` as `expected_position`.
    """

    kind: Literal["handler", "effect"]
    name: str
    at: int
    actor: str | None
    reason: str | None
    position: int


class LimitStatus(msgspec.Struct, _Response, frozen=True):
    """How busy a limit from `App.limit` is, as `Status.limits` lists it.

    A function without a limit is listed too while it is held back because it raised `RetryAfter`. If the limit counts
    separately for many values (`Limit.by`), `running` and `waiting` may be too low.

    Attributes:
        rate: The number of starts, and the period in seconds.
        running: The calls that are running. They are counted only if the limit has a `concurrency`.
        waiting: The jobs that wait for the limit. For a handler's limit without `by`, they count as pending instead.
        held_until: When the delay that a `RetryAfter` asked for ends.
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
    """When a schedule last ran and runs next, as `Status.schedules` lists it. `name` is its handler's name.

    Attributes:
        when: The cron expression, or the interval in seconds.
        last_at: The latest scheduled time that got a job or was skipped.
        next_at: The scheduled time after that, which may be in the past. It is `None` if this host lacks the time zone.
        late_seconds: How long ago `next_at` passed, or 0. It is 0 while the handler is paused.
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
    """An effect that is running now. `name` is the effect's name, and `worker` is `<host>:<process ID>`."""

    key: StoredKey
    name: str | None
    started_at: int
    worker: str | None


class UnconfirmedRestore(msgspec.Struct, _Response, frozen=True):
    """A restore from a backup, or a database failover, that an operator has yet to confirm.

    The journal may have lost its latest records at time `at`, so it runs no new effect until `Admin.confirm_restored`.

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
    """The result of `Admin.status`: the unfinished jobs, the problems and the workers at time `at`.

    Attributes:
        needs_operator: Whether any of `parked`, `uncertain`, `stalled`, `duplicates`, `refused`, `restore` and
            `is_full` is set.
        pending: The backlog: jobs that wait for a worker, or for an earlier job with the same `ordered_by` value.
        backlog_seconds: How long the oldest pending or overdue job, or outbox entry, has waited, or 0.
        uncertain: Effects with an uncertain outcome that no operator has resolved.
        stalled: Interrupted or failed effects that no worker will continue. An `App` effect that certainly did not
            happen is counted only if no caller saw the failure, as when an operator's resend fails. The jobs of a dead
            worker are not counted here. They count as `running` until another worker takes them over.
        outbox: Submissions and deliveries that were made with `connection=`, and that the journal has not taken in yet.
            They wait in a table called the outbox.
        outbox_seconds: How long the oldest outbox entry has waited, or 0.
        refused: Outbox entries that the journal rejected. See `Journal.outbox`.
        restore_unconfirmed: Whether `restore` is set.
        is_full: Whether the disk of an LMDB journal is full, or the last write of this process or of a worker was
            refused for lack of space. A worker cannot report that to a PostgreSQL server whose disk is full.
        overdue: The number of jobs in `WorkerInfo.overdue` of all workers.
        duplicates: The number of effects that are known to have happened twice. See `Admin.duplicates`.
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
