"""Changing jobs: ending an execution, retrying, cancelling and retiring. These functions need no application code.

An effect *blocks* a job that is waiting or parked because of that effect.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any, Final

import msgspec

from journal import _job_keys as keys, _records as records, _store as store
from journal._codec.keys import decode_key
from journal._core.effects.ledger import is_open, may_still_happen, read_effect
from journal._core.jobs import reading, topics
from journal._core.jobs.limits import Counts, has_just_joined
from journal._core.jobs.pauses import replace_pause
from journal._core.jobs.states import TRANSITIONS, JobEvent, change, combine, fresh_budgets, supersede
from journal._core.requests import Context, Read, Steps
from journal._job_keys import JOBS, Topic, key_of
from journal._records import CallRecord, EffectEntry, JobRecord, ParkReason, WaitReason
from journal._store import WATCHED, Decision, Reader, Row, SpaceClass, Write
from journal.errors import EffectConflictError
from recovery.retry import Retry


class Ending(msgspec.Struct, frozen=True, kw_only=True):
    """How an execution ends. Apart from these attributes, the fields are those of `JobRecord`.

    Attributes:
        failures: The new count, or `None` to keep it.
        is_settled: Whether every effect of the job is known to have a final outcome.
        used_values: The positions of the delivered values that cannot end a wait. See `Inbox.used`.
        has_used_reservations: Whether the execution made the limited call for which the job was woken.
    """

    event: JobEvent
    reason: WaitReason | ParkReason | None = None
    error: str | None = None
    traceback: str | None = None
    result: bytes | None = None
    due_at: int | None = None
    effect: bytes | None = None
    wait: str | None = None
    topics: tuple[bytes, ...] = ()
    gather: bytes | None = None
    needs: tuple[bytes, ...] = ()
    limited_since: int = 0
    requires: tuple[str, ...] = ()
    assignee: int = 0
    deaths: int = 0
    has_stalled: bool = False
    divergence: records.Divergence | None = None
    failures: int | None = None
    is_settled: bool = False
    used_values: frozenset[int] = frozenset()
    has_used_reservations: bool = False


_STORED_FIELDS: Final = Ending.__struct_fields__[1 : Ending.__struct_fields__.index("failures")]


def release(job: JobRecord) -> Ending:
    """Return the ending that gives up a claim without having learned anything about the job."""
    return Ending(event="release", deaths=job.deaths)


def death(job: JobRecord, retry: Retry, error: str) -> Ending:
    """Return the ending of an execution whose process died. It counts as a failure only if the job was running alone."""
    failures = job.failures + (job.deaths >= keys.DEATHS_BEFORE_ISOLATION)
    if failures > job.failures and not retry.allows(failures):
        return Ending(event="park", reason="retries-exhausted", error=error, failures=failures, deaths=job.deaths + 1)
    return Ending(event="release", error=error, failures=failures, deaths=job.deaths + 1)


def claim_position(row: Row[JobRecord]) -> int:
    """Return the position of the claim of a job that has an owner."""
    return row.record.claim or row.position


def end_quickly(claim: Row[JobRecord], ending: Ending, at: int) -> Write | Decision:
    """Act like `end_execution`, but return a plain write if possible. If that conflicts, use `end_execution`."""
    job = claim.record
    is_complete = ending.event == "complete"
    has_reservations = job.needs and not ending.has_used_reservations
    has_follow_up = is_complete and (job.order or not ending.is_settled)
    if job.counts or has_reservations or has_follow_up or ending.topics or ending.effect:
        return end_execution(claim, ending, at)
    write = change(claim, ending.event, at, **_fields(job, ending))
    if is_complete:
        write.guards[WATCHED + key_of(job)] = 0
    return write


def end_execution(claim: Row[JobRecord], ending: Ending, at: int) -> Decision:
    """Return the decision that ends the execution of a claimed job.

    The job is released instead if it was cancelled meanwhile, or its reason to wait or park no longer applies. Nothing
    is written if another worker has taken over the job.
    """
    job = claim.record
    key = key_of(job)

    def decide(reader: Reader, _: object) -> Write:
        row, watched = reader.get([JOBS + key, WATCHED + key])
        if row is None or row.record.owner != job.owner or claim_position(row) != claim_position(claim):
            return Write()
        counts = Counts(reader, at)
        if not ending.has_used_reservations:
            counts.cancel_reservations(job.needs, key)
        counts.release(job.counts, job.owner, job.permit)
        if row.record.status == "cancelled":
            writes = _finish(reader, row, "release", at, reason=row.record.reason, actor=row.record.actor, needs=())
        elif ending.event == "complete":
            writes = _finish(reader, row, "complete", at, is_settled=ending.is_settled, **_fields(job, ending))
            if watched:
                writes += topics.wake_watchers(reader, job, at)
        else:
            writes = _suspend(reader, row, ending, at, counts)
        return combine([*writes, *counts.writes()])

    return Decision(decide, prefetch=2 if ending.needs else 1)


def _fields(job: JobRecord, ending: Ending) -> dict[str, Any]:
    fields = {name: getattr(ending, name) for name in _STORED_FIELDS}
    fields["failures"] = job.failures if ending.failures is None else ending.failures
    return fields


def _suspend(reader: Reader, row: Row[JobRecord], ending: Ending, at: int, counts: Counts) -> list[Write]:
    job = row.record
    key, fields = key_of(job), _fields(job, ending)
    if topics.has_changed(reader, key, ending.topics, ending.used_values):
        if ending.gather:
            return [change(row, ending.event, at, **fields | {"topics": ()})]
        return [change(row, "release", at, deaths=0, needs=())]
    state = read_effect(reader, ending.effect) if ending.effect else None
    if state and state.position > row.position and _was_resolved(state.record, ending.reason):
        return [change(row, "release", at, needs=(), **fresh_budgets(job))]
    lines = [topic[1:] for topic in ending.topics if topic.startswith(Topic.LIMIT)]
    if not job.needs and not job.counts:  # It has nothing to give up, so a count that has waiters does not change.
        lines = [key for key in lines if not has_just_joined(reader, key, ending.limited_since)]
    for count in counts.load(lines):
        counts.add_waiter(count, ending.needs, key)
    return [change(row, ending.event, at, **fields), topics.watch(ending.topics)]


def _was_resolved(entry: EffectEntry, reason: str | None) -> bool:
    """Return whether an operator has resolved the effect for which a job is about to wait or park with `reason`.

    `entry` is the effect's last event. It may come from a caller that ran the effect again after the resolution.
    """
    if entry.via is records.VIA_RESOLVE or entry.phase is records.CLEARED:
        return True
    if reason == "uncertain":
        return entry.phase is not records.UNCERTAIN and entry.reason != "proof-rejected"
    return reason == "failed" and entry.phase is not records.FAILED


def _finish(
    reader: Reader, row: Row[JobRecord], event: JobEvent, at: int, *, is_settled: bool = False, **fields: Any
) -> list[Write]:
    """Return the writes after which a finished job has no execution.

    Workers then reconcile its open effects. The next job with its `ordered_by` value is released once none of those can
    still happen.
    """
    job = row.record
    writes = []
    quiet_times = {}
    if not is_settled and not job.is_new:
        for call, state in _unsettled_effects(reader, job):
            quiet_times[Topic.SETTLEMENT + call.record.key] = _quiet_at(state.record, at)
            # A cancelled job's failed idempotent effect stays as it is, so that other callers can retry it.
            if is_open(state) and (event == "complete" or state.record.phase is not records.FAILED):
                writes.append(supersede(call, at, due_at=0, failed_lookups=0, traceback=None))
    pending = {topic: time for topic, time in quiet_times.items() if time > at}
    if job.order and not job.is_behind:
        if pending:
            fields.update(holds_order=True, topics=tuple(pending), due_at=max(pending.values()))
        else:
            writes += release_next(reader, row, at)
    return [change(row, event, at, is_behind=False, **fields), *writes]


def _unsettled_effects(reader: Reader, job: JobRecord) -> list[tuple[Row[CallRecord], Row[EffectEntry]]]:
    calls = [call for call in reading.read_calls(reader, job) if call.record.kind == "effect"]
    states = reading.read_effects(reader, [call.record.key for call in calls])
    return [(call, state) for call, state in zip(calls, states, strict=True) if state and may_still_happen(state)]


def _quiet_at(entry: EffectEntry, now: int) -> int:
    """Return when the request of an open or uncertain effect can no longer arrive."""
    if entry.phase is records.INTENT:
        return max(now, entry.not_after) + entry.grace
    return entry.at + entry.grace


def release_next(reader: Reader, row: Row[JobRecord], at: int) -> list[Write]:
    """Return the write that lets the next job of a group run, if there is one. `row` is the group's first job."""
    job = row.record
    group = keys.ORDER_GROUPS + keys.name_key(job.handler) + (job.order or b"")
    for following in reading.first_rows(reader, group, 1, group + store.pack_u64(job.operation + 1)):
        if following.record.status == "pending":
            return [change(following, "wake", at, is_behind=False, ready_after=row.position)]
        return [supersede(following, at, is_behind=False)]
    return []


def retry(
    ctx: Context, find: reading.Find, *, accept_changes: bool = False, actor: str | None = None, note: str | None = None
) -> Steps[bool]:
    """Make a parked job due, and return whether it was parked. See `Job.retry`."""
    at = ctx.now()
    receipt = yield Decision(lambda reader, _: retry_write(find(reader), at, accept_changes, actor, note))
    return bool(receipt.write.records)


def retry_write(row: Row[JobRecord], at: int, accept_changes: bool, actor: str | None, note: str | None) -> Write:
    """Return the write that retries a job. It is empty unless the job is parked."""
    if row.record.status not in TRANSITIONS["retry"]:
        return Write()
    fields = fresh_budgets(row.record)
    if accept_changes and row.record.reason == "diverged":
        fields["accepted"] = row.position
    return change(row, "retry", at, actor=actor, note=note, **fields)


def cancellation(reader: Reader, row: Row[JobRecord], at: int, **fields: Any) -> list[Write]:
    """Return the writes that cancel an unfinished job. A running execution keeps its claim until it ends."""
    job = row.record
    key = key_of(job)
    if job.owner:
        kept = {name: getattr(job, name) for name in ("owner", "worker", "counts", "permit", "is_isolated")}
        writes = [change(row, "cancel", at, claim=row.position, **kept, **fields)]
    else:
        writes = _finish(reader, row, "cancel", at, needs=(), **fields)
    if reader.get([WATCHED + key])[0]:
        writes += topics.wake_watchers(reader, job, at)
    # A full journal cannot be compacted past an unfinished job.
    return [*writes, Write(space_class=SpaceClass.CLEANUP)]


def cancel(ctx: Context, find: reading.Find, reason: str, *, actor: str | None = None) -> Steps[bool]:
    """Cancel a job, and return whether it was unfinished. See `Job.cancel`."""
    at = ctx.now()
    receipt = yield Decision(lambda reader, _: cancel_write(reader, find(reader), at, reason, actor))
    return bool(receipt.write.records)


def cancel_write(reader: Reader, row: Row[JobRecord], at: int, reason: str, actor: str | None) -> Write:
    """Return the write that cancels a job. It is empty if the job has finished."""
    if row.record.status not in TRANSITIONS["cancel"]:
        return Write()
    return combine(cancellation(reader, row, at, reason=reason, actor=actor))


def retire(ctx: Context, handler: str, reason: str, actor: str) -> Steps[int]:
    """Cancel a handler's unfinished jobs and remove the handler. See `Admin.retire`.

    New claims and submissions are refused first. Every job then gets a record, so that it stays cancelled if the
    handler returns.
    """
    yield Read(partial(reading.find_handler, name=handler))
    workers = yield Read(reading.read_workers)
    for worker in workers.values():
        if handler in worker.handlers:
            raise ValueError(
                f"handler {handler!r} is used by process {worker.pid} on {worker.host}; deploy code without it first"
            )
    retirement = records.PauseRecord("handler", handler, ctx.now(), state="retired", actor=actor, note=reason)
    yield Decision(lambda reader, _: replace_pause(reader.get([keys.pause_key("handler", handler)])[0], retirement))

    def unfinished(reader: Reader) -> list[reading.JobName]:
        jobs = (row.record for row in reading.list_jobs(reader, handler, records.UNFINISHED))
        return [reading.JobName(handler, job.op_id, job.epoch, job.stream) for job in jobs]

    count = 0
    for name in (yield Read(unfinished)):
        count += yield from cancel(ctx, partial(reading.find_job, name=name), reason, actor=actor)
    removed = [(store.HANDLERS + handler.encode(), None), (reading.handler_cursor_key(handler), None)]
    yield Write(rows=removed, space_class=SpaceClass.CLEANUP)
    return count


def newest_first(calls: Iterable[Row[CallRecord]]) -> list[Row[CallRecord]]:
    """Sort an effect's calls, newest first, because calls from before a `clear_effect` may have outdated arguments."""
    return sorted(calls, key=lambda row: -row.position)


def is_resendable(call: CallRecord) -> bool:
    """Return whether all arguments of a call are stored."""
    return bool(call.arguments) and not call.has_excluded


def is_repeated_by_job(blocked: Iterable[Row[JobRecord]], calls: Iterable[CallRecord]) -> bool:
    """Return whether a job will run an effect again once an operator resolves the effect as `NotPerformed`.

    `blocked` has the jobs that the effect blocks, and `calls` the effect's calls. A job that already continued past the
    old outcome (`CallRecord.pinned`) replays that outcome instead, unless it is parked because the call's key changed.
    """
    reasons = {key_of(row.record): row.record.reason for row in blocked}
    return any(call.job in reasons and (not call.pinned or reasons[call.job] == "conflict") for call in calls)


def is_resend_due(call: CallRecord, state: Row[EffectEntry] | None) -> bool:
    """Return whether an operator asked to resend `call`, and that request is still the effect's last event, `state`."""
    return state is not None and call.due_at is not None and 0 < call.resend == state.record.previous


def waking_jobs(write: Write, entry: EffectEntry, *, resend: bool = False) -> Decision:
    """Return a decision that applies `write` and wakes the jobs that are blocked by the effect of `entry`.

    `entry` is the operator's event in `write`. With `resend`, a worker runs the effect again if no woken job will.
    """

    def decide(reader: Reader, _: object) -> Write:
        blocked = reading.read_waiters(reader, Topic.RESOLUTION + entry.key)
        writes = [write, *(change(row, "wake", entry.at, **fresh_budgets(row.record)) for row in blocked)]
        if resend:
            writes += _request_resend(reader, entry, blocked)
        return combine(writes)

    return Decision(decide)


def _request_resend(reader: Reader, entry: EffectEntry, blocked: list[Row[JobRecord]]) -> list[Write]:
    calls = newest_first(reading.read_callers(reader, "effect", entry.key))
    if is_repeated_by_job(blocked, [row.record for row in calls]):
        return []
    for call in calls:
        if is_resendable(call.record):
            return [supersede(call, entry.at, resend=entry.previous, due_at=0, failed_lookups=0, traceback=None)]
    problem = "its arguments are not all stored; resolve it without resend, and call it from the application"
    raise EffectConflictError(decode_key(entry.key), problem)
