"""Asks the provider whether an effect happened, if an attempt has ended without an outcome.

A lookup is a *probe* if the journal has no record of that attempt, but a restore may have lost one.
"""

from __future__ import annotations

from collections.abc import Sized
from datetime import datetime
from functools import partial
from numbers import Number
from typing import Any

import msgspec

from journal._codec.payloads import ValueRejectedError
from journal._core.requests import (
    DeadlineError,
    Log,
    Read,
    Reconcile,
    Steps,
)
from journal._core.validation import describe_mistake
from journal._effects import giving_up, handlers, intents, ledger, permanent_failures
from journal._effects.after_restore import logged_effects, lost_attempts
from journal._effects.after_restore.rules import DOUBTS, Doubt
from journal._effects.calls import Progress
from journal._effects.evidence import is_negative_answer
from journal._effects.ledger import OUTCOME, State, advance, follow, record_of
from journal._effects.reading import had_permanent_failure, has_lost_success
from journal._format.records import (
    ACCEPTED,
    FAILED,
    HANDLED,
    IDEMPOTENT,
    INTENT,
    PRECEDING,
    RELEASED,
    UNCERTAIN,
    VIA_RECONCILE,
    VIA_RUN,
    GiveUpCause,
    StoredEffectEvent,
)
from journal._storage import (
    OwnerStatus,
    Row,
    Write,
    read_restored,
)
from journal._support.redaction import error_text
from journal._support.times import to_due_datetime
from journal.errors import (
    EffectUnresolvedError,
    JournalError,
    UnresolvedReason,
)
from journal.values import Found
from recovery import NEGATIVE_ANSWERS
from recovery.decisions import Knowledge


class _Lookup(msgspec.Struct, frozen=True):
    """One lookup.

    Attributes:
        state: The effect's recorded state.
        attempt: The attempt in question. Unless `state` is open, it is a new intent, which is only recorded with an
            outcome.
        owner: The attempt's owner if that is silent, and so may still send the request.
        suspicion: Set if the lookup is a probe.
    """

    progress: Progress
    state: State | None
    attempt: State
    owner: OwnerStatus | None
    asked_at: int
    suspicion: lost_attempts.Suspicion | None


def look_up(
    progress: Progress, state: State | None, owner: OwnerStatus | None, suspicion: lost_attempts.Suspicion | None
) -> Steps[State | None]:
    """Call the effect's `reconcile`, record the answer, and return the new state if that settles the effect.

    Return `None` if a new attempt has started, or the caller must read the state again. The latter is also the case
    after recording that a crash has ended the attempt, which precedes the lookup with `uncertain_after_grace`.
    """
    call = progress.call
    attempt = state
    asks_about_lost_attempt = suspicion is not None and not ledger.is_open(state)
    lost_failure = suspicion.probe.failure if suspicion and permanent_failures.is_logged_as_unconfirmed(call) else None
    if attempt is None or asks_about_lost_attempt or lost_failure is not None:
        attempt = Row(b"", PRECEDING, intents.new_event(progress, state))
    lookup = _Lookup(
        progress=progress, state=state, attempt=attempt, owner=owner, asked_at=call.ctx.now(), suspicion=suspicion
    )
    if logged_effects.is_acknowledged(call.logged):  # No answer of the lookup would change this.
        return (yield from _record(lookup, _doubted(lookup, "acknowledged-lost")))
    if lost_failure is not None:
        # Record the failure again. The caller reads it, and continues as if the journal had never been restored.
        unconfirmed = follow(attempt, RELEASED, lookup.asked_at, reason=ledger.UNCONFIRMED, error=lost_failure)
        yield from _record(lookup, unconfirmed)
        return None
    has_crashed = suspicion is None and attempt.record.phase is INTENT and owner is None
    must_start_grace = has_crashed and attempt.record.grace > 0 and not ledger.has_succeeded(attempt.record)
    # If even `None` has to wait for the grace period, record the crash now. Otherwise only `NotPerformed` has to wait,
    # and we can save the commit unless the lookup raises it.
    if must_start_grace and _delays_every_answer(progress):
        yield _start_grace(lookup)
        return None
    if call.intent.reconcile is None:
        return (yield from _not_found(lookup, None))

    progress.has_called = True
    request = Reconcile(call.intent.reconcile, attempt.record, call.options.reconcile_timeout)
    answer = denial = None
    try:
        answer = yield request
        _check_answer(answer)
    except DeadlineError as error:
        return (yield from _not_answered(lookup, "reconcile-timeout", error))
    except Exception as error:  # noqa: BLE001 - chained
        if not is_negative_answer(error):
            return (yield from _not_answered(lookup, "reconcile-failed", error))
        denial = error
    if denial is not None and must_start_grace:
        released = ledger.state_after((yield from _start_grace(lookup)))
        if released is None:
            return None
        lookup = msgspec.structs.replace(lookup, state=released, attempt=released)
    if answer is None:
        return (yield from _not_found(lookup, denial))
    return (yield from _found(lookup, answer))


def give_up(
    progress: Progress,
    cause: GiveUpCause,
    state: State | None,
    owner: OwnerStatus | None,
    suspicion: lost_attempts.Suspicion | None,
) -> Steps[State | None]:
    """Give up an effect, but first look up any attempt that may have happened. The result is that of `look_up`."""
    if suspicion is not None or ledger.is_open(state):
        return (yield from look_up(progress, state, owner, suspicion))
    yield from giving_up.record(progress, state, cause, handlers.failure_reason(progress.call))
    return None


def record_handled(progress: Progress, state: State | None, error: str) -> Steps[None]:
    """Record the result of `handlers.unrecorded_failure` in place of a lookup. The caller then reads the state."""
    call = progress.call
    if call.logged is not None and call.logged.gave_up:
        yield from giving_up.record(progress, state, call.logged.gave_up, HANDLED)
        return
    attempt = state
    if attempt is None or attempt.record.phase not in (INTENT, RELEASED):
        attempt = Row(b"", PRECEDING, intents.new_event(progress, state))
    lookup = _Lookup(progress, state, attempt, owner=None, asked_at=call.ctx.now(), suspicion=None)
    yield from _record(lookup, follow(attempt, FAILED, lookup.asked_at, VIA_RUN, reason=HANDLED, error=error))


def _start_grace(lookup: _Lookup) -> Write:
    """Return the write that records a crash. Its time is unknown, so the grace period starts with this record."""
    released = follow(lookup.attempt, RELEASED, lookup.asked_at, reason=ledger.OWNER_DEAD)
    return advance(lookup.state, [released], OUTCOME)


def _found(lookup: _Lookup, answer: Any) -> Steps[State | None]:
    call = lookup.progress.call
    value = answer.proof if isinstance(answer, Found) else answer
    try:
        outcome = follow(lookup.attempt, ACCEPTED, call.ctx.now(), VIA_RECONCILE, proof=call.encode_result(value))
    except ValueRejectedError as error:
        advice = describe_mistake("reconcile", value) or f"the result of reconcile cannot be stored: {error}"
        return (yield from _stay_open(lookup, "proof-rejected", error, advice=advice))
    permanent_failure = yield from permanent_failures.read_latest(lookup.progress, lookup.attempt.record)
    if permanent_failure is not None:  # The lookup may have found the failed request itself.
        outcome = msgspec.structs.replace(
            outcome, phase=UNCERTAIN, reason=ledger.PERMANENT_FAILURE, error=permanent_failure.error
        )
    elif (suspicion := lookup.suspicion) and suspicion.probe.if_found:
        outcome = _doubted(lookup, suspicion.probe.if_found, outcome.proof)
    return (yield from _record(lookup, outcome))


def _doubted(lookup: _Lookup, doubt: Doubt, proof: bytes | None = None) -> StoredEffectEvent:
    now = lookup.progress.call.ctx.now()
    logged_failure = lookup.suspicion.probe.failure if lookup.suspicion else ""
    error = logged_failure or DOUBTS[doubt]
    return follow(lookup.attempt, UNCERTAIN, now, VIA_RECONCILE, proof=proof, reason=doubt, error=error)


def _not_answered(lookup: _Lookup, reason: UnresolvedReason, error: Exception) -> Steps[State | None]:
    """Continue after `reconcile` has failed, which is likely while the provider is down."""
    if _may_repeat(lookup):
        return (yield from _repeat(lookup))
    if _may_fail_in_doubt(lookup):
        return (yield from _not_found(lookup, None))
    return (yield from _stay_open(lookup, reason, error))


def _may_repeat(lookup: _Lookup) -> bool:
    """Return whether the effect could have been sent again, and the lookup only came first in the hope of an answer."""
    progress = lookup.progress
    is_ordinary = lookup.suspicion is None and progress.give_up_cause is None
    return is_ordinary and progress.call.is_repeatable(lookup.attempt.record)


def _repeat(lookup: _Lookup) -> Steps[State | None]:
    progress = lookup.progress
    if progress.call.can_give_up and (yield from giving_up.find_cause(progress, lookup.state)):
        return None  # It became unwanted during the lookup. The caller decides again.
    yield from intents.record(progress, lookup.state, [intents.new_event(progress, lookup.state)])
    return None


def _may_fail_in_doubt(lookup: _Lookup) -> bool:
    """Return whether an effect that gives up may end its event although its outcome stays unknown."""
    progress = lookup.progress
    is_giving_up = progress.give_up_cause is not None and lookup.suspicion is None
    return is_giving_up and progress.call.intent.on_uncertain == "continue"


def _not_found(lookup: _Lookup, denial: Exception | None) -> Steps[State | None]:
    """Act on `recovery.NEGATIVE_ANSWERS`. `denial` is the lookup's `NotPerformed`, or `None` if it cannot tell."""
    progress, attempt = lookup.progress, lookup.attempt
    ctx = progress.call.ctx
    # Within the grace period, a repeat is better than waiting, unless the lookup has an answer that only needs time.
    has_no_answer = denial is None or ledger.has_succeeded(attempt.record)
    if has_no_answer and _may_repeat(lookup):
        return (yield from _repeat(lookup))
    may_wait = progress.call.intent.reconcile is not None or progress.give_up_cause is not None
    needs_grace = may_wait and _needs_grace(lookup, denial)
    if needs_grace:
        due_at = yield from _quiet_after_restore(lookup)
        if lookup.asked_at < due_at:
            return (yield from _stay_open(lookup, "too-early", denial, retry_at=to_due_datetime(due_at)))
    if lookup.suspicion:
        return (yield from _not_found_by_probe(lookup, lookup.suspicion, denial))

    grace = attempt.record.grace if needs_grace else 0
    quiet_at = _quiet_at(attempt.record, lookup.owner, grace) if may_wait else 0
    if_unknown, if_not_performed = NEGATIVE_ANSWERS[_knowledge(lookup, quiet_at)]
    action = if_unknown if denial is None else if_not_performed
    if action == "run" and (yield from _has_logged_success(progress)):
        if _may_repeat(lookup):
            return (yield from _repeat(lookup))
        return (yield from _record(lookup, _doubted(lookup, "success-denied")))
    match action:
        case "run" if ledger.is_unconfirmed_failure(attempt.record):
            kind = handlers.failure_reason(progress.call)
            failed = follow(attempt, FAILED, ctx.now(), VIA_RUN, reason=kind, error=attempt.record.error)
            yield from _record(lookup, failed)
            return None  # The caller reads the failure, and raises it.
        case "run":
            text = None if denial is None else error_text(denial, ctx.redact)
            failed = follow(attempt, FAILED, ctx.now(), VIA_RECONCILE, reason="not-performed", error=text)
            if progress.call.can_give_up:  # The caller decides again, because the lookup may have taken long.
                yield from _record(lookup, failed)
                return None
            intent = intents.new_event(progress, Row(b"", PRECEDING, failed))
            yield from intents.record(progress, lookup.state, [failed, intent])
            return None
        case "uncertain" if progress.give_up_cause and _may_fail_in_doubt(lookup):
            kind = handlers.unhandled_reason(progress.call)
            yield from giving_up.record(progress, lookup.state, progress.give_up_cause, kind, may_have_happened=True)
            return None  # The caller reads the failure, and raises it.
        case "uncertain":
            return (yield from _record_uncertain(lookup))
        case "too-early":
            return (yield from _stay_open(lookup, "too-early", denial, retry_at=to_due_datetime(quiet_at)))
        case reason:
            return (yield from _stay_open(lookup, reason, denial))


def _has_logged_success(progress: Progress) -> Steps[bool]:
    """Return whether the old logs show that an effect succeeded, so that no lookup may let it run again.

    A lookup may miss a booking that has since been cancelled, for example.
    """
    call = progress.call
    if not call.ctx.store.is_restored:
        return False
    if call.logged is not None:
        return call.logged.outcome == "succeeded"
    if progress.last_seen is None:
        return False
    return (yield from Read(partial(has_lost_success, state=progress.last_seen)))


def _delays_every_answer(progress: Progress) -> bool:
    """Return whether even an unknown outcome is recorded only after the grace period."""
    # Once an effect has given up, a later event may undo it. That must not overtake a request that is still on its way.
    if progress.give_up_cause is not None:
        return True
    return progress.call.ctx.uncertain_after_grace and progress.call.intent.reconcile is not None


def _needs_grace(lookup: _Lookup, denial: Exception | None) -> bool:
    """Return whether a negative answer counts only after the grace period.

    Usually, `None` is delayed only if it would run the effect, or follows a permanent failure.
    """
    if denial is not None or _delays_every_answer(lookup.progress):
        return True
    if lookup.suspicion is None:
        return ledger.is_unconfirmed_failure(lookup.attempt.record)
    probe = lookup.suspicion.probe
    return probe.if_unknown is None and not probe.failure


def _record_uncertain(lookup: _Lookup) -> Steps[State | None]:
    progress, attempt = lookup.progress, lookup.attempt
    call = progress.call
    cause = None
    reason = None
    is_idempotent = call.options.guarantee is IDEMPOTENT
    # `attempt` may be a `RELEASED` record whose commit failed, so the history starts at `last_seen`.
    if is_idempotent and (yield from Read(partial(had_permanent_failure, state=progress.last_seen))):
        reason = ledger.PERMANENT_FAILURE
        cause = attempt.record.error
    outcome = follow(attempt, UNCERTAIN, call.ctx.now(), VIA_RECONCILE, reason=reason, error=cause)
    return (yield from _record(lookup, outcome))


def _not_found_by_probe(
    lookup: _Lookup, suspicion: lost_attempts.Suspicion, denial: Exception | None
) -> Steps[State | None]:
    call = lookup.progress.call
    probe = suspicion.probe
    if probe.failure:
        is_in_doubt = denial is None and permanent_failures.is_logged_in_doubt(call, lookup.state)
        if call.logged is not None and call.logged.gave_up:
            kind = handlers.unhandled_reason(call)
            yield from giving_up.record(
                lookup.progress, lookup.state, call.logged.gave_up, kind, may_have_happened=is_in_doubt
            )
            return None
        failed = follow(
            lookup.attempt,
            FAILED,
            call.ctx.now(),
            VIA_RUN,
            reason=handlers.unhandled_reason(call),
            error=probe.failure,
            may_have_happened=is_in_doubt,
        )
        yield from _record(lookup, failed)
        return None  # The caller reads the failure, and raises it.
    if denial is None and probe.if_unknown:
        return (yield from _record(lookup, _doubted(lookup, probe.if_unknown)))
    if probe.if_unknown and (yield from _has_logged_success(lookup.progress)):
        return (yield from _record(lookup, _doubted(lookup, "success-denied")))
    # The effect may run. The caller decides again, and `ruled_out` keeps it from repeating this lookup.
    call.ruled_out = (suspicion.restore.version, suspicion.is_forgotten)
    return None


def _record(lookup: _Lookup, outcome: StoredEffectEvent) -> Steps[State | None]:
    progress = lookup.progress
    is_in_doubt = outcome.phase is UNCERTAIN and not ledger.is_logged_success(outcome)
    if is_in_doubt and progress.give_up_cause is not None:
        error = outcome.error or giving_up.describe(progress.give_up_cause, lookup.state)
        outcome = msgspec.structs.replace(outcome, gave_up=progress.give_up_cause, error=error)
    entries = [outcome] if lookup.attempt is lookup.state else [lookup.attempt.record, outcome]
    write = ledger.conclude(lookup.state, entries)
    accounts_for_logs = outcome.phase is ACCEPTED or outcome.reason in (HANDLED, "success-denied")
    if lookup.suspicion or accounts_for_logs:
        write = logged_effects.forgetting(progress.call.ctx, progress.call.key, progress.call.logged, write)
    is_dealt_with = logged_effects.is_acknowledged(progress.call.logged)
    if ledger.is_handled(outcome) and not is_dealt_with and (yield from _has_logged_success(progress)):
        write.records = [logged_effects.late_success(outcome), *entries]  # The restore has lost this alarm too.
    if lookup.state is None:
        intents.guard_event(progress.call, write)
    try:
        result = yield from write
    except JournalError as error:
        text = error_text(error, progress.call.ctx.redact)
        record = record_of(progress.last_seen)
        raise EffectUnresolvedError(progress.call.key, "outcome-unrecorded", record, text) from error
    yield from intents.check_event(progress.call, write, result)
    settled = ledger.state_after(result)
    if settled is not None:
        progress.how = "reconciled"
    return settled


def _stay_open(
    lookup: _Lookup,
    reason: UnresolvedReason,
    cause: Exception | None,
    *,
    advice: str | None = None,
    retry_at: datetime | None = None,
) -> Steps[State | None]:
    """Raise `EffectUnresolvedError` without recording anything, or return `None` if the state has changed.

    An operator or another process may have settled the effect during the lookup. Raising then would stop recovery at an
    effect that has an outcome.
    """
    call = lookup.progress.call
    current = yield from call.read_state()
    position = lookup.state and lookup.state.position
    if (current and current.position) != position:
        return None
    text = None if cause is None else error_text(cause, call.ctx.redact)
    yield Log("warning", "effect_unresolved", {"key": call.key, "position": position, "reason": reason, "error": text})
    raise EffectUnresolvedError(call.key, reason, record_of(current), text, advice, retry_at) from cause


def _check_answer(answer: Any) -> None:
    """Raise `TypeError` if the result of `reconcile` is a bool, zero or empty, and so ambiguous."""
    is_number = isinstance(answer, Number)
    is_empty = answer == 0 if is_number else isinstance(answer, Sized) and len(answer) == 0
    if is_empty or answer is True:
        raise TypeError(
            f"reconcile returned {answer!r}, which is ambiguous. Return None if the effect was not found, "
            "or Found(value) to record this value as the result."
        )


def _quiet_at(entry: StoredEffectEvent, owner: OwnerStatus | None, grace: int) -> int | None:
    """Return the time after which the last attempt's request can no longer arrive, or `None` if there is none."""
    if owner is not None:  # An unreachable process may still send it.
        return entry.not_after + grace if entry.not_after else None
    if not grace:
        return 0
    return ledger.ended_at(entry) + grace


def _quiet_after_restore(lookup: _Lookup) -> Steps[int]:
    """Return the time until which the request of an attempt that a restore has lost may still arrive, or 0."""
    grace = lookup.progress.call.grace()
    if not grace or not lookup.progress.call.ctx.store.is_restored:
        return 0
    restore = yield from Read(read_restored)
    return restore.at + grace if restore else 0


def _knowledge(lookup: _Lookup, quiet_at: int | None) -> Knowledge:
    """Return what is known about the attempt. `quiet_at` is the end of its grace period."""
    if ledger.has_succeeded(lookup.attempt.record):
        return "succeeded"
    if quiet_at is None:
        return "owner-silent"
    return "within-grace" if lookup.asked_at < quiet_at else "ended"
