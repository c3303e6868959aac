"""What a saved failure means now, and when it needs an operator."""

from __future__ import annotations

from typing import Final

from msgspec.structs import asdict, replace

from journal._base import storage
from journal._base.codec.keys import decode_key
from journal._base.codec.text import format_second
from journal._base.format import records
from journal._base.support.times import to_datetime, to_nanoseconds
from journal._engine.consumers.events import crashes, dismissals, shared_keys
from journal._engine.consumers.progress.failures import KEY_OF_OTHER, NEEDS_HANDLER, NEEDS_OUTCOME
from journal._engine.consumers.repairs.cursor_actions import Indexes
from journal._engine.effects import ledger
from journal._engine.log import cursors
from journal._ops.reports.causes import cause_of, error_before, error_before_retry, is_denied_by_lookup, silent_owner
from journal._ops.reports.effect_states import ADVICE, recorded_state
from journal.values import Committed, EffectRecord
from journal.values.admin import CursorStatus

WAITING_NANOSECONDS_MAX: Final = 7 * 86_400 * 10**9
"""How long an event may be parked or failing, which blocks all forgetting. Senders of webhooks give up earlier."""
STUCK_SECONDS: Final = 300
"""How long an effect may fail before a cursor is stuck. A program that calls `recover` has no `Retry` to use up."""
_OUTCOME_ADVICE: Final = (
    "The effect may have happened. Because it has an on_permanent_failure, its event can't continue while it is "
    "uncertain. Check the provider, and resolve the effect as accepted or as not performed."
)
_HANDLER_ADVICE: Final = (
    "The effect's failure was handled, and the compensations may be unfinished. Make intents return this key again, "
    "with its request and its on_permanent_failure. If nothing is left to do, park and dismiss the event."
)
_SHARED_KEY_ADVICE: Final = (
    "The effect gave up for another event that has the same key, so this event can't use it. If the effect is now "
    "wanted for both events, resend it for the other one, which runs the rest of that event too. Otherwise, give this "
    "event's effect a key of its own, or park this event."
)
_FINAL_SHARED_KEY_ADVICE: Final = (
    "The effect gave up for another event that has the same key, and on_permanent_failure has made that final. "
    "Give this event's effect a key of its own, or park this event."
)
_SHARED_DOUBT_ADVICE: Final = "First check the provider, because an attempt for the other event may have succeeded."
_REFUSED_ADVICE: Final = (
    "A command was refused, and its event is blocked until a retry of the command succeeds. "
    "To continue the event without the command, pass on_refused= to its Execute, and deploy that."
)
_CRASH_ERROR: Final = "The effect has had several attempts, and a process has ended while running it."


def with_failure(
    reader: storage.Store, status: CursorStatus, failure: records.ConsumerFailure, indexes: Indexes
) -> CursorStatus:
    """Add the reason, error and advice of a saved failure to a status. The effect may have changed since."""
    if failure.reason == "changed":
        return replace(status, error=failure.error, is_stuck=True, reason="changed")
    if failure.key is None and failure.reason == "restored":  # A held stream has refused an event.
        return replace(status, error=failure.error, is_stuck=failure.is_stuck, reason="restored")
    if failure.key is None:
        advice = _REFUSED_ADVICE if failure.reason == NEEDS_HANDLER else None
        return replace(status, error=failure.error, is_stuck=failure.is_stuck, reason="error", advice=advice)
    key = decode_key(failure.key)
    if failure.reason == crashes.CRASHING:
        return replace(status, error=_CRASH_ERROR, is_stuck=True, key=key, reason=failure.reason)
    state = ledger.read_effect(reader, failure.key)
    if failure.reason == "dismissed":
        if state is None or not dismissals.blocks_others(reader, state, indexes):
            return replace(status, key=key, reason="resolved")
        error = f"Consumer {state.record.consumer!r} has attempted this effect, and the event was dismissed there."
        return replace(status, error=error, is_stuck=True, key=key, reason="dismissed")
    if failure.reason == KEY_OF_OTHER:
        return _at_key_of_other(reader, replace(status, key=key), state)
    record = ledger.record_of(state)
    if _is_resolved(status, failure, record):
        return replace(status, key=key, reason="resolved")
    is_probed = failure.reason == "unresolved" and state is None  # Only a lookup after a restore leaves no record.
    if failure.reason == "restored" or is_probed:
        return replace(
            status, error="The effect is held after a restore.", is_stuck=failure.is_stuck, reason="restored"
        )
    error = _describe_error(reader, status, failure, state)
    status = replace(status, error=error, is_stuck=failure.is_stuck, key=key, reason=failure.reason)
    if failure.reason == NEEDS_OUTCOME:
        return replace(status, is_stuck=True, reason="uncertain", advice=_OUTCOME_ADVICE)
    if state is None:
        return status
    if failure.reason == "unresolved" and (owner := silent_owner(reader, state.record)):
        error = f"Process {owner.process} began the effect, and no longer responds."
        if failure.error:
            error = f"{error} The lookup has failed too ({failure.error})."
        return replace(status, error=error, is_stuck=True, reason="owner-silent")
    return _with_effect(status, state)


def _at_key_of_other(reader: storage.Store, status: CursorStatus, state: ledger.State | None) -> CursorStatus:
    """Describe a stop at another consumer's key. It has ended if that consumer was deleted."""
    if state is None or cursors.read_row(reader, state.record.consumer) is None:
        return replace(status, reason="resolved")
    other = state.record.consumer
    error = f"Consumer {other!r} has used this key for the same event."
    advice = f"{shared_keys.ADVICE} To delete a cursor, use `journal cursor --delete`."
    return replace(status, error=error, is_stuck=True, reason="conflict", advice=advice)


def _describe_error(
    reader: storage.Store, status: CursorStatus, failure: records.ConsumerFailure, state: ledger.State | None
) -> str:
    """Return what went wrong in the last attempt that has ended, and in the lookup that followed it."""
    # No process owns a cursor of `recover`, so only the effect shows that its next attempt is running.
    is_running = status.is_running or failure.reason == "in_flight" or _is_being_attempted(reader, state)
    error = cause_of(reader, state, is_running=is_running) if state and ledger.record_of(state) else None
    if error is None and state and state.record.phase is records.INTENT:  # A retry is running.
        error = error_before_retry(reader, state)
    elif state and failure.reason == "unresolved" and is_denied_by_lookup(state.record):  # A retry is about to start.
        error = error_before(reader, state) or error
    error = error or f"The consumer has stopped at an effect ({failure.reason})."
    if failure.error and failure.error != error:
        error = f"Its lookup failed ({failure.error}) after: {error}"
    return error


def _with_effect(status: CursorStatus, state: ledger.State) -> CursorStatus:
    """Refine the reason and the advice of a status by the state of the effect at which it has stopped."""
    entry = state.record
    match status.reason:
        case "unresolved" if ledger.has_succeeded(entry):
            return replace(status, is_stuck=True, reason="proof-rejected")
        case "conflict" if _gave_up_for_other_event(status, entry):
            return replace(status, advice=_shared_key_advice(entry))
        case "conflict" | "orphaned" if ledger.is_handled(entry):
            return replace(status, advice=_HANDLER_ADVICE)
        case "uncertain":
            name = recorded_state(asdict(ledger.event_of(state)), is_found=ledger.is_found(entry))
            return replace(status, is_stuck=True, advice=ADVICE[name])
    return status


def _gave_up_for_other_event(status: CursorStatus, entry: records.StoredEffectEvent) -> bool:
    return entry.gave_up is not None and ledger.is_permanent(entry) and entry.event_position != status.position


def _shared_key_advice(entry: records.StoredEffectEvent) -> str:
    if ledger.is_handled(entry):
        return _FINAL_SHARED_KEY_ADVICE
    return f"{_SHARED_KEY_ADVICE} {_SHARED_DOUBT_ADVICE}" if entry.may_have_happened else _SHARED_KEY_ADVICE


def _is_being_attempted(store: storage.Store, state: ledger.State | None) -> bool:
    if state is None or state.record.phase is not records.INTENT:
        return False
    return store.owner_status(state.record.owner) is not None


def describe_grace(status: CursorStatus, effects: list[records.StoredEffectEvent], now: int) -> str | None:
    """Return the end of the grace period for which a cursor waits, as a sentence, or `None` if there is none."""
    if status.reason != "unresolved":
        return None
    for entry in effects:
        if ledger.is_in_grace(entry, now) and decode_key(entry.key) == status.key:
            ends_at = to_datetime(ledger.ended_at(entry) + entry.grace)
            return f"If the effect has a lookup, its grace period ends at {format_second(ends_at)} UTC."
    return None


def _is_resolved(status: CursorStatus, failure: records.ConsumerFailure, record: EffectRecord | None) -> bool:
    """Return whether the effect at which a cursor stopped has been resolved since."""
    if failure.reason == NEEDS_OUTCOME:
        return record is None or record.phase != "uncertain"
    if failure.reason == "uncertain":
        awaits_operator = record is not None and record.phase == "uncertain" and record.via != "resolve"
        return not awaits_operator
    if failure.reason != "unresolved" or record is None:
        return False
    # The failure stays in the cursor's row until the event's later effects have run too.
    if record.phase == "accepted":
        return True
    # A consumer soon acts on any other resolution, but the next call of `recover` may be a day away.
    return record.via == "resolve" and status.kind == cursors.RECOVER_KIND


def infer_failure(
    status: CursorStatus, event: Committed, effects: list[records.StoredEffectEvent], now: int
) -> records.ConsumerFailure | None:
    """Find the failure of a cursor that `save_cursor` wrote, which stores none, among the effects of its next event."""
    failing = _failing_effects(effects)
    links = (event.position, (event.stream, event.epoch, event.op_id))
    entry = next(filter(None, (failing.get((name, link)) for name in (status.name, "") for link in links)), None)
    if entry is None or status.is_running:
        return None
    reason = {records.UNCERTAIN: "uncertain", records.FAILED: "failed"}.get(entry.phase, "unresolved")
    is_stuck = reason == "uncertain" or _has_failed_for_long(entry, now)
    return records.ConsumerFailure(entry.attempts, is_stuck, key=entry.key, reason=reason)


def _failing_effects(effects: list[records.StoredEffectEvent]) -> dict[object, records.StoredEffectEvent]:
    """Return the effects whose last attempt ended badly, by consumer and by their event's position or identity.

    A continued effect stops no cursor, even if its consumer has ended before it could pass the event.
    """
    return {
        (each.consumer, each.event_position or decode_key(each.key)[:3]): each
        for each in effects
        if each.phase is not records.INTENT and each.reason != ledger.NOT_STARTED and not ledger.is_continued(each)
    }


def is_recovery_stuck(
    status: CursorStatus, failure: records.ConsumerFailure, effects: list[records.StoredEffectEvent], now: int
) -> bool:
    """Judge a failure of `recover` by its age. The program decides how often it calls, so the count means little."""
    if failure.reason in ("in_flight", "restored"):  # A hung effect and an unfinished restore are reported as such.
        return False
    if status.retry_at is not None and failure.count == 1:  # Further delays must not hide an endless failure.
        return (now - to_nanoseconds(status.retry_at)) / 1e9 >= STUCK_SECONDS
    entry = next((each for each in effects if each.key == failure.key), None)
    if entry is None:
        return status.lag_seconds >= STUCK_SECONDS
    return _has_failed_for_long(entry, now)


def _has_failed_for_long(entry: records.StoredEffectEvent, now: int) -> bool:
    if ledger.is_unconfirmed_failure(entry):  # No attempt follows, so only its lookup can be overdue.
        return (now - entry.at - entry.grace) / 1e9 >= STUCK_SECONDS
    # Each further attempt starts another period, which must not hide an effect that fails every time.
    is_only_waiting = entry.attempts <= 1 and ledger.is_in_grace(entry, now)
    return not is_only_waiting and (now - entry.first_at) / 1e9 >= STUCK_SECONDS


def has_retry_loop(status: CursorStatus) -> bool:
    """Return whether a cursor belongs to a kind of consumer that retries by itself, which `recover` doesn't."""
    return status.kind not in (None, cursors.RECOVER_KIND)


def has_retried_too_long(
    status: CursorStatus, row: records.CursorRow, effects: list[records.StoredEffectEvent], now: int
) -> bool:
    """Return whether a failure has blocked a consumer for a week, however many attempts its `retry` has left."""
    if not has_retry_loop(status) or not status.error or status.is_stuck:
        return False
    for entry in effects:
        if decode_key(entry.key) == status.key:
            return now - entry.first_at >= WAITING_NANOSECONDS_MAX
    is_resend = any(each.position == status.position for each in status.parked)
    if is_resend:  # Its age says nothing about the failure. `Status.long_parked` reports it after a week.
        return False
    # No effect has recorded the first failure, for example because `intents` raises. The event has been due since
    # it was appended, or since the cursor reached it if that was later.
    due_nanoseconds = min(status.lag_seconds * 1e9, now - row.at)
    return due_nanoseconds >= WAITING_NANOSECONDS_MAX
