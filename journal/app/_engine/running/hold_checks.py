"""Keeps a job from starting an effect while the old logs show later calls that have not been made again."""

from __future__ import annotations

from functools import partial

from journal._codec.keys import decode_key
from journal._core.effects.calls import EffectCall
from journal._core.effects.restore import logged_calls
from journal._core.requests import Read, Steps, Suspended
from journal._format.job_index import Topic
from journal._format.records import IDEMPOTENT, CallRecord, JobRecord, StoredHold
from journal.app._engine.model import job_holds
from journal.app._engine.running.blocking import block
from journal.app._engine.running.branches import OpenCall, Wait
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.path import describe_call


class AttemptHeld(Suspended):
    """Raised instead of recording the intent of a call that is held."""


def check_attempt(execution: Execution, call: EffectCall, record: CallRecord) -> Steps[None]:
    """Raise `AttemptHeld` if the attempt that is about to start is held."""
    if (yield from _read_hold(execution, call, record, is_lookup=False)):
        raise AttemptHeld


def wait_while_held(
    execution: Execution, open_call: OpenCall, call: EffectCall, record: CallRecord, *, is_lookup: bool
) -> Steps[None]:
    """Return once the attempt or the lookup is not held. The job is parked if its other branches become idle first."""
    was_held = False
    while finding := (yield from _read_hold(execution, call, record, is_lookup=is_lookup)):
        was_held = True
        topics = tuple(Topic.HOLD + blocker for blocker in finding.blockers)
        wait = Wait(reason="restored", topics=topics, hold=finding.hold, error=_explain(record, finding))
        yield from block(execution, open_call, wait)
    if was_held:  # Otherwise the call may be blocked by a limit.
        execution.replay.unblock(open_call)


def has_other_arguments(job: JobRecord, key: bytes) -> bool:
    """Return whether an operator has given an encoded key to a call whose arguments differ from those that it names."""
    for answer in job.hold_answers:
        if answer.used_key == key:
            made = logged_calls.function_and_arguments(decode_key(answer.key))
            logged = logged_calls.function_and_arguments(decode_key(key))
            if made != logged:
                return True
    return False


def _read_hold(
    execution: Execution, call: EffectCall, record: CallRecord, *, is_lookup: bool
) -> Steps[job_holds.HoldFinding | None]:
    if not execution.ctx.store.is_restored:
        return None
    job = execution.job
    hold = StoredHold(
        key=record.key,
        name=record.name,
        arguments=record.arguments,
        job=logged_calls.job_digest((job.handler, job.epoch, job.op_id)),
        family=execution.family,
        submitted_at=job.submitted_at,
        is_idempotent=call.guarantee is IDEMPOTENT,
        keeps_key=record.is_keyed or execution.history.record_of(record) is not None,
    )
    read = partial(job_holds.read_hold, hold=hold, uses=execution.uses, answers=job.hold_answers, is_lookup=is_lookup)
    return (yield from Read(read))


def _explain(record: CallRecord, finding: job_holds.HoldFinding) -> str:
    listed = ", ".join(f"{row.key} ({row.outcome})" for row in finding.first_calls)
    return (
        f"after a restore, the job is held before {describe_call(record)}, because the old logs show calls that have "
        f"not been made again, such as {listed}; it resumes by itself once they have been; otherwise cancel it with "
        "force=True to decline the call, retry it with accept_changes=True if the call is one of the logged ones, "
        "or with accept_changes='as-new' to run it"
    )
