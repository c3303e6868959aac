"""Ends an execution that has left the path which earlier executions of its job have recorded.

`branches` states the rule, and finds the recorded calls that an execution has failed to reach.
"""

from __future__ import annotations

import math

from journal._codec.keys import decode_key
from journal._core.jobs.model.declarations import POLL_SECONDS
from journal._core.jobs.model.states import supersede
from journal._core.jobs.running.branches import QUIET_SECONDS, Missing, OpenCall, first_position
from journal._core.jobs.running.execution import Execution
from journal._core.jobs.running.retries import back_off
from journal._core.requests import Block, LetTasksRun, Pause, Steps, Suspended
from journal._format.records import CallRecord, Divergence


def check_path(execution: Execution, open_call: OpenCall, action: str, call: CallRecord) -> Steps[None]:
    """Park the job unless it has reached every effect that may have happened. `action` describes its new `call`.

    The effects that did not happen and were not reached are marked as skipped, so that they count as new again.
    """
    if missing := (yield from execution.replay.find_missing(open_call, _patience(execution))):
        raise diverge(execution, action, missing, call)
    for name, row in execution.replay.skippable.copy().items():
        # Code that has no call of `patched` here is running the job, as after a rollback.
        is_bypassed_patch = open_call.is_main and row.record.is_main
        if row.record.kind == "effect" or is_bypassed_patch:
            write = supersede(row, execution.ctx.now(), first=first_position(row), traceback=None, is_skipped=True)
            # This conflicts if a branch has reached the call after all.
            yield from execution.recorder.record_all([], write)
            execution.replay.skippable.pop(name, None)


def diverge(execution: Execution, action: str, missing: Missing, call: CallRecord | None = None) -> Suspended:
    """End the execution because it has left the job's path."""
    if missing.call.kind == "wait":
        problem = (
            f"has not reached wait {missing.call.name!r}, which another version of the code has started; "
            "deploy that version again"
        )
    else:
        problem = (
            f"has not reached {_describe_call(missing.call)}, which may have happened; "
            "make the decision in a step, guard a change of the code with app.patched()"
        )
    error = RuntimeError(f"the replay would {action}, but {problem}, or retry the job with accept_changes=True")
    if missing.is_certain or execution.job.has_stalled or execution.is_dry:
        new = () if call is None else (call.kind, call.key, call.name, call.arguments)
        return execution.park("diverged", error, divergence=Divergence(missing.call.kind, missing.call.key, *new))
    return back_off(execution, execution.handler.retry, 1, error, has_stalled=True)


def reject_changed_value(execution: Execution, call: CallRecord) -> Suspended:
    """Park the job because a submission or delivery has the ID of a recorded one, but not its value."""
    error = RuntimeError(
        f"the replay has reached {_describe_call(call)}, but with another value; derive each ID from its item, "
        "and get lists, times and random values in a step; to keep the first value, retry with accept_changes=True"
    )
    return execution.park("diverged", error)


def conclude(execution: Execution, open_call: OpenCall, *, saves_notes: bool) -> Steps[None]:
    """After the handler has returned, let its branches finish their calls. Raise `Suspended` unless it may complete.

    With `saves_notes`, a replay will see the failures and cancellations that the handler has seen.
    """
    execution.has_returned = True
    while (yield from _wait_for_branches(execution, open_call)) or execution.replay.required:
        if missing := (yield from execution.replay.find_missing(open_call, _patience(execution))):
            raise diverge(execution, "complete the job", missing)
    if saves_notes:
        yield from execution.recorder.save_notes(open_call, list(execution.recorder.notes.values()))


def _patience(execution: Execution) -> float:
    return QUIET_SECONDS if execution.is_dry else max(execution.app.wait_timeout, QUIET_SECONDS)


def _wait_for_branches(execution: Execution, open_call: OpenCall) -> Steps[bool]:
    """Wait while a branch is in an effect or step, and return whether one was."""
    if open_call.is_async:
        yield LetTasksRun()
    if not execution.has_unfinished_work():
        return False
    pause = Pause(math.inf)
    while execution.has_unfinished_work():
        execution.check()
        yield pause
    if not open_call.is_async:
        yield Block(open_call, POLL_SECONDS)  # A thread needs a moment to make its next call.
    return True


def _describe_call(call: CallRecord) -> str:
    """Return the name of an effect, a submission or a delivery for an error message."""
    key = decode_key(call.key)
    if call.kind == "submit":
        return f"the submission of {key[1]!r} to {call.name!r}"
    if call.kind == "deliver":
        return f"the delivery to {call.name!r} with the ID {key[3] or None!r}"
    return f"effect {key!r}"
