"""Changing jobs. These functions need no application code.

Each change appends a `JobRecord`, and conflicts if the job has changed since it was read. A running job's intents
likewise conflict unless its claim is still its latest record, so no effect starts after a cancellation or a takeover.

An effect *blocks* a job that is waiting or parked because of that effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from journal._codec.keys import check_name, decode_key
from journal._core.effects.ledger import is_open, read_effect
from journal._core.jobs.reading import (
    find_handler,
    find_job,
    handler_cursor_key,
    key_of,
    list_jobs,
    read_callers,
    read_calls,
    read_workers,
)
from journal._core.jobs.states import TRANSITIONS, after_death
from journal._core.requests import Context, Read, Steps
from journal._limits import REASON_BYTES_MAX
from journal._records import (
    CLEARED,
    FAILED,
    UNCERTAIN,
    UNFINISHED,
    VIA_RESOLVE,
    CallRecord,
    CursorRow,
    EffectEntry,
    JobRecord,
)
from journal._store import (
    BLOCKED,
    HANDLERS,
    JOBS,
    ORDER_GROUPS,
    Decision,
    Reader,
    Row,
    SpaceClass,
    Write,
    digest,
    encode,
    event_key,
    index_keys,
    name_key,
    prefix_end,
    scan_valid,
)
from journal.errors import EffectConflictError
from recovery.retry import Retry

Find = Callable[[Reader], Row]
"""Reads the job to change, like `find_job`. It may raise to reject the change."""

_STATUS_FIELDS: Final[dict[str, Any]] = {"owner": 0, "requires": ()} | dict.fromkeys(
    ("due_at", "reason", "error", "effect", "wait", "actor", "note")
)
"""The `JobRecord` fields that apply only to the current status, with the values to which `change` resets them."""


def supersede(row: Row, at: int, **fields: Any) -> Write:
    """Return a write that appends a copy of a job's or call's record, with `fields` changed.

    The write conflicts unless `row` is still the latest record. A row at position 0 has not been stored yet.
    """
    keys = index_keys(row.record)
    record = replace(row.record, at=at, previous=row.position, **fields)
    return Write({keys[0]: row.position}, [record], [(key, None) for key in keys] if row.position else [])


def combine(*writes: Write) -> Write:
    """Return one atomic write with the contents of several, and the highest of their space classes."""
    return Write(
        {key: position for write in writes for key, position in write.guards.items()},
        [record for write in writes for record in write.records],
        [row for write in writes for row in write.rows],
        max([write.space_class for write in writes], default=SpaceClass.NEW_WORK),
        incarnation=max([write.incarnation for write in writes], default=""),
    )


def change(row: Row, event: str, at: int, **fields: Any) -> Write:
    """Return the write that applies an event of the state machine to a job."""
    job: JobRecord = row.record
    status = TRANSITIONS[event][job.status]
    if status == "pending" and job.order is not None:
        fields.setdefault("due_at", 0)
    return supersede(row, at, **{**_STATUS_FIELDS, "status": status, **fields})


def _fresh_budgets(job: JobRecord) -> dict[str, int]:
    return {"generation": job.generation + 1, "failures": 0, "deaths": 0}


def save_cursor(job: JobRecord, at: int) -> Write:
    """Return the write that moves a handler's cursor to a job."""
    return Write(rows=[(handler_cursor_key(job.handler), encode(CursorRow(job.operation, job.stream, at)))])


def retry(ctx: Context, find: Find, actor: str | None = None, note: str | None = None) -> Steps[bool]:
    """Make a parked job due, and return whether it was parked. See `Job.retry`."""
    at = ctx.now()

    def decide(reader: Reader, _: object) -> Write:
        row = find(reader)
        applies = row.record.status in TRANSITIONS["retry"]
        return change(row, "retry", at, actor=actor, note=note, **_fresh_budgets(row.record)) if applies else Write()

    return bool((yield Decision(decide)).write.records)


def cancel(ctx: Context, find: Find, reason: Any, actor: str | None = None) -> Steps[bool]:
    """Cancel a job, and return whether it was unfinished. See `Job.cancel`."""
    reason, at = check_name(reason, "reason", REASON_BYTES_MAX, empty=True), ctx.now()

    def decide(reader: Reader, _: object) -> Write:
        row = find(reader)
        job: JobRecord = row.record
        if job.status not in TRANSITIONS["cancel"]:
            return Write()
        write = change(row, "cancel", at, reason=reason, owner=job.owner, actor=actor)
        write.space_class = SpaceClass.CLEANUP  # A full journal cannot be compacted past an unfinished job.
        return combine(write, *(() if job.owner else _clean_up(reader, job, at)))

    return bool((yield Decision(decide)).write.records)


def retire(ctx: Context, handler: str, reason: str, actor: str) -> Steps[int]:
    """Cancel all jobs of a handler and remove it. Every job gets a record, so that it stays cancelled if the handler returns."""
    yield Read(partial(find_handler, name=handler))
    for worker in (yield Read(read_workers)):
        if handler in worker.handlers:
            raise ValueError(
                f"handler {handler!r} is used by process {worker.pid} on {worker.host}; deploy code without it first"
            )
    count = 0
    for op_id in (yield Read(lambda reader: [row.record.op_id for row in list_jobs(reader, handler, UNFINISHED)])):
        count += yield from cancel(ctx, partial(find_job, handler=handler, op_id=op_id), reason, actor)
    yield Write(
        rows=[(HANDLERS + handler.encode(), None), (handler_cursor_key(handler), None)], space_class=SpaceClass.CLEANUP
    )
    return count


def newest_first(calls: Iterable[Row]) -> list[Row]:
    """Sort an effect's calls, newest first, because calls from before a `clear_effect` may have outdated arguments."""
    return sorted(calls, key=lambda row: -row.position)


def is_resendable(call: CallRecord) -> bool:
    """Return whether all arguments of a call are stored."""
    return bool(call.arguments) and not call.has_excluded


def is_repeated_by_job(held: Iterable[Row], calls: Iterable[CallRecord]) -> bool:
    """Return whether a job will run an effect again once an operator resolves the effect as `NotPerformed`.

    `held` has the jobs that the effect blocks, and `calls` the effect's calls. A job that already continued past the
    old outcome (`CallRecord.pinned`) replays that outcome instead, unless it is parked because the call's key changed.
    """
    reasons = {key_of(row.record): row.record.reason for row in held}
    return any(call.job in reasons and (not call.pinned or reasons[call.job] == "conflict") for call in calls)


def is_resend_due(call: CallRecord, state: Row | None) -> bool:
    """Return whether an operator asked to resend `call`, and that request is still the effect's last event, `state`."""
    return state is not None and call.due_at is not None and 0 < call.resend == state.record.previous


def waking_jobs(write: Write, entry: EffectEntry, *, resend: bool = False) -> Decision:
    """Return a decision that applies `write` and wakes the jobs that are blocked by the effect of `entry`.

    `entry` is the operator's event in `write`. With `resend`, a worker runs the effect again if no woken job will.
    """
    prefix = BLOCKED + digest(entry.key)

    def decide(reader: Reader, _: object) -> Write:
        rows = list(scan_valid(reader, prefix, prefix_end(prefix)))
        writes = [write, *(change(row, "wake", entry.at, **_fresh_budgets(row.record)) for row in rows)]
        calls = newest_first(read_callers(reader, "effect", entry.key)) if resend else []
        if resend and not is_repeated_by_job(rows, [row.record for row in calls]):
            call = next((row for row in calls if is_resendable(row.record)), None)
            if call is None:
                problem = (
                    "its arguments are not all stored; resolve it without resend, and call it from the application"
                )
                raise EffectConflictError(decode_key(entry.key), problem)
            writes.append(supersede(call, entry.at, resend=entry.previous, due_at=0, failed_lookups=0))
        return combine(*writes)

    return Decision(decide)


def end_execution(claim: Row, event: str, at: int, fields: dict[str, Any]) -> Decision:
    """Return the decision that ends the execution of a claimed job by applying `event` with `fields`.

    The job is released instead if it was cancelled meanwhile, or its reason to wait or park no longer applies. Nothing
    is written if another worker has taken over the job.
    """
    job: JobRecord = claim.record

    def decide(reader: Reader, _: object) -> Write:
        row = reader.get([JOBS + key_of(job)])[0]
        if row and row.record.status == "cancelled" and row.record.owner == job.owner:
            return combine(change(row, "release", at, reason=row.record.reason), *_clean_up(reader, job, at))
        if row is None or row.position != claim.position:
            return Write()
        if fields.get("reason") == "event" and reader.get([event_key(key_of(job), fields["wait"])])[0]:
            return change(row, "release", at, deaths=0)
        state = read_effect(reader, fields["effect"]) if fields.get("effect") else None
        if state and state.position > row.position and _was_resolved(state.record, fields["reason"]):
            return change(row, "release", at, **_fresh_budgets(job))
        return combine(change(row, event, at, **fields), *(_clean_up(reader, job, at) if event == "complete" else ()))

    return Decision(decide)


def _was_resolved(entry: EffectEntry, reason: str) -> bool:
    """Return whether an operator has resolved the effect for which a job is about to wait or park with `reason`.

    `entry` is the effect's last event. It may come from a caller that ran the effect again after the resolution.
    """
    if entry.via is VIA_RESOLVE or entry.phase is CLEARED:
        return True
    if reason == "uncertain":
        return entry.phase is not UNCERTAIN and entry.reason != "proof-rejected"
    return reason == "failed" and entry.phase is not FAILED


def death(job: JobRecord, policy: Retry, error: str) -> tuple[str, dict[str, Any]]:
    """Return the event and the fields that end an execution whose process died."""
    event, failures = after_death(job.deaths, job.failures, policy)
    reason = "retries-exhausted" if event == "park" else None
    return event, {"failures": failures, "deaths": job.deaths + 1, "reason": reason, "error": error}


def _clean_up(reader: Reader, job: JobRecord, at: int) -> Iterator[Write]:
    """Yield writes that make workers reconcile a finished job's open effects, and wake the next `ordered_by` job."""
    for row in read_calls(reader, job):
        call: CallRecord = row.record
        if call.kind == "effect" and is_open(read_effect(reader, call.key)):
            yield supersede(row, at, due_at=0, failed_lookups=0)
    if job.order:
        first, *rest = read_queue(reader, job.handler, job.order)
        if rest and first.record.operation == job.operation:
            yield change(rest[0], "wake", at)


def read_queue(reader: Reader, handler: str, order: bytes) -> list[Row]:
    """Read a handler's first two queued or running jobs whose encoded `ordered_by` value is `order`."""
    prefix = ORDER_GROUPS + name_key(handler) + order
    return list(islice(scan_valid(reader, prefix, prefix_end(prefix), 2), 2))
