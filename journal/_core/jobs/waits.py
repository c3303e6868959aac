"""Durable sleeps and events. A delivery and an expiry write the same row, so only the first of them succeeds."""

from __future__ import annotations

from collections.abc import Callable
from operator import methodcaller
from typing import Any

from journal._codec.keys import check_name, encode_key
from journal._codec.payloads import TypeMismatchError, ValueRejectedError, decode_json
from journal._core.jobs import changes
from journal._core.jobs.execution import Execution
from journal._core.jobs.reading import key_of
from journal._core.requests import Context, Read, Steps
from journal._core.validation import nanoseconds
from journal._limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from journal._records import FINISHED, CallRecord, EventRecord
from journal._store import Decision, Reader, Write, event_key
from journal.errors import WaitTimeoutError
from recovery.retry import to_seconds


def sleep(execution: Execution, name: Any, duration: Any) -> Steps[None]:
    """Suspend the job until a recorded deadline has passed. See `App.sleep`."""
    deadline = yield from _deadline(execution, name, lambda: to_seconds(duration, "duration"))
    if execution.ctx.now() < (deadline or 0):
        raise execution.suspend("wait", "sleep", due_at=deadline, wait=name)


def wait_for(execution: Execution, name: Any, timeout: Any, returns: Any, default: Any) -> Steps[Any]:
    """Return a delivered value, or suspend the job until a delivery or the timeout. See `App.wait_for`."""
    ctx = execution.ctx
    codec = ctx.codec.of(returns, "returns")
    deadline = yield from _deadline(
        execution, name, lambda: None if timeout is None else to_seconds(timeout, "timeout")
    )
    key = event_key(execution.key, name)
    while (row := (yield Read(methodcaller("get", [key])))[0]) is None:
        if deadline is None or ctx.now() < deadline:
            raise execution.suspend("wait", "event", due_at=deadline, wait=name)
        yield from execution.commit(Write({key: 0}, [EventRecord(execution.key, name, ctx.now(), None)]))
    if row.record.value is None:
        if default is ...:
            raise WaitTimeoutError(name)
        return default
    try:
        return codec.load(row.record.value)
    except TypeMismatchError as error:
        raise TypeError(f"the value of event {name!r} cannot be read as {returns!r}: {error}") from error


def _deadline(execution: Execution, name: Any, duration: Callable[[], float | None]) -> Steps[int | None]:
    """Return the deadline of a wait, recording it if the wait is new."""
    name = check_name(name, "name", KEY_BYTES_MAX)
    execution.use(call := CallRecord(execution.key, "wait", encode_key(name), name))
    if ("wait", call.key) not in execution.calls:
        seconds = duration()  # Not checked on replay, when `deadline - now` has become negative.
        due_at = None if seconds is None else execution.ctx.now() + nanoseconds(seconds)
        yield from execution.record(call, Write(), due_at=due_at)
    recorded: CallRecord = execution.calls["wait", call.key].record
    return recorded.due_at


def deliver(
    ctx: Context, find: changes.Find, name: Any, value: Any, *, actor: str | None = None, note: str | None = None
) -> Steps[bool]:
    """Store the value for one of a job's waits. See `Job.deliver`."""
    name, at = check_name(name, "name", KEY_BYTES_MAX), ctx.now()
    try:
        data, _ = ctx.codec.of(type(value), "value").dump(value, VALUE_BYTES_MAX)
    except ValueRejectedError as error:
        raise TypeError(f"the value of event {name!r} must be plain JSON or a model: {error}") from error

    def decide(reader: Reader, _: object) -> Write:
        row = find(reader)
        job, key = row.record, event_key(key_of(row.record), name)
        if first := reader.get([key])[0]:
            return Write(answer=first.record.value)
        if job.status in FINISHED:
            return Write()
        write = Write({key: 0}, [EventRecord(key_of(job), name, at, data, actor, note)])
        if (job.reason, job.wait) == ("event", name):
            write = changes.combine(write, changes.change(row, "wake", at))
        write.answer = data
        return write

    stored = (yield Decision(decide)).write.answer
    return bool(stored) and ctx.codec.fingerprint(decode_json(stored)) == ctx.codec.fingerprint(decode_json(data))
