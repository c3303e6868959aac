"""Delivering values to a job. `waits` takes them."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from journal._codec.keys import check_name
from journal._codec.payloads import TypeMismatchError, ValueRejectedError, decode_json
from journal._core.jobs.model import reading
from journal._core.jobs.model.states import change, combine, notify, supersede
from journal._core.jobs.model.topics import job_topic, message_topic, read_sources, watch
from journal._core.requests import Context, Read, Steps
from journal._format import job_index as keys
from journal._format.records import FINISHED, JobRecord, MessageRecord, OutboxRow
from journal._store import Reader, Row, Write
from journal._support.sizes import KEY_BYTES_MAX, OP_ID_BYTES_MAX, VALUE_BYTES_MAX


def new_message(ctx: Context, name: Any, value: Any, message_id: Any, **fields: Any) -> MessageRecord:
    """Check the arguments of `Job.deliver`, and return their record. It has no job yet."""
    name = check_name(name, "name", KEY_BYTES_MAX)
    if message_id is not None:
        message_id = check_name(message_id, "id", OP_ID_BYTES_MAX)
    try:
        data, _ = ctx.codec.of(type(value), "value").dump(value, VALUE_BYTES_MAX)
    except ValueRejectedError as error:
        raise TypeError(f"the value of message {name!r} must be plain JSON or a model: {error}") from error
    return MessageRecord(job=b"", name=name, at=ctx.now(), value=data, id=message_id, **fields)


def is_accepted(ctx: Context, write: Write, message: MessageRecord) -> bool:
    """Return whether the job has the value of `message` after a write from `delivery`."""
    stored = write.answer
    if not stored or not message.value:
        return False
    if write.records:
        return True
    return ctx.codec.fingerprint(decode_json(stored)) == ctx.codec.fingerprint(decode_json(message.value))


def has_value(ctx: Context, name: reading.JobName, message: MessageRecord, value_type: type) -> Steps[bool | None]:
    """Return whether a job has the value of `message`, if its stored value is read as `value_type` with its defaults.

    Return `None` if there is no value to compare: it has not arrived, or has expired or been erased with its job.
    """

    def read(reader: Reader) -> Row[MessageRecord] | None:
        (job,) = reading.find_jobs(reader, [name])
        if job is None:
            return None
        return reader.get([keys.message_key(keys.key_of(job.record), message.name, message.id)])[0]

    row = yield Read(read)
    if row is None or not row.record.value:
        return None
    load = ctx.codec.of(value_type, "value").load
    try:
        return ctx.codec.fingerprint(load(row.record.value)) == ctx.codec.fingerprint(load(message.value or b""))
    except TypeMismatchError:
        return False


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


def outbox_entry(name: reading.JobName, message: MessageRecord) -> OutboxRow:
    """Return the entry with which `Job.deliver` enqueues a value."""
    return OutboxRow(
        stream=name.stream or "",
        op_id=name.op_id,
        actor="",
        at=message.at,
        payload=message.value or b"",
        handler=name.handler,
        message=message.name,
        message_id=message.id,
    )


def deliver_entry(reader: Reader, entry: OutboxRow, at: int) -> Write:
    """Return the write that delivers the value of an outbox entry. Raise `JobNotFoundError` if it has no job."""
    row = reading.find_job(reader, reading.JobName(entry.handler, entry.op_id, stream=entry.stream))
    message = MessageRecord(job=b"", name=entry.message or "", at=entry.at, value=entry.payload, id=entry.message_id)
    return delivery(reader, row, message, at)
