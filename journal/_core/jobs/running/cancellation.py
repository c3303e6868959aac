"""Chooses the call that raises `Cancelled` in a handler with `on_cancel="raise"`, and makes replays choose it again."""

from __future__ import annotations

import math

from journal import errors
from journal._codec.keys import encode_key
from journal._core.jobs.running.branches import OpenCall, call_id
from journal._core.jobs.running.execution import Execution
from journal._core.jobs.running.path import check_path, describe_call, reach_required
from journal._core.requests import Steps
from journal._format.records import CallRecord
from journal._store import digest


def check_cancelled(execution: Execution, open_call: OpenCall, call: CallRecord) -> Steps[None]:
    """Raise `Cancelled` from a call that raised it before, or from the first new call of a job that has to clean up.

    A call that has its outcome or may have happened never raises it. A recorded wait does so in `offer_cancellation`.
    While the handler is cleaning up, only a wait raises it, because any other call may be undoing an effect.
    """
    if execution.job.cancellation is None:
        return
    history, may_be_cleanup = execution.history, execution.has_raised_cancelled
    number = execution.count_use(("cleanup", call_id(call)))
    key = encode_key((call.kind, digest(call.key).hex(), number))
    cleanup = execution.new_call(open_call, "cleanup", key, call.name)
    if history.record_of(cleanup):
        open_call.is_protected = True
        yield from _raise_cancelled(execution, open_call, cleanup)
    if may_be_cleanup:
        return
    known = history.record_of(call)
    if history.cleanup and known is None:  # It was not made before the cancellation, which has to come first.
        yield from check_path(execution, open_call, f"start {describe_call(call)}", call)
    if call_id(call) in execution.replay.outcomes or (known and history.may_have_happened(known)):
        return
    if open_call.is_cleaning_up and call.kind != "wait":
        return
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
    if not open_call.is_cancelled and execution.count_use(errors.Cancelled) and is_new:
        yield from replay.wait_until_last(open_call)
    if open_call.is_cancelled and is_new:
        replay.give_way(open_call)
        return
    open_call.is_protected = True  # From here on, cancelling the task must not hide the exception.
    open_call.call = None
    if is_new:
        yield from execution.recorder.record(cleanup, answer=())
    replay.reach(name)
    execution.has_raised_cancelled = True
    raise errors.Cancelled(execution.job.cancellation and execution.job.cancellation.reason)
