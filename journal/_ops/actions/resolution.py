"""`resolve`, with which an operator records the outcome of an effect."""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.keys import encode_key
from journal._base.format.records import (
    ACCEPTED,
    ERASED,
    FAILED,
    INTENT,
    RELEASED,
    UNCERTAIN,
    VIA_RECONCILE,
    VIA_RESOLVE,
    VIA_RUN,
    Phase,
    StoredEffectEvent,
)
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.rows import combine
from journal._base.primitives.validation import check_bool, check_int, check_reason
from journal._base.storage import Decision, Reader, Receipt, SpaceClass, StoredRow, Write
from journal._base.support.redaction import error_text
from journal._base.support.sizes import PROOF_BYTES_MAX
from journal._engine.consumers.repairs import cursor_actions, resolutions
from journal._engine.effects.after_restore import logged_effects
from journal._engine.effects.after_restore.rules import DOUBTS
from journal._engine.effects.clearing import IS_HANDLED, reject_in_flight
from journal._engine.effects.ledger import (
    advance,
    follow,
    is_found,
    is_handled,
    is_permanent,
    may_have_happened,
    read_state,
    record_of,
)
from journal._engine.effects.protocol import running_owner
from journal._engine.effects.reading import read_events, read_late_events
from journal._ops import checks
from journal.errors import CorruptRecordError, EffectConflictError, EffectInFlightError, JournalUsageError, NotPerformed
from journal.values import Accepted, EffectRecord, Uncertain

_WAS_HANDLED: Final = (
    "the old logs show that it failed after the backup, and that on_permanent_failure has handled that. "
    "Resolve it as not performed, which records that failure again without sending the effect"
)
_IS_ACCEPTED: Final = (
    "it is accepted and cannot be resolved again, because its result may be in use. "
    "If it did not really happen, perform it by hand (no command reruns it; in Python, see Journal.clear_effect)"
)


def resolve(
    ctx: Context,
    key: Any,
    outcome: Any,
    expected_position: Any,
    reason: Any,
    *,
    actor: str,
    resend: bool = False,
) -> Steps[None]:
    """Record an effect's outcome. See `Admin.resolve`."""
    reason = check_reason(reason)
    if not ctx.store.owner:
        raise JournalUsageError(ctx.store.location)
    while True:
        decision = yield from _plan(ctx, key, outcome, expected_position, reason, resend=resend, actor=actor)
        result = yield from decision
        if isinstance(result, Receipt):
            break
    if result.write.answer is not None:
        consumer, action = result.write.answer
        yield cursor_actions.log_line(consumer, action)


def check_resolve(ctx: Context, key: Any, outcome: Any, expected_position: Any, *, resend: bool) -> Steps[None]:
    """Raise the error that `Admin.resolve` would raise now, and write nothing."""
    # The actor and the reason are not stored, because the write is discarded.
    decision = yield from _plan(ctx, key, outcome, expected_position, "", resend=resend, actor="preview")
    yield from Read(lambda reader: decision.decide(reader, {}))


def _plan(
    ctx: Context, key: Any, outcome: Any, expected_position: Any, reason: str, *, resend: bool, actor: str
) -> Steps[Decision]:
    """Check the arguments of `resolve`, and return its decision for the effect's current state."""
    check_bool(resend, "resend")
    encoded_key = encode_key(key)
    check_int(expected_position, "expected_position")
    phase, fields = _event_fields(ctx, outcome)
    if resend and phase is not FAILED:
        raise ValueError(f"resend requires the outcome NotPerformed, not {type(outcome).__name__}")

    state = yield from Read(partial(read_state, encoded_key=encoded_key))
    record = record_of(state)
    if state is None or record is None:
        raise EffectConflictError(key, "it has no record to resolve. Check the key")
    if phase is ACCEPTED and (yield from Read(partial(_has_only_failed_again, state, expected_position))):
        expected_position = state.position
    _check_resolvable(key, state.record, record, expected_position, phase)
    if outcome == "as-found":
        if not is_found(state.record):
            raise EffectConflictError(key, "it has no found result to accept. Give its outcome instead", record)
        fields["proof"] = state.record.proof
    if phase is FAILED:
        yield from reject_in_flight(ctx, key, state)
        yield from _reject_unended_attempt(ctx, key, state)
    entry = follow(state, phase, ctx.now(), VIA_RESOLVE, reason=reason, **fields)
    write = advance(state, [entry], SpaceClass.OUTCOME)
    if phase is ACCEPTED and ctx.store.is_restored:
        logged = yield from Read(partial(logged_effects.read_row, key=key))
        if logged is not None and logged.handled_failure:
            raise EffectConflictError(key, _WAS_HANDLED, record)
        write = logged_effects.forgetting(ctx, key, logged, write)
    if entry.consumer:
        with contextlib.suppress(CorruptRecordError):  # This only saves reads in the decision.
            yield from Read(
                lambda store: cursor_actions.read_index(store, entry.consumer, ctx.action_indexes), is_long=True
            )
    if resend and not entry.consumer:
        problem = "no consumer has attempted it. Resolve it without resend, and call it from the application"
        raise EffectConflictError(key, problem, record)
    decision = _telling_consumer(ctx, write, state.record, entry, actor, resend=resend)
    if phase is FAILED:
        return Decision(partial(_unless_succeeded, key, state, decision))
    if record.phase == "accepted":
        return Decision(partial(_if_correctable, key, state, decision))
    return decision


def _has_only_failed_again(state: StoredRow[StoredEffectEvent], seen_at: int, reader: Reader) -> bool:
    """Return whether an operator has seen a certain failure, and only retries that certainly failed have followed it.

    The operator's result then still applies. Check each record, because the last one doesn't show a doubt that a lookup
    has ended, or another operator's resolution.
    """
    if seen_at >= state.position or not _has_certainly_failed(state.record):
        return False
    history = {row.position: row.record for row in read_events(reader, state)}
    seen = history.get(seen_at)
    if seen is None or not _has_certainly_failed(seen):
        return False
    return all(
        (entry.phase is INTENT or (entry.via is VIA_RUN and _has_certainly_failed(entry)))
        and (entry.request, entry.event_position) == (seen.request, seen.event_position)
        for position, entry in history.items()
        if position > seen_at
    )


def _has_certainly_failed(entry: StoredEffectEvent) -> bool:
    """Return whether an effect hasn't happened, and will be retried."""
    return not may_have_happened(entry) and not is_permanent(entry)


def _check_resolvable(
    key: Any, entry: StoredEffectEvent, record: EffectRecord, expected_position: int, phase: Phase
) -> None:
    """Raise `EffectConflictError` if an effect has changed since it was read, or can no longer move to `phase`."""
    if is_handled(entry):
        raise EffectConflictError(key, IS_HANDLED, record)
    if record.position != expected_position:
        problem = f"it has changed (now at position {record.position}, expected {expected_position}). Read it again"
        raise EffectConflictError(key, problem, record)
    if record.phase == "accepted" and phase is not ACCEPTED:
        raise EffectConflictError(key, _IS_ACCEPTED, record)


def _telling_consumer(
    ctx: Context,
    write: Write,
    before: StoredEffectEvent,
    entry: StoredEffectEvent,
    actor: str,
    *,
    resend: bool,
) -> Decision:
    """Add the change of a consumer's cursor. If that stores an action, the write's answer is `(consumer, action)`."""

    def decide(reader: Reader, _: object) -> Write:
        try:
            told = resolutions.tell_consumer(reader, before, entry, actor, ctx.action_indexes.copy(), resend=resend)
        except CorruptRecordError:
            if resend:
                raise
            return write  # The outcome is still worth recording, although the consumer cannot act on it.
        stored_action = None if told.answer is None else (entry.consumer, told.answer)
        return replace(combine([write, told]), answer=stored_action)

    return Decision(decide)


def _if_correctable(key: Any, state: StoredRow, decision: Decision, reader: Reader, cache: Any) -> Write:
    """Apply a decision that replaces a result, if an operator is correcting an earlier resolution of an `Intent`."""
    record = state.record
    is_resolved_intent = record.via is VIA_RESOLVE and record.event_position != 0
    is_correctable = is_resolved_intent and record.proof != ERASED
    if not is_correctable:
        raise EffectConflictError(key, _IS_ACCEPTED, record_of(state))
    return decision.decide(reader, cache)


def _unless_succeeded(key: Any, state: StoredRow, decision: Decision, reader: Reader, cache: Any) -> Write:
    """Apply a decision, unless the effect's function has returned and its result was rejected or arrived late."""
    if checks.has_known_success(reader, state.record):
        problem = "its history shows that an attempt succeeded. Resolve it as accepted"
        raise EffectConflictError(key, problem, record_of(state))
    return decision.decide(reader, cache)


def _reject_unended_attempt(ctx: Context, key: Any, state: StoredRow) -> Steps[None]:
    """Raise `EffectInFlightError` if the last attempt may still send its request, even if the effect is uncertain."""
    intent = yield from Read(partial(_unreported_intent, state=state))
    if intent is None or 0 < intent.record.not_after <= ctx.now():
        return
    owner = yield from Read(lambda _: ctx.store.owner_status(intent.record.owner))
    if owner is not None and owner.is_silent:
        raise EffectInFlightError(key, owner.pid, record_of(state), owner.host, f"{intent.record.owner:016x}")
    if owner := (yield from running_owner(ctx, intent)):
        raise EffectInFlightError(key, owner.pid, record_of(state), owner.host)


def _unreported_intent(reader: Reader, state: StoredRow) -> StoredRow[StoredEffectEvent] | None:
    """Return the intent of an effect's last attempt, unless its history shows that the attempt has ended."""
    history = read_events(reader, state)
    attempts = (row for row in history if _starts_or_ends_attempt(row.record))
    last = next(attempts, state)  # The format allows an effect that has records, but no attempt.
    late = [(row.record.owner, row.record.attempts) for row in read_late_events(reader, state.record.key)]
    if last.record.phase is not INTENT or (last.record.owner, last.record.attempts) in late:
        return None
    return last


def _starts_or_ends_attempt(entry: StoredEffectEvent) -> bool:
    if entry.via is VIA_RECONCILE and entry.reason in DOUBTS:
        return True  # After a restore, a doubt is recorded with an intent that never runs.
    is_reported_by_run = entry.via is VIA_RUN and not entry.gave_up
    return entry.phase in (INTENT, RELEASED) or is_reported_by_run


def _event_fields(ctx: Context, outcome: Any) -> tuple[Phase, dict[str, Any]]:
    if isinstance(outcome, Accepted):
        try:
            return ACCEPTED, {"proof": ctx.codec.json.dump(outcome.proof, PROOF_BYTES_MAX)[0]}
        except ValueRejectedError as error:
            raise TypeError(f"the proof must be plain JSON: {error}") from error
    if outcome == "as-found":
        return ACCEPTED, {}
    if isinstance(outcome, Uncertain):
        return UNCERTAIN, {}
    if isinstance(outcome, NotPerformed):
        return FAILED, {"error": error_text(outcome, ctx.redact)}
    raise TypeError(f"outcome must be Accepted(proof), Uncertain() or NotPerformed(why), not {type(outcome).__name__}")
