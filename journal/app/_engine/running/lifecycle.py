"""What an execution does before its handler is called, and after the handler has returned or raised."""

from __future__ import annotations

import math
from functools import partial
from typing import Any

from journal._codec.keys import decode_key
from journal._codec.payloads import TypeMismatchError
from journal._core.requests import Log, PollDelay, Read, Steps
from journal._core.stored_jobs import reading
from journal.app._engine.changes.endings import Ending
from journal.app._engine.model import families
from journal.app._engine.running import handing_over
from journal.app._engine.running.execution import Execution


def load_history(execution: Execution, payload: bytes) -> Steps[None]:
    """Read what earlier executions have recorded. `payload` is as in `begin`."""
    yield from Read(partial(execution.history.read, with_payload=not payload), is_long=execution.ctx.store.is_remote)
    execution.history.prepare(execution.replay)
    execution.matcher.prepare(execution.replay)


def begin(execution: Execution, payload: bytes) -> Steps[Any]:
    """Return the job's decoded input, or end the execution. `payload` is its JSON, or empty if it is unread."""
    history = execution.history
    history.payload = payload or history.payload
    if not history.payload:
        (history.payload,) = yield from Read(partial(reading.read_payloads, jobs=[execution.claim]))
    try:
        operation = execution.handler.schema.decode(history.payload)
    except TypeMismatchError as error:
        raise execution.park("invalid-operation", error) from None
    if families.may_be_inherited(execution.job):
        execution.family = yield from Read(partial(families.read_family, job=execution.job))
    if _is_started_by_time(execution) and (yield from execution.unconfirmed_restore()):
        raise execution.wait("restored", is_unstarted=True)
    yield from _offer_ignored_fields(execution, operation)
    execution.replay.restart_clock()
    return operation


def _is_started_by_time(execution: Execution) -> bool:
    """Return whether the job is about to begin because its delay has ended or its tick is due."""
    job, handler = execution.job, execution.handler
    if execution.history.calls or job.cancellation:
        return False
    return bool(job.not_before or handler.debounce or handler.schedule)


def _offer_ignored_fields(execution: Execution, operation: Any) -> Steps[None]:
    """Hand the job over if its input has fields that this code ignores, and another worker declares them."""
    ignored = execution.handler.schema.ignored_keys(execution.history.payload, operation)
    if not ignored or execution.is_dry:
        return
    ending = yield from handing_over.for_fields(execution.job, execution.history, ignored, execution.app.declared)
    if ending is not None:
        raise execution.suspend(ending)


def finish(execution: Execution, result: bytes | None) -> Steps[Ending]:
    """Drop the remaining waits, wait for the running calls, and return how the execution has ended."""
    execution.close()
    pause = PollDelay(math.inf)
    while execution.running:
        yield pause
    ending = execution.ending(result)
    yield from _log_omissions(execution, ending)
    if execution.is_dry:
        return ending
    handover = yield from handing_over.instead_of(execution.job, execution.history, ending, is_live=execution.is_live)
    return handover or ending


def _log_omissions(execution: Execution, ending: Ending) -> Steps[None]:
    """Log the effects that a completed job has not replayed, or the cleanup that a cancelled one has skipped."""
    job, history = execution.job, execution.history
    if ending.event == "complete":
        for call in execution.replay.unreached.values():
            if history.may_have_happened(call):
                fields = {"key": decode_key(call.key), "handler": job.handler, "op_id": job.op_id}
                yield Log("warning", "effect_not_replayed", fields)
    expects_cleanup = ending.event == "cancel" and execution.handler.cleanup and not execution.is_dry
    if expects_cleanup and history.has_skipped_cleanup():
        reason = "a task got Cancelled, and no cleanup followed; around a TaskGroup, catch it with except*"
        yield Log("error", "cleanup_skipped", {"handler": job.handler, "op_id": job.op_id, "reason": reason})
