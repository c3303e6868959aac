"""Ending an execution: the job finishes, waits, is parked or is released."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from journal import _store as store
from journal._core.effects.ledger import is_open, may_still_happen, read_effect
from journal._core.effects.reading import read_effects
from journal._core.effects.restore import logged_effects
from journal._core.rows import combine, first_rows
from journal._core.stored_jobs import reading, topics
from journal._core.stored_jobs.states import Transition, change, claim_position, fresh_budgets, supersede
from journal._format import job_index as keys, records
from journal._format.job_index import JOBS, Topic, key_of
from journal._format.records import CallRecord, JobRecord, ParkReason, StoredEffectEvent, WaitReason
from journal._store import WATCHED, Decision, Reader, Row, Write
from journal.app._engine.limits.limits import LimitStates
from journal.app._engine.model.declarations import AppContext
from recovery.retry import Retry


class Ending(msgspec.Struct, frozen=True, kw_only=True):
    """How an execution ends. Apart from these attributes, the fields are those of `JobRecord`.

    Attributes:
        failures: The new count, or `None` to keep it.
        is_settled: Whether every effect of the job is known to have a final outcome.
        used_values: The positions of the delivered values that cannot end a wait. See `Inbox.used`.
        has_used_reservations: Whether the execution made the limited call for which the job was woken, or has left
            it to another worker. Otherwise the room that was reserved for that call is freed.
        restored_at: As in `Write`. If a failover has lost commits, the ending is refused and `rescue` releases the job.
        new_wait: The first record of the wait at which the execution has ended, if it is not stored yet.
        is_unstarted: Whether the job counts as new again, because it has made no call and may not begin yet.
    """

    event: Transition
    reason: WaitReason | ParkReason | None = None
    error: str | None = None
    traceback: str | None = None
    result: bytes | None = None
    due_at: int | None = None
    effect: bytes | None = None
    wait: str | None = None
    topics: tuple[bytes, ...] = ()
    gather: bytes | None = None
    yields_for: int = 0
    awaited_limits: tuple[bytes, ...] = ()
    limited_since: int = 0
    required_declarations: tuple[str, ...] = ()
    assignee: int = 0
    deaths: int = 0
    has_stalled: bool = False
    is_sleeper: bool = False
    divergence: records.Divergence | None = None
    hold: records.StoredHold | None = None
    failures: int | None = None
    is_settled: bool = False
    used_values: frozenset[int] = frozenset()
    has_used_reservations: bool = False
    restored_at: int | None = None
    new_wait: CallRecord | None = None
    is_unstarted: bool = False


_STORED_FIELDS: Final = (
    *("reason", "error", "traceback", "result", "due_at", "effect", "wait", "topics", "gather", "awaited_limits"),
    *("limited_since", "required_declarations", "assignee", "deaths", "has_stalled", "divergence", "yields_for"),
    *("is_sleeper", "hold"),
)
"""The fields of an `Ending` that are copied to the job's record."""
FINAL_EVENTS: Final = ("complete", "fail", "cancel")
"""The transitions of the endings after which a job does not run again."""


def release(job: JobRecord) -> Ending:
    """Return the ending that gives up a claim without having learned anything about the job."""
    return Ending(event="release", deaths=job.deaths)


def death(job: JobRecord, retry: Retry, error: str) -> Ending:
    """Return the ending of an execution whose process died.

    It counts as a failure only if the job was running alone.
    """
    deaths = job.deaths + 1
    failures = job.failures
    was_running_alone = job.deaths >= keys.DEATHS_BEFORE_ISOLATION
    if was_running_alone:
        failures += 1
        if not retry.allows(failures):
            return Ending(event="park", reason="retries-exhausted", error=error, failures=failures, deaths=deaths)
    return Ending(event="release", error=error, failures=failures, deaths=deaths)


def end_quickly(app: AppContext, claim: Row[JobRecord], ending: Ending, at: int) -> Write | Decision:
    """Act like `end_execution`, but return a plain write if possible. If that conflicts, use `end_execution`."""
    job = claim.record
    if _needs_reads(job, ending):
        return end_execution(app, claim, ending, at)
    write = change(claim, ending.event, at, **_fields(job, ending))
    if ending.new_wait:
        write = combine([_record_wait(ending), write])
    write.restored_at = ending.restored_at
    if ending.event in FINAL_EVENTS:  # Only `end_execution` wakes the jobs that wait for this one.
        write.guards[WATCHED + key_of(job)] = 0
    return write


def _needs_reads(job: JobRecord, ending: Ending) -> bool:
    """Return whether an ending depends on other rows than the job's own, so that a plain write cannot record it."""
    has_unused_reservations = job.awaited_limits and not ending.has_used_reservations
    if job.counts or has_unused_reservations:  # Room in a limit becomes free.
        return True
    if ending.topics or ending.effect:  # The reason to wait or park may no longer apply.
        return True
    if ending.event not in FINAL_EVENTS:
        return _gives_way(job, ending)
    if job.order:  # The next job of its group may start.
        return True
    if ending.used_values:  # A job that has had values is in `WATCHED`, so the plain write would conflict.
        return True
    return not ending.is_settled


def end_execution(app: AppContext, claim: Row[JobRecord], ending: Ending, at: int) -> Decision:
    """Return the decision that ends the execution of a claimed job.

    The job is released instead if it was cancelled meanwhile, or its reason to wait or park no longer applies. Nothing
    is written if another worker has taken over the job.
    """
    job = claim.record
    key = key_of(job)

    def decide(reader: Reader, cache: dict[Any, Any]) -> Write:
        row, watched = reader.get([JOBS + key, WATCHED + key])
        if row is None:
            return Write()
        holds_claim = row.record.owner == job.owner and claim_position(row) == claim_position(claim)
        if not holds_claim:
            return Write()
        counts = LimitStates.of(app, reader, cache)
        if not ending.has_used_reservations:
            counts.cancel_reservations(job.awaited_limits, key)
        counts.release(job.counts, job.owner, job.permit)
        if row.record.status == "cancelled":
            writes = finish(
                reader, row, "release", at, reason=row.record.reason, actor=row.record.actor, awaited_limits=()
            )
        elif ending.event in FINAL_EVENTS:
            writes = finish(reader, row, ending.event, at, is_settled=ending.is_settled, **_fields(job, ending))
            if watched:
                writes += topics.wake_watchers(reader, job, at, has_completed=ending.event == "complete")
        elif row.record.cancellation != job.cancellation:  # It was asked to clean up, which the next execution does.
            writes = [change(row, "release", at, deaths=ending.deaths, awaited_limits=())]
        else:
            writes = [_record_wait(ending), *_suspend(app, reader, row, ending, at, counts)]
        return combine([*writes, *counts.writes(), Write(restored_at=ending.restored_at)])

    return Decision(decide, merges=True)


def _record_wait(ending: Ending) -> Write:
    call = ending.new_wait
    return supersede(Row(b"", 0, call), call.at) if call else Write()


def _fields(job: JobRecord, ending: Ending) -> dict[str, Any]:
    fields = {name: getattr(ending, name) for name in _STORED_FIELDS}
    fields["failures"] = job.failures if ending.failures is None else ending.failures
    if ending.is_unstarted:  # As during its delay, `debounce` can replace it, and a cancellation needs no cleanup.
        fields.update(is_new=True, cleans_up=False)
    if ending.event == "cancel" and job.cancellation:
        fields.update(reason=job.cancellation.reason, actor=job.cancellation.actor)
    return fields


def _suspend(
    app: AppContext, reader: Reader, row: Row[JobRecord], ending: Ending, at: int, counts: LimitStates
) -> list[Write]:
    """Return the writes for an ending that is not final. A job must not wait for a change that has already happened."""
    job = row.record
    key, fields = key_of(job), _fields(job, ending)
    if topics.has_changed(reader, key, ending.topics, ending.used_values):
        if ending.gather:  # Without topics, a worker checks the other sources of `wait_all` before a replay.
            return [change(row, ending.event, at, **fields | {"topics": ()})]
        return [change(row, "release", at, deaths=0, awaited_limits=())]
    if logged_effects.has_any_ended(reader, [topic[1:] for topic in ending.topics if topic.startswith(Topic.HOLD)]):
        return [change(row, "release", at, deaths=0, awaited_limits=())]
    state = read_effect(reader, ending.effect) if ending.effect else None
    is_resolved = state and state.position > row.position and _was_resolved(state.record, ending.reason)
    if is_resolved:
        return [change(row, "release", at, awaited_limits=(), **fresh_budgets(job))]
    lines = [topic[1:] for topic in ending.topics if topic.startswith(Topic.LIMIT)]
    for count in counts.load(lines):
        counts.add_waiter(count, ending.awaited_limits, key, job.counts)
    if any(keys.split_count_key(line)[0] for line in lines):  # A `RetryAfter` without a limit has a line too.
        has_rate = any(app.limits[use.name].rate for use in app.handlers[job.handler].limits)
        fields.update(handler_counts=job.counts, is_counted=has_rate)
    writes = [topics.watch(ending.topics)]
    if _gives_way(job, ending):
        fields["order"] = b""
        writes += release_next(reader, row, at)
    return [change(row, ending.event, at, **fields), *writes]


def _gives_way(job: JobRecord, ending: Ending) -> bool:
    """Return whether a job leaves its group unfinished, so that one parked tick does not stop a schedule."""
    return ending.event == "park" and job.order == keys.SCHEDULE_ORDER


def _was_resolved(entry: StoredEffectEvent, reason: str | None) -> bool:
    """Return whether an operator has resolved the effect for which a job is about to wait or park with `reason`.

    `entry` is the effect's last record. It may come from a caller that ran the effect again after the resolution.
    """
    if entry.via is records.VIA_RESOLVE or entry.phase is records.CLEARED:
        return True
    if reason == "uncertain":
        return entry.phase is not records.UNCERTAIN and entry.reason != "proof-rejected"
    return reason == "error" and entry.phase is not records.FAILED


def finish(
    reader: Reader, row: Row[JobRecord], event: Transition, at: int, *, is_settled: bool = False, **fields: Any
) -> list[Write]:
    """Return the writes after which a finished job has no execution.

    Workers then reconcile its open effects. The next job with its `ordered_by` value is released once none of those can
    still happen.
    """
    job = row.record
    writes = []
    quiet_times = {}
    is_cancelled = event not in ("complete", "fail")
    may_have_open_effects = not is_settled and not job.is_new
    if may_have_open_effects:
        for call, state in _unsettled_effects(reader, job):
            quiet_times[Topic.SETTLEMENT + call.record.key] = _quiet_at(state.record, at)
            # A cancelled job's failed idempotent effect stays as it is, so that other callers can retry it.
            is_left_to_others = is_cancelled and state.record.phase is records.FAILED
            if is_open(state) and not is_left_to_others:
                writes.append(supersede(call, at, due_at=0, failed_lookups=0, traceback=None))
    pending = {topic: time for topic, time in quiet_times.items() if time > at}
    is_head_of_group = job.order and job.place != "behind"
    if is_head_of_group:
        if pending:
            fields.update(topics=tuple(pending), due_at=max(pending.values()))
        else:
            writes += release_next(reader, row, at)
    return [change(row, event, at, **fields), *writes]


def _unsettled_effects(reader: Reader, job: JobRecord) -> list[tuple[Row[CallRecord], Row[StoredEffectEvent]]]:
    calls = [call for call in reading.read_calls(reader, job) if call.record.kind == "effect"]
    states = read_effects(reader, [call.record.key for call in calls])
    return [(call, state) for call, state in zip(calls, states, strict=True) if state and may_still_happen(state)]


def _quiet_at(entry: StoredEffectEvent, now: int) -> int:
    """Return when the request of an open or uncertain effect can no longer arrive."""
    if entry.phase is records.INTENT:
        return max(now, entry.not_after) + entry.grace
    return entry.at + entry.grace


def release_next(reader: Reader, row: Row[JobRecord], at: int) -> list[Write]:
    """Return the write that lets the next job of a group run, if there is one. `row` is the group's head."""
    job = row.record
    group = keys.ORDER_GROUPS + keys.name_key(job.handler) + (job.order or b"")
    rows = first_rows(reader, group, 1, group + store.pack_u64(job.event_position + 1))
    if job.order == keys.SCHEDULE_ORDER:  # A retried tick may be older than the head.
        rows = [other for other in first_rows(reader, group, 2) if other.record.event_position != job.event_position]
    for following in rows:
        if following.record.status == "pending":
            return [change(following, "wake", at, is_behind=False, ready_after=row.position)]
        return [change(following, "advance", at)]
    return []
