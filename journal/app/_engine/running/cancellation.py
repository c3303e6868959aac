"""Chooses the call that raises `Cancelled` in a handler with `cleanup=`, and makes replays choose it again."""

from __future__ import annotations

import math

from journal import errors
from journal._codec.keys import encode_key
from journal._core.requests import Steps
from journal._format import answers
from journal._format.records import CallRecord
from journal._store import digest
from journal.app._engine.running.branches import OpenCall, call_id
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.path import check_not_displaced, check_path, describe_call, reach_required


def check_cancelled(execution: Execution, open_call: OpenCall, call: CallRecord, *, handler: str = "") -> Steps[None]:
    """Raise `Cancelled` from a call that raised it before, or from a new call of a job that has to clean up.

    A call that is listed in `cleanup`, has its outcome or may have happened does not raise it. A recorded wait does so
    in `offer_cancellation`. If the caller may have had the exception already, an unlisted call parks the job instead.
    `handler` is the name of the handler whose job the call submits or changes.
    """
    if execution.job.cancellation is None:
        return
    history, has_raised = execution.history, execution.has_raised_cancelled
    number = execution.uses.add(("cleanup", call_id(call)))
    key = encode_key((call.kind, digest(call.key).hex(), number))
    cleanup = execution.new_call(open_call, "cleanup", key, call.name)
    if history.record_of(cleanup):
        open_call.protect()
        yield from _raise_cancelled(execution, open_call, cleanup)
    if has_raised and call.kind == "wait":
        return
    known = history.record_of(call)
    if history.cleanup and known is None and not has_raised:  # The recorded cancellation has to come first.
        yield from check_path(execution, open_call, f"start {describe_call(call)}", call)
    if call_id(call) in execution.replay.outcomes or (known and history.may_have_happened(known)):
        return
    kind, name = ("handler", handler) if handler else (call.kind, call.name)
    if (kind, name) in (execution.handler.cleanup or ()):
        return
    if open_call.follows_cancelled and not open_call.is_cancelled:
        error = RuntimeError(
            f"the job uses {kind} {name!r} after Cancelled; if that is a cleanup, list it in cleanup= of handler "
            f"{execution.handler.name!r}, and otherwise re-raise Cancelled before the call, also if "
            "gather(return_exceptions=True) or asyncio.wait() has hidden it; "
            "a cancellation stops no call of a listed function, so an undo needs a function of its own"
        )
        raise execution.park("code-changed", error)
    if known is None and call.kind == "effect":
        check_not_displaced(execution, call)  # Otherwise the cleanup would undo the inserted call, which never ran.
    open_call.cleanup = cleanup
    if known is None or call.kind != "wait":
        yield from offer_cancellation(execution, open_call)


def offer_cancellation(execution: Execution, open_call: OpenCall) -> Steps[None]:
    """Raise `Cancelled` if the job has to clean up, and this call may raise it."""
    if open_call.cleanup is not None:
        yield from _raise_cancelled(execution, open_call, open_call.cleanup)


def _raise_cancelled(execution: Execution, open_call: OpenCall, cleanup: CallRecord) -> Steps[None]:
    """Let the handler see all that happened before its cleanup. Then raise `Cancelled`.

    If another call raises it first, this one waits until nothing else is left to do. So a `TaskGroup` cancels it
    instead, and does not interrupt one branch's cleanup because that of another has ended.
    """
    replay, history, name = execution.replay, execution.history, call_id(cleanup)
    is_new = history.record_of(cleanup) is None

    def goes_first(other: OpenCall) -> bool:
        # An open effect may yet turn out to be uncertain. The handler's own task is the best place to raise.
        is_recorded = other.call is not None and other.cleanup is None
        return not execution.has_raised_cancelled and (is_recorded or other.is_main)

    if is_new and history.cleanup:
        yield from replay.wait_until_last(open_call)
    yield from replay.catch_up(open_call, name)
    yield from reach_required(execution, open_call, "clean up", until=name)
    if is_new:
        yield from replay.wait_for_calls(open_call, goes_first)
    yield from replay.take_turn(open_call, replay.outcomes.get(name, (math.inf, math.inf, 0)))
    execution.check()
    if not open_call.is_cancelled:
        is_first_to_raise = execution.uses.add(("raises_cancelled",)) == 0
        if is_new and not is_first_to_raise:
            yield from replay.wait_until_last(open_call)
    if open_call.is_cancelled and is_new:
        replay.give_way(open_call)
        return
    open_call.protect()  # From here on, cancelling the task must not hide the exception.
    open_call.call = None
    if is_new:
        yield from execution.recorder.record(cleanup, answer=answers.EMPTY)
    replay.reach(name)
    execution.has_raised_cancelled = True
    raise errors.Cancelled(execution.job.cancellation and execution.job.cancellation.reason)
