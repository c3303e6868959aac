"""The result types of `Admin`. All timestamps are in nanoseconds since the Unix epoch."""

from __future__ import annotations

from typing import Any, Literal

import msgspec

from journal.values import EffectRecord, JobInfo, LogEntry, _Response


class JobPage(msgspec.Struct, _Response, frozen=True):
    """A page of `Admin.jobs`. Pass `next` as `after` to continue; it is `None` on the last page."""

    jobs: list[JobInfo]
    next: str | None


class EffectDetail(msgspec.Struct, _Response, frozen=True):
    """An effect with its arguments, jobs and operation.

    Values are plain JSON, and `None` if they were erased or never stored.

    Attributes:
        name: The name of the `App` effect.
        jobs: The first 20 jobs that called it.
        operation: The payload of the operation that caused it, which `stream` and `op_id` identify.
        can_resend: Whether `Admin.resolve` accepts `resend=True`.
        is_resend_due: Whether a requested resend is waiting for a worker.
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


class JobDetail(msgspec.Struct, _Response, frozen=True):
    """A job with its operation as plain JSON, its effects, and all of their records in log order."""

    job: JobInfo
    operation: Any
    is_erased: bool
    effects: list[EffectDetail]
    timeline: list[LogEntry]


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
    """A running background worker, with the names of its handlers."""

    host: str
    pid: int
    started_at: int
    concurrency: int
    handlers: tuple[str, ...]


class Pause(msgspec.Struct, _Response, frozen=True):
    """A handler or an effect that the operator `actor` paused at time `at`."""

    kind: Literal["handler", "effect"]
    name: str
    at: int
    actor: str | None
    reason: str | None


class Status(msgspec.Struct, _Response, frozen=True):
    """The unfinished work of a journal at time `at`.

    Attributes:
        needs_operator: Whether any of `parked`, `uncertain`, `stalled`, `duplicates`, `refused` and
            `restore_unconfirmed` is set.
        pending: The backlog: jobs that wait for a worker, or for an earlier job with the same `ordered_by` value.
        backlog_seconds: How long the oldest pending or overdue job, or outbox entry, has waited, or 0.
        uncertain: Effects with an uncertain outcome that no operator has resolved.
        stalled: Other unfinished effects that are not running and that no worker will continue. An `App` effect that
            certainly did not happen is counted only if no caller saw the failure. That is the case if an operator's
            resend failed, or if a worker looked up a call that was made outside a job.
        outbox: Outbox entries that wait to be appended.
        outbox_seconds: How long the oldest outbox entry has waited, or 0.
        refused: Outbox entries that could not be appended.
        overdue: Running jobs that are past a `run_timeout`, or were cancelled, and cannot be interrupted.
        duplicates: At-most-once effects that ran again before an earlier attempt reported its success, and that no
            operator has acknowledged.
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
    handlers: list[HandlerStatus]
    workers: list[WorkerInfo]
    overdue: int = 0
    duplicates: int = 0
    pauses: list[Pause] = []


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
