"""Builds and checks the messages for a job. `stored_jobs.waking` delivers them, and `running.waits` takes them."""

from __future__ import annotations

from typing import Any

from journal._codec.keys import check_name
from journal._codec.payloads import TypeMismatchError, ValueRejectedError, decode_json
from journal._core.requests import Context, Read, Steps
from journal._core.stored_jobs import reading
from journal._format import job_index as keys
from journal._format.records import MessageRecord, OutboxRow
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

    row = yield from Read(read)
    if row is None or not row.record.value:
        return None
    load = ctx.codec.of(value_type, "value").load
    try:
        return ctx.codec.fingerprint(load(row.record.value)) == ctx.codec.fingerprint(load(message.value or b""))
    except TypeMismatchError:
        return False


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
