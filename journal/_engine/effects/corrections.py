"""Decides whether a later event may replace a request that has failed, such as a payout to a mistyped account.

The effect keeps its key, and therefore its idempotency key. A restore can lose the correction, and that key may then
be all that keeps the provider from acting twice.

The records of a corrected effect carry the position of the correcting event. The earlier events of its stream end at
that effect from then on, so that neither a retry nor a replay sends an old request or runs the effects after it.
"""

from __future__ import annotations

from typing import Final

from journal._base.format.packing import digest
from journal._base.format.records import ACCEPTED, StoredEffectEvent
from journal._engine.effects import ledger
from journal._engine.effects.calls import EffectCall

_HAS_SUCCEEDED: Final = (
    "it has already succeeded with the request of an earlier event, so this event's different request isn't sent. "
    "Put any difference right by hand, and then park and dismiss this event"
)
_MAY_HAVE_HAPPENED: Final = (
    "the different request of an earlier event may have succeeded. Check the provider's records, and resolve the "
    "effect. If it wasn't performed, this event's request takes its place"
)
_WAS_HANDLED: Final = (
    "the different request of an earlier event has failed, and on_permanent_failure has acted on that, so it can't be "
    "corrected any more. Park and dismiss this event. To start over, use a new key"
)
_OTHER_CURSOR: Final = (
    "the different request of an earlier event has failed for another cursor, and only that cursor can correct it. "
    "If it won't run again, call clear_effect() to let this one send the new request"
)


def corrects(call: EffectCall, entry: StoredEffectEvent) -> bool:
    """Return whether a call may replace the request in `entry`, unless `EffectCall.check_correction` objects."""
    return _is_revision(call, entry) and _find_obstacle(call, entry) is None


def is_replaced(call: EffectCall, entry: StoredEffectEvent) -> bool:
    """Return whether a later event of the call's stream has corrected the effect."""
    return entry.corrected_by > call.event_position and _is_same_stream(call, entry)


def find_conflict(call: EffectCall, entry: StoredEffectEvent) -> str | None:
    """Act like `EffectCall.mismatch`, but allow a correction, and reject a call that one has replaced."""
    # The requests may be equal, if a second correction has gone back to the first request.
    if is_replaced(call, entry):
        return "a later event has corrected its request"
    mismatch = call.mismatch(entry)
    return _find_obstacle(call, entry) if mismatch and _is_revision(call, entry) else mismatch


def _is_revision(call: EffectCall, entry: StoredEffectEvent) -> bool:
    """Return whether a call has a different request than an earlier event of its stream had."""
    is_later = 0 < entry.event_position < call.event_position
    return is_later and ledger.changes_request(entry, call.request) and _is_same_stream(call, entry)


def _find_obstacle(call: EffectCall, entry: StoredEffectEvent) -> str | None:
    if entry.phase is ACCEPTED:
        return _HAS_SUCCEEDED
    if ledger.is_handled(entry):
        return _WAS_HANDLED
    if ledger.may_have_happened(entry):
        return _MAY_HAVE_HAPPENED
    return None if entry.consumer == call.consumer else _OTHER_CURSOR


def _is_same_stream(call: EffectCall, entry: StoredEffectEvent) -> bool:
    event = call.event
    if event is None:
        return False
    if entry.stream_hash:
        return entry.stream_hash == digest(event.stream.encode())
    return isinstance(call.key, tuple) and call.key[:2] == (event.stream, event.epoch)  # It is from `effect_key`.
