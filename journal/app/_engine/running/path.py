"""The checks of a replay. Each ends an execution that has left the path which earlier executions have recorded.

- The code still declares every effect and step that the job has called.
- A new call of an effect or step follows the recorded calls of its function, so it is not one of them with other
  arguments. `matching` decides which calls are equal.
- `match=` allows other arguments only for a call in the same place, not for one that an insertion or removal has moved.
- No effect or step has changed its arguments, which a replay would not do.
- A new effect or command, or the job's end, follows every effect that may have happened.
- A new wait neither bypasses one that newer code has started, nor has another name in each execution.

`branches` finds the recorded calls that an execution has failed to reach, and waits for those that it still may.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from journal import errors
from journal._codec.keys import decode_key
from journal._core.requests import Block, LetTasksRun, PollDelay, Steps, Suspended
from journal._core.stored_jobs.states import supersede
from journal._format.records import AS_NEW, CallRecord, Divergence
from journal._support.redaction import are_different_secrets, error_text
from journal.app._engine.changes.resuming import repeats_call
from journal.app._engine.model.declarations import POLL_SECONDS, CallSpec
from journal.app._engine.running.branches import QUIET_SECONDS, CallId, Missing, OpenCall, call_id, first_position
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.matching import Identity
from journal.app._engine.running.retries import back_off, fail

_RENAMES_MAX: Final = 4
"""How many executions in a row may start a new wait in place of the last one. A deployment can cause one of them."""


def check_declarations(execution: Execution) -> None:
    """Park the job if the app lacks an effect or step that was recorded."""
    required_declarations = execution.history.requirements()
    if missing := [name for name in required_declarations if name not in execution.app.declared]:
        error = LookupError(
            f"the job recorded {', '.join(missing)}, which this worker does not declare; "
            "restore the original name (with name=) and once_per= or key=, or cancel the job"
        )
        raise execution.park("code-changed", error, required_declarations=required_declarations)


def check_call(
    execution: Execution, open_call: OpenCall, spec: CallSpec, call: CallRecord, identity: Identity | None
) -> Steps[None]:
    """Park the job unless it may make a call of an effect or step. `identity` is `None` with `once_per`."""
    known = execution.history.record_of(call)
    if known and known.generation == execution.job.generation:  # `Job.retry` gets the job past these mistakes.
        if known.changed_arguments:
            raise reject_changed_argument(execution, spec, known.changed_arguments)
        if known.nested_error:
            raise execution.reject_nested_call(known.nested_error)
    if identity is not None:
        _check_excluded(execution, identity)

    if call.kind == "step":
        is_replayed = known is not None and (known.cancelled_after or execution.history.has_result(known))
        if not is_replayed:
            yield from _check_arguments(execution, open_call, call, identity)
        is_new_command = call.is_command and not (known and execution.history.has_result(known))
        if is_new_command:
            yield from check_path(execution, open_call, f"start {describe_call(call)}", call)
    elif known is None or known.is_skipped:
        yield from _check_new_effect(execution, open_call, spec, call, identity, is_recorded=known is not None)
    elif spec.has_match and _takes_other_arguments(execution, call, known):
        execution.matcher.displaced[call.name, known.arguments].append(known)
        execution.matcher.displacing[call.name, call.arguments] += 1
        _check_no_wait_between(execution, call, known)


def _check_new_effect(
    execution: Execution,
    open_call: OpenCall,
    spec: CallSpec,
    call: CallRecord,
    identity: Identity | None,
    *,
    is_recorded: bool,
) -> Steps[None]:
    """Park the job unless it may start an effect that it has never called, or has skipped."""
    has_key_from_arguments = spec.is_keyed and not spec.key_uses_excluded
    if has_key_from_arguments and not is_recorded:
        _check_key_is_stable(execution, call)
    if identity is not None:
        yield from _check_arguments(execution, open_call, call, identity)
    if execution.replay.required or execution.replay.skippable:  # Describing every call would be slow.
        yield from check_path(execution, open_call, f"start {describe_call(call)}", call)


def _takes_other_arguments(execution: Execution, call: CallRecord, known: CallRecord) -> bool:
    """Return whether a call with a fixed place gets the record of an effect that may have run with other arguments."""
    if known.arguments == call.arguments:
        return False
    # Equal calls are numbered as they arrive, so a branch can shift the handler's own calls even in unchanged code.
    has_fixed_place = call.is_main and call.name not in execution.history.branch_effects
    is_first_use = execution.uses[call_id(call)] <= 1
    return has_fixed_place and is_first_use and execution.history.may_have_happened(known)


def _check_no_wait_between(execution: Execution, call: CallRecord, known: CallRecord) -> None:
    """Park the job if it would skip an effect, because `match=` has mistaken it for a removed call before a wait."""
    calls, wait = execution.history.calls, execution.replay.passed_wait
    if wait is None:
        return
    recorded_at = first_position(calls[call_id(known)])
    if execution.job.path_accepted_at < recorded_at < first_position(calls[wait]):
        error = RuntimeError(
            f"the replay would skip a call of effect {call.name!r}, because one with equal match= arguments was "
            "recorded before the last wait; guard the removal of that call with app.patched(), or restore the code; "
            "or retry with accept_changes=True to skip this one"
        )
        raise _stop(execution, error, Missing(known, is_certain=True), call)


def check_not_displaced(execution: Execution, call: CallRecord) -> None:
    """Park the job if it would repeat a recorded effect, because `match=` has mistaken an inserted call for it."""
    if not call.is_main or execution.history.last_main_call not in execution.replay.unreached:
        return  # Past the recorded calls, a varying argument may simply have an earlier value again.
    matcher = execution.matcher
    displaced = matcher.displaced.get((call.name, call.arguments), [])
    swapped = matcher.displacing[call.name, call.arguments]
    if len(displaced) > swapped and AS_NEW not in matcher.accepted(displaced[-1]):
        error = RuntimeError(
            f"the replay would repeat a recorded call of effect {call.name!r}, because an earlier call with equal "
            "match= arguments has taken its place; guard the inserted call with app.patched(), or restore the code; "
            "a retry with accept_changes skips the inserted call and repeats this one"
        )
        raise _stop(execution, error, Missing(displaced[-1], is_certain=True), call, changed=())


def _check_excluded(execution: Execution, identity: Identity) -> None:
    """Park the job if only an excluded value tells two calls apart. A replay could give one the result of the other."""
    first = execution.matcher.excluded[identity.name, identity.digest]
    if names := [name for name, value in identity.excluded.items() if are_different_secrets(first[name], value)]:
        error = RuntimeError(
            f"two calls of {identity.name!r} differ only in the excluded {_describe_arguments(names)}; "
            "declare it with match=[...], listing the arguments that tell its calls apart, even excluded ones"
        )
        raise execution.park("code-changed", error)


def _check_key_is_stable(execution: Execution, call: CallRecord) -> None:
    """Park the job if it may already have performed an effect with `once_per` under another key."""
    for earlier in execution.replay.unreached.copy().values():
        is_alike = (earlier.kind, earlier.name, earlier.arguments) == (call.kind, call.name, call.arguments)
        if is_alike and execution.history.may_have_happened(earlier):
            reason = (
                f"the same call now has the key {decode_key(call.key)!r}, which would repeat it; "
                "make once_per= or key= return the original key, using only its arguments"
            )
            raise fail(execution, errors.EffectConflictError(decode_key(earlier.key), reason))


def _check_arguments(
    execution: Execution, open_call: OpenCall, call: CallRecord, identity: Identity | None
) -> Steps[None]:
    """Park the job if a new call may be a recorded one with other arguments."""
    expected = execution.replay.expected[call.name]
    missing = yield from execution.replay.find_missing(open_call, expected, _patience(execution))
    if identity is None:
        if missing:
            raise diverge(execution, f"start {describe_call(call)}", missing, call)
    elif missing:
        raise _reject_arguments(execution, missing, call, identity)
    else:
        _check_not_lent(execution, call, identity)
        check_not_displaced(execution, call)


def _reject_arguments(execution: Execution, missing: Missing, call: CallRecord, identity: Identity) -> Suspended:
    """Compare a call with the most similar one that was not reached. Errors are logged, so they have no values."""
    candidates = [missing.call, *execution.replay.expected[call.name].copy().values()]
    closest = min(candidates, key=lambda each: len(execution.matcher.changes(identity, each)))
    changed = execution.matcher.changes(identity, closest)
    if changed:
        unchanged = [name for name in (*identity.values, *identity.digests) if name not in changed]
        problem = (
            f"with another value for the {_describe_arguments(changed)} than a recorded call; "
            "values that can vary belong in a step, and a loop over a set needs sorted(); "
            "to resume this job, restore the value, or retry with 'as-new' to run it too, which is right if the calls "
            "come in another order, but repeats a reworded call; "
            "or retry with accept_changes=True if it is the same call, which skips it; "
            "either answer also covers the later calls of this function"
        )
        if unchanged and not call.is_command:  # An empty `match` would tell the calls apart only by their order.
            problem += (
                f"; or only if it is the same call reworded, declare it with match={unchanged!r}; "
                "match= would skip another call, which needs app.patched() or a choice that a step has recorded"
            )
    else:
        problem = (
            "before an equal call that was recorded; restore the code, "
            "or retry the job with accept_changes=True to run it too"
        )
    if not call.is_main:
        problem += (
            "; but if concurrent branches make equal calls, such as new_id(), they may have swapped them: "
            "then retry without accept_changes, and pass each of those calls its item"
        )
    error = RuntimeError(f"the replay calls {call.kind} {call.name!r} {problem}")
    return _stop(execution, error, Missing(closest, missing.is_certain), call, changed)


def _check_not_lent(execution: Execution, call: CallRecord, identity: Identity) -> None:
    """Park the job if it would repeat a recorded call, because an operator has mistaken a new call for that one."""
    lent = execution.matcher.lent.get((identity.name, identity.digest))
    if lent is None:
        return
    accepted = set(execution.matcher.accepted(lent))
    can_undo = bool(accepted - {AS_NEW}) and repeats_call(call.key, recorded_key=lent.key)
    if can_undo or AS_NEW not in accepted:
        error = RuntimeError(
            f"the replay calls {call.kind} {call.name!r} with the arguments of a recorded call, which accept_changes "
            "has assigned to an earlier call; restore the code, or retry with accept_changes='as-new' to undo the "
            "last accept_changes=True for this function and run every call that it has skipped, even a reworded one"
        )
        raise _stop(execution, error, Missing(lent, is_certain=True), call, changed=())


def check_path(execution: Execution, open_call: OpenCall, action: str, call: CallRecord) -> Steps[None]:
    """Park the job unless it has reached every effect that may have happened. `action` describes its new `call`.

    The effects that did not happen and were not reached are marked as skipped, so that they count as new again.
    """
    yield from reach_required(execution, open_call, action, call)
    for name, row in execution.replay.skippable.copy().items():
        # Code that has no call of `patched` here is running the job, as after a rollback.
        is_bypassed_patch = open_call.is_main and row.record.is_main
        may_skip = row.record.kind == "effect" or is_bypassed_patch
        if may_skip and execution.replay.skip(name, partial(execution.history.note_skipped, row)):
            write = supersede(row, execution.ctx.now(), first=first_position(row), traceback=None, is_skipped=True)
            # This conflicts if a branch has made the call meanwhile.
            yield from execution.recorder.record_all([], write)
            execution.replay.skippable.pop(name, None)


def begin_new_wait(execution: Execution, open_call: OpenCall, call: CallRecord) -> None:
    """Start a wait that has no record. Park the job if it takes the place of one that newer code has started."""
    if open_call.is_main and (bypassed := execution.replay.bypassed_wait()):
        raise diverge(execution, f"wait for {call.name!r}", Missing(bypassed, is_certain=True), call)
    execution.new_waits.add(call_id(call))
    execution.stop_if_dry()


def count_renames(execution: Execution, call: CallRecord) -> CallRecord:
    """Return the record of a new wait. Park the job if its name changes in every execution, so that it never ends."""
    last, generation = execution.history.last_wait, execution.job.generation
    if last is None or call_id(last) not in execution.replay.unreached:
        return call
    renames = last.renames + 1 if last.generation == generation else 1
    if renames > _RENAMES_MAX:
        error = RuntimeError(
            f"a wait has a new name in each execution ({last.name!r}, then {call.name!r}), so it starts again each "
            "time; use a name without random values or the current time"
        )
        raise execution.park("error", error)
    return replace(call, runs=renames, generation=generation)


def diverge(execution: Execution, action: str, missing: Missing, call: CallRecord | None = None) -> Suspended:
    """End the execution because it has left the job's path."""
    if missing.call.kind == "wait":
        problem = (
            f"has not reached wait {missing.call.name!r}, which another version of the code has started; "
            "deploy that version again"
        )
    else:
        problem = (
            f"has not reached {describe_call(missing.call)}, which may have happened; "
            "such a decision belongs in a step, and a loop over a set needs sorted(); "
            "to resume this job, restore the code or data that led there, "
            "guard a change of the code with app.patched()"
        )
    error = RuntimeError(
        f"the replay would {action}, but {problem}, or retry the job with accept_changes=True "
        "to go on without it, which repeats its work if a new call does the same"
    )
    return _stop(execution, error, missing, call)


def _stop(
    execution: Execution,
    error: Exception,
    missing: Missing,
    call: CallRecord | None,
    changed: tuple[str, ...] | None = None,
) -> Suspended:
    """Park the job as `diverged`. If a slow branch may be the cause, first try once more."""
    if missing.is_certain or execution.job.has_stalled or execution.is_dry:
        divergence = Divergence(missing.call.kind, missing.call.key)
        if call is not None:
            new = (call.kind, call.key, call.name, call.arguments, changed)
            divergence = Divergence(missing.call.kind, missing.call.key, *new)
        return execution.park("diverged", error, divergence=divergence)
    return back_off(execution, execution.handler.retry, 1, error, has_stalled=True)


def reject_changed_value(execution: Execution, call: CallRecord) -> Suspended:
    """Park the job because a submission or delivery has the ID of a recorded one, but not its value."""
    error = RuntimeError(
        f"the replay has reached {describe_call(call)}, but with another value; each ID should derive from its "
        "item, and lists, times and random values belong in a step; to resume this job, restore the value, "
        "or retry with accept_changes=True to keep the first one and drop this one"
    )
    return execution.park("diverged", error)


def reject_changed_argument(execution: Execution, spec: CallSpec, names: Sequence[str]) -> Suspended:
    """Park the job because a function has changed some of its arguments."""
    error = RuntimeError(
        f"the {_describe_arguments(names)} changed while {spec.kind} {spec.name!r} ran, which a replay would not "
        "repeat; copy it inside the function, or before the call if another branch changes it; if the handler needs "
        "the new value, compute it there or return it from a step; only then retry the job"
    )
    return execution.park("error", error)


def reject_sent_argument(execution: Execution, call: CallRecord, name: str) -> Suspended:
    """Park the job because an effect cannot be looked up or retried with the arguments that were sent."""
    error = TypeError(
        f"{describe_call(call)} may have happened, but the argument {name!r} that was sent no longer fits its "
        "annotation; make the annotation accept the old value too"
    )
    return execution.park("code-changed", error)


def conclude(execution: Execution, open_call: OpenCall, failure: BaseException | None) -> Steps[None]:
    """After the handler has returned, let its branches finish their calls. Raise `Suspended` unless it may complete.

    `failure` is the permanent exception that the handler has raised instead, if any. It too ends only a job
    that has reached its effects, so that a bad release cannot end old jobs.
    """
    action = "complete the job"
    if failure is not None:
        action = f"end the job with {error_text(failure, execution.ctx.redact)}"
    while (yield from _wait_for_branches(execution, open_call)) or execution.replay.required:
        yield from reach_required(execution, open_call, action)
    yield from execution.recorder.save_notes(open_call, list(execution.recorder.notes.copy().values()))


def reach_required(
    execution: Execution, open_call: OpenCall, action: str, call: CallRecord | None = None, until: CallId | None = None
) -> Steps[None]:
    """Wait until the execution has reached the required calls, or those before `until`. Otherwise park the job."""
    replay = execution.replay
    if missing := (yield from replay.find_missing(open_call, replay.required, _patience(execution), until)):
        raise diverge(execution, action, missing, call)


def _patience(execution: Execution) -> float:
    return QUIET_SECONDS if execution.is_dry else max(execution.app.wait_timeout, QUIET_SECONDS)


def _wait_for_branches(execution: Execution, open_call: OpenCall) -> Steps[bool]:
    """Wait while a branch is in an effect or step, and return whether one was."""
    if open_call.is_async:
        yield LetTasksRun()
    if not execution.has_unfinished_work():
        return False
    pause = PollDelay(math.inf)
    while execution.has_unfinished_work():
        execution.check()
        yield pause
    if not open_call.is_async:
        yield Block(open_call, POLL_SECONDS)  # A thread needs a moment to make its next call.
    return True


def describe_call(call: CallRecord) -> str:
    """Return the name of an effect, a step, a submission or an action for an error message."""
    key = decode_key(call.key)
    if call.kind == "cleanup":
        return f"the cancellation at {call.name!r}"
    if call.kind == "submit":
        return f"the submission of {key[1]!r} to {call.name!r}"
    if call.kind == "deliver":
        return f"the delivery to {call.name!r} with the ID {key[3] or None!r}"
    if call.kind in ("cancel", "retry"):
        return f"the {call.kind}() of job {call.name!r}"
    return f"{'command' if call.is_command else call.kind} {errors.describe_key(key)}"


def _describe_arguments(names: Sequence[str]) -> str:
    return "argument " + " and the argument ".join(map(repr, names))
