"""Wakes a job in the commit that resolves its effect or delivers its message.

An effect *blocks* a job that is waiting or parked because of that effect.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from journal._codec.keys import decode_key
from journal._core.rows import combine
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import change, fresh_budgets, notify, supersede
from journal._core.stored_jobs.topics import job_topic, message_topic, read_sources, watch
from journal._format import job_index as keys
from journal._format.job_index import Topic, key_of
from journal._format.records import FINISHED, CallRecord, JobRecord, MessageRecord, OutboxRow, StoredEffectEvent
from journal._store import Decision, Reader, Row, Write
from journal.errors import EffectConflictError


def waking_jobs(write: Write, entry: StoredEffectEvent, *, resend: bool = False) -> Decision:
    """Return a decision that applies `write` and wakes the jobs that are blocked by the effect of `entry`.

    `entry` is the operator's record in `write`. With `resend`, a worker runs the effect again if no woken job will.
    """

    def decide(reader: Reader, _: object) -> Write:
        blocked = reading.read_waiters(reader, Topic.RESOLUTION + entry.key)
        writes = [write, *(change(row, "wake", entry.at, **fresh_budgets(row.record)) for row in blocked)]
        if resend:
            writes += _request_resend(reader, entry, blocked)
        return combine(writes)

    return Decision(decide)


def _request_resend(reader: Reader, entry: StoredEffectEvent, blocked: list[Row[JobRecord]]) -> list[Write]:
    calls = newest_first(reading.read_callers(reader, "effect", entry.key))
    if is_repeated_by_job(blocked, [row.record for row in calls]):
        return []
    for call in calls:
        if is_resendable(call.record):
            return [supersede(call, entry.at, resend=entry.previous, due_at=0, failed_lookups=0, traceback=None)]
    problem = "its arguments are not all stored; resolve it without resend, and call it from the application"
    raise EffectConflictError(decode_key(entry.key), problem)


def newest_first(calls: Iterable[Row[CallRecord]]) -> list[Row[CallRecord]]:
    """Sort an effect's calls, newest first, because calls from before a `clear_effect` may have outdated arguments."""
    return sorted(calls, key=lambda row: -row.position)


def is_resendable(call: CallRecord) -> bool:
    """Return whether all arguments of a call are stored."""
    return bool(call.arguments) and not call.has_excluded


def is_repeated_by_job(blocked: Iterable[Row[JobRecord]], calls: Iterable[CallRecord]) -> bool:
    """Return whether a job will run an effect again once an operator resolves the effect as `NotPerformed`.

    `blocked` has the jobs that the effect blocks, and `calls` the effect's calls. A job that already continued past the
    old outcome (`CallRecord.seen_outcome`) replays that outcome instead, unless it is parked because the call's key
    has changed.
    """
    reasons = {key_of(row.record): row.record.reason for row in blocked}
    return any(call.job in reasons and (not call.seen_outcome or reasons[call.job] == "conflict") for call in calls)


def is_resend_due(call: CallRecord, state: Row[StoredEffectEvent] | None) -> bool:
    """Return whether an operator asked to resend `call` and that request is still the effect's last record, `state`."""
    return state is not None and call.due_at is not None and 0 < call.resend == state.record.previous


def delivery(reader: Reader, row: Row[JobRecord], message: MessageRecord, at: int) -> Write:
    """Return the write that delivers a value. Its `answer` is the value that the job has under that name and ID.

    `message.at` is the time that waits compare with their deadlines.
    """
    job = row.record
    key = keys.key_of(job)
    (earlier,) = reader.get([keys.message_key(key, message.name, message.id)])
    if earlier is not None and earlier.record.error is None:
        return Write(answer=earlier.record.value)
    is_id_used = earlier is not None and message.id is not None
    if job.status in FINISHED or is_id_used:
        return Write()
    fields = {"job": key, "value": message.value, "actor": message.actor, "note": message.note, "error": None}
    unstored = Row(b"", 0, MessageRecord(job=key, name=message.name, at=message.at, value=None, id=message.id))
    writes = [supersede(earlier or unstored, message.at, **fields), watch([job_topic(job)])]
    if message_topic(message.name) in keys.topics_of(job):
        writes.append(notify(row, at))
    elif _may_wait_with_new_code(reader, job, message.name):
        writes.append(change(row, "wake", at))
    return replace(combine(writes), answer=message.value)


def _may_wait_with_new_code(reader: Reader, job: JobRecord, name: str) -> bool:
    """Return whether a job waits for other values or jobs. Only a replay shows if a deployment has changed that."""
    if job.status != "waiting" or job.reason not in ("message", "job") or job.place == "ready":
        return False
    return not job.gather or message_topic(name) not in read_sources(reader, job)


def deliver_entry(reader: Reader, entry: OutboxRow, at: int) -> Write:
    """Return the write that delivers the value of an outbox entry. Raise `JobNotFoundError` if it has no job."""
    row = reading.find_job(reader, reading.JobName(entry.handler, entry.op_id, stream=entry.stream))
    message = MessageRecord(job=b"", name=entry.message or "", at=entry.at, value=entry.payload, id=entry.message_id)
    return delivery(reader, row, message, at)
