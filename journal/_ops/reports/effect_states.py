"""The name of an effect's state for an operator, and the advice for it.

A stored phase covers several states. Every command and page takes its words from here, so that they agree.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import asdict

from journal._base.format import records
from journal._engine.effects import ledger
from journal.values import EffectRecord
from journal.values.admin import EffectDetail

ADVICE: Final = {
    "running": "An attempt is running. Wait for its outcome.",
    "owner-silent": "The process that began the attempt no longer responds, but may still send the request. "
    "Make sure that it has ended, and then retire it. To recover from this automatically, give the effect a "
    "run_timeout.",
    "accepted": "The effect happened, and needs nothing more.",
    "waiting-for-lookup": "The effect may have happened, and its consumer will look it up, repeat it if that is safe, "
    "or record it as uncertain. You need not resolve it yet. If its outcome is still unknown an hour after the "
    "attempt, it is listed with the uncertain effects.",
    "interrupted": "The effect may have happened. Its attempt was interrupted. "
    "The next call with this key looks it up, repeats it if that is safe, or records it as uncertain. "
    "If no call will follow, check the provider and resolve the effect.",
    "uncertain": "Check with the provider whether the effect happened. "
    "Recording the wrong outcome will duplicate or lose the effect.",
    "undetermined": "An operator has recorded that the outcome cannot be determined. The effect is not sent again. "
    "If you learn the outcome later, you can still record it.",
    "failed": "The last attempt failed, and the next call with this key tries again. "
    "If it keeps failing, fix the cause. "
    "If no call will follow, resolve the effect.",
    "failed-in-doubt": "The last attempt failed, but the effect may have happened. If it keeps failing, fix the cause. "
    "The next call with this key repeats it if that is still safe. "
    "If no call will follow, check the provider and resolve the effect.",
    "not-performed": "An operator has recorded that the effect did not happen. The next call with this key runs it.",
    "failed-permanently": "The failure is permanent. If you have fixed the cause, you can let the effect run again.",
    "handled": "The effect failed permanently, and on_permanent_failure has replaced the rest of its event. "
    "That is final, and the effect is never sent again.",
    "unwanted": "The effect was no longer wanted, so it didn't happen, and the rest of its event didn't run. "
    "You don't need to do anything, unless its give_up_if was wrong. In that case, fix it and resend the effect.",
    "handler-pending": "The effect failed permanently, but that could not be recorded as handled yet. "
    "Its on_permanent_failure runs once a retry succeeds in that. The consumer's log has the cause.",
    "compensation-failed": "A compensation failed permanently, and the intents after it have not run. "
    "Fix the cause and resend it, or do it by hand, record that it happened and retry its event.",
    "refusal-unconfirmed": "A retry failed permanently, and is not sent again. "
    "The failure becomes final only if a lookup raises NotPerformed after the grace period. "
    "If the effect has no lookup, the next call records it as uncertain.",
    "uncertain-after-refusal": "A retry failed permanently, and no lookup has ruled out an earlier success. "
    "Check the provider, and resolve the effect. If you record that it did not happen, it can run again.",
    "uncertain-after-giving-up": "The effect has given up, but an earlier attempt may have succeeded. "
    "Check the provider, and resolve the effect. If you record that it did not happen, it gets one more attempt, "
    "unless its give_up_if is true.",
    "failed-permanently-in-doubt": "The effect failed permanently, but an earlier attempt may have succeeded. "
    "Check the provider. If one did, record its result.",
    "found-after-refusal": "An attempt failed permanently, but the lookup found a result. "
    "Check whether that is the success of an earlier or later attempt, or the failed attempt itself.",
    "found-after-restore": "After a restore, the lookup found a result. "
    "Accept it only if it belongs to this effect, because the effect then never runs.",
    "result-lost": "The old logs show that the effect succeeded, so you need not ask the provider. "
    "Unless the restore has undone it too, record that it happened.",
    "success-denied": "The old logs show that the effect succeeded, but its lookup denies that. "
    "If it was undone later, as a cancelled booking is, record that it happened. "
    "Record that it did not happen only if it should run again.",
    "acknowledged-lost": "The effect was requested again after an operator had acknowledged its loss in a restore. "
    "Check the provider. If it still stands, record that it happened. "
    "If it was undone, park its event with --force, record that it did not happen, and dismiss the event. "
    "An open saga has to be abandoned instead.",
    "proof-rejected": "The effect happened, so you need not ask the provider, but its result cannot be stored. "
    "Resolve it with a result, and change its function to return one that can be stored.",
}
"""What each state means, and what an operator should do."""
GONE_ADVICE: Final = "Its event was deleted or erased, so its consumer will never run it for that event."
"""Replaces the advice for a failed effect, which would promise a repeat."""
CONTINUED_ADVICE: Final = (
    'These effects may or may not have happened. They have on_uncertain="continue", so they don\'t block their events. '
    "They stay listed until you resolve them."
)

UNHANDLED_STATES: Final = ("failed-permanently", "failed-permanently-in-doubt", "compensation-failed")
"""The states of the permanent failures that an operator can resend."""

_IN_DOUBT: Final = {
    "failed": "failed-in-doubt",
    "failed-permanently": "failed-permanently-in-doubt",
    "compensation-failed": "failed-permanently-in-doubt",
    "unwanted": "failed-permanently-in-doubt",
}
"""The state of a failure that may have happened after all, and so must not be resent without a check."""
_BY_PHASE: Final = {"intent": "started", "released": "interrupted"}
_BY_REASON: Final = {
    ("uncertain", "result-lost"): "result-lost",
    ("uncertain", "success-denied"): "success-denied",
    ("uncertain", "acknowledged-lost"): "acknowledged-lost",
    ("failed", records.HANDLED): "handled",
    ("failed", records.COMPENSATION_FAILED): "compensation-failed",
    ("released", ledger.HANDLER_PENDING): "handler-pending",
    ("uncertain", ledger.PERMANENT_FAILURE): "uncertain-after-refusal",
    ("released", "proof-rejected"): "proof-rejected",
    ("released", ledger.UNCONFIRMED): "refusal-unconfirmed",
    # An `EffectRecord` gives a release the phase "intent".
    ("intent", ledger.HANDLER_PENDING): "handler-pending",
    ("intent", "proof-rejected"): "proof-rejected",
    ("intent", ledger.UNCONFIRMED): "refusal-unconfirmed",
}


def state_of(effect: EffectDetail) -> str:
    """Return the name of an effect's current state, which is a key of `ADVICE`."""
    record = effect.record
    state = recorded_state(asdict(record), is_found=effect.is_found)
    if effect.is_waiting and state in ("started", "failed"):  # The other states say more about what is awaited.
        return "waiting-for-lookup"
    if effect.silent_owner:
        return "owner-silent"
    if state == "started":
        return "running" if effect.worker else "interrupted"
    return idle_state(record, is_found=effect.is_found, may_have_happened=effect.may_have_happened)


def idle_state(record: EffectRecord, *, is_found: bool, may_have_happened: bool) -> str:
    """Return `state_of` for an effect that has no attempt in progress, and doesn't wait for a lookup."""
    state = recorded_state(asdict(record), is_found=is_found)
    if (state, record.via) == ("uncertain", "resolve"):
        return "undetermined"
    return _IN_DOUBT.get(state, state) if may_have_happened else state


def recorded_state(fields: Mapping[str, Any], *, is_found: bool = False) -> str:
    """Return the state as far as one record shows it, or "started", "cleared" or "late" for those lines of a history.

    `fields` are those of an `EffectEvent` or `EffectRecord`. They do not show a found result of `None`, so pass
    `is_found` if it is known.
    """
    phase: str = fields["phase"]
    if fields["via"] == "resolve":  # The reason is an operator's free text.
        return "not-performed" if phase == "failed" else phase
    has_result = is_found or fields["proof"] is not None
    if phase == "uncertain" and has_result:
        return "found-after-restore" if fields["reason"] == "found-after-restore" else "found-after-refusal"
    if (phase, fields["via"], fields["reason"]) == ("failed", "run", records.PERMANENT):
        return "unwanted" if fields["gave_up"] == records.UNWANTED else "failed-permanently"
    if phase == "uncertain" and fields["gave_up"] and fields["reason"] is None:
        return "uncertain-after-giving-up"
    return _BY_REASON.get((phase, fields["reason"])) or _BY_PHASE.get(phase, phase)


def shown_via(fields: Mapping[str, Any]) -> str | None:
    """Return how a record came about. An uncertain one has "reconcile" even without a lookup, so that is left out."""
    if fields.get("gave_up"):  # It is stored as "run", like every permanent failure, but nothing ran.
        return None
    via: str | None = fields.get("via")
    return None if via == "reconcile" and fields["phase"] == "uncertain" else via


def shown_reason(fields: Mapping[str, Any]) -> str | None:
    """Return a record's reason, unless it would read as a second name for the state."""
    is_named_by_reason = recorded_state(fields) in (*_BY_REASON.values(), "found-after-refusal", "found-after-restore")
    is_give_up = fields["gave_up"] and fields["reason"] == records.PERMANENT
    return None if is_named_by_reason or is_give_up else fields["reason"]
