"""`App.publish`, in a handler and inside its calls."""

from __future__ import annotations

from typing import Any

from journal._codec.keys import check_name, encode_key
from journal._codec.payloads import ValueRejectedError
from journal._core.requests import Steps
from journal._core.rows import combine
from journal._format import answers
from journal._format.records import CallRecord, PublicationRecord
from journal._store import Decision, digest
from journal._support.sizes import KEY_BYTES_MAX, VALUE_BYTES_MAX
from journal.app._engine.model import publications
from journal.app._engine.running.branches import OpenCall, call_id
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.recording import Update


def publish(name: Any, value: Any, execution: Execution, open_call: OpenCall) -> Steps[None]:
    """Store a handler's value, unless an earlier execution has stored one for this use of the name that still holds.

    The call is recorded, because the tasks of a replay could otherwise continue in another order.
    """
    record = _new_record(execution, name, value)
    number = execution.uses.add(("publish", record.name))
    key = encode_key((record.name, number))
    call = execution.new_call(open_call, "publish", key, record.name)
    yield from execution.reach(open_call, call)
    open_call.protect()
    yield from execution.order.take_turn(open_call, call)
    known = execution.history.record_of(call)
    if execution.is_dry or (known and known.has_answer and not _is_outdated(execution, known, number, record.value)):
        return
    execution.replay.give_way(open_call)
    if execution.replay.outcomes.pop(call_id(call), None):  # From here on it is a new call, and not a replayed one.
        yield from execution.recorder.save_notes_before(open_call)
    append = Decision(lambda reader, _: publications.append(record, reader))
    job = execution.job
    fields: dict[str, Any] = {"answer": answers.STORED, "value_hash": digest(record.value)}
    fields |= {"generation": job.generation, "runs": job.failures}  # `CallRecord.published_in_attempt`
    yield from execution.recorder.record_all([Update(call, fields)], extra=append)


def _is_outdated(execution: Execution, known: CallRecord, number: int, value: bytes) -> bool:
    """Return whether a retry has to store a value again: it differs, or the one before it was stored again.

    A value holds if the job went on to another kind of call.
    """
    history, job = execution.history, execution.job
    stored_in = known.published_in_attempt
    if stored_in == (job.generation, job.failures):
        return False
    previous = history.calls.get(("publish", encode_key((known.name, number - 1))))
    if previous and previous.record.published_in_attempt > stored_in:
        return True
    position = history.calls[call_id(known)].position
    return known.value_hash != digest(value) and all(
        call.kind == "publish" or history.started_before(position, call)
        for call in execution.replay.unreached.copy().values()
    )


def publish_in_call(name: Any, value: Any, execution: Execution) -> Steps[None]:
    """Store a value of an effect, step or lookup. It is dropped if the execution has lost its claim."""
    record = _new_record(execution, name, value)
    claim_guard = execution.recorder.build([])
    yield Decision(lambda reader, _: combine([claim_guard, publications.append(record, reader)]))


def _new_record(execution: Execution, name: Any, value: Any) -> PublicationRecord:
    name = check_name(name, "name", KEY_BYTES_MAX)
    try:
        data, _ = execution.ctx.codec.of(type(value), "value").dump(value, VALUE_BYTES_MAX)
    except ValueRejectedError as error:
        raise TypeError(f"the value published as {name!r} must be plain JSON or a model: {error}") from error
    return PublicationRecord(execution.key, name, execution.ctx.now(), data)
