"""What an operator should do about each `CursorStatus.reason`."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from journal._base.codec.text import format_second
from journal._base.support.times import to_datetime
from journal._engine.consumers.events import crashes
from journal._engine.consumers.progress.failures import WAITING
from journal._engine.log import cursors
from journal._ops.reports.effect_states import ADVICE
from journal.values.admin import CursorStatus

FIXABLE_REASONS: Final = ("failed", "error", "conflict", "changed", "dismissed", "orphaned", "skipped")
"""The stops that end once their cause is fixed. `journal status` suggests both retrying and parking the event."""
RETRYABLE_REASONS: Final = (
    *FIXABLE_REASONS,
    "resolved",
    "uncertain",
    "unresolved",
    "owner-silent",
    "proof-rejected",
    "restored",
)
"""The stops at which a retry is safe, although it may not help yet. The web page has its form for all of them."""

_LOOKUP_ADVICE: Final = (
    "If the effect's reconcile function fails, fix that. If it has none and can't be repeated, it will be recorded as "
    "uncertain."
)
_ADVICE: Final = {
    "hung": "Restart the process, and give the effect a timeout.",
    "unattended": "Start the consumer, or delete its cursor if it is no longer needed.",
    "crashing": "Find out what ends the processes, such as a lack of memory at this event or a later one. "
    "A consumer of effects can pass that event with `journal park --force`.",
    "failed": "The effect is tried again when the consumer next runs.",
    "error": "Fix the cause, and restart the consumer if it has ended.",
    "unordered": "Change ordered_by so that it accepts this event, and deploy that.",
    "unresolved": f"A running consumer checks the effect again by itself. {_LOOKUP_ADVICE}",
    "proof-rejected": ADVICE["proof-rejected"],
    "owner-silent": ADVICE["owner-silent"],
    "restored": "It runs at the first retry after the confirmation and the grace period, unless it uses a stream that "
    "is still held. If reconcile fails, fix that.",
    "in_flight": "Wait for the running attempt of this effect. If it hangs, stop its process.",
    "conflict": "The key was used for a different request. Restore that request in intents, because a new key would "
    "run the effect again. If the effect has failed permanently, check that all callers of its key have "
    "an on_permanent_failure.",
    "changed": "Nothing was sent for this effect since the restore. Compare all events of its request with the "
    "provider's records; `journal status --full` lists the logged effects. Unless the difference is harmless, park and "
    "dismiss the changed events, and send only what is missing, under a new key or ID.",
    "dismissed": "The effect isn't sent again, because someone may have done it by hand. If it has happened, resolve "
    "it as accepted, which lets the rest of this event run. If it hasn't and is still needed, retry the event in the "
    "other consumer, or call clear_effect() to send it without that consumer's remaining effects. Otherwise, park the "
    "event here too. If this consumer has replaced the other, delete the old cursor, which ends the event here.",
    "orphaned": "Make intents return this key again. If you removed it on purpose, resolve it if it may have happened, "
    "and then park the event. To run the event's other effects instead, pass on_orphaned='ignore'. "
    "That does not apply if this effect has failed permanently, as a declined charge does.",
    "skipped": "The consumer waits for as long as its on_unresolved option returns 'skip'.",
    "resolved": "The effect was resolved. The consumer continues at its next retry or start.",
    "corrupt": "Run `journal store verify`, and restore a backup if the log is corrupt.",
    "unusable": "Delete the cursor, or move it. That drops the effects of every event that it passes.",
    "distant": "The cursor is too far behind to find its next event. Run its consumer, or delete the cursor.",
}
_CONSUMER_ADVICE: Final = _ADVICE | {
    "unattended": f"{_ADVICE['unattended']} If you have replaced it with scheduled calls of recover(), "
    "call j.save_cursor(name, j.cursor(name)) once to end this alarm.",
}
_READ_MODEL_ADVICE: Final = _ADVICE | {
    "error": "A running read model keeps retrying. If it can't apply the event, change its function and deploy that. "
    "If its tables are wrong, call its rebuild().",
    "unattended": "Start the read model, or delete its cursor if it is no longer needed. "
    "If you have gone back to a lower version of it, call its rebuild().",
    "unusable": "The journal lacks events that the read model needs. Restore its tables from a backup, or remove it.",
}
_RECOVER_ADVICE: Final = _ADVICE | {
    "failed": "The effect is tried again only when your program next calls recover().",
    "error": "Fix the cause. The event is tried again only when your program next calls recover().",
    "unresolved": "Your program must call recover() again, unless it is still waiting in that call. "
    f"{_LOOKUP_ADVICE} If the error of recover() has told you to resolve the effect, you can do that now.",
    "restored": "It runs when your program calls recover() after the confirmation and the grace period, unless it "
    "uses a stream that is still held. If reconcile fails, fix that.",
    "skipped": "Each call of recover() stops here for as long as its on_unresolved option returns 'skip'.",
    "resolved": "The effect was resolved. The cursor moves on when your program next calls recover().",
    "distant": "The cursor is too far behind to find its next event. Run its program, or delete the cursor.",
}
_RETRYING_ADVICE: Final = {
    "failed": "The consumer tries the effect again by itself.",
    "error": "Fix the cause. The consumer tries again by itself.",
    "unresolved": _ADVICE["unresolved"],
    "restored": _ADVICE["restored"],
}
"""The advice while a consumer is running, for each reason that its next try can end."""
UNORDERED_ADVICE: Final = (
    "The later events of all streams are blocked, because ordered_by can't place this one in a group."
)
OLDER_CODE_ADVICE: Final = (
    "The consumer's process can't decode an event, so it may be running older code. "
    "It hands the consumer over as soon as a process that can decode the event starts it too."
)
STOPPED_ADVICE: Final = "No process runs this consumer, so its events wait until you start it."
PAUSED_ADVICE: Final = "The consumer is paused, and won't start or retry any effects until you resume it."
FAILED_RETRY_ADVICE: Final = "The retry of this event has failed, and later events wait for it. Retry or dismiss it."
_CRASH_ADVICE: Final = "Find out what ends the process, such as a lack of memory in this effect, or park the event."
_DELAY_ADVICE: Final = "The provider has asked for a delay. A running consumer tries again when it ends."
_RECOVER_DELAY_ADVICE: Final = (
    "The provider has asked for a delay. The first call of recover() after its end tries again."
)
_WAIT_ADVICE: Final = "Nothing has failed: intents has raised RetryAfter, because the event isn't ready yet."
_POLL_ADVICE: Final = "A running consumer polls it again by itself."
_RECOVER_POLL_ADVICE: Final = "It is polled again when your program next calls recover()."
_LONG_WAIT_ADVICE: Final = (
    "Because this cursor handles one event at a time, a later event has been waiting for five minutes or more. "
    "To let other streams carry on during a wait, run it as a consumer with concurrency. "
    "If the operation should have ended by now, check it with the provider."
)
_ADVICE_BY_KIND: Final = {
    "consume": _CONSUMER_ADVICE,
    cursors.READ_MODEL_KIND: _READ_MODEL_ADVICE,
    cursors.RECOVER_KIND: _RECOVER_ADVICE,
}


def advice_for(status: CursorStatus) -> str | None:
    """Return what to do about a cursor's reason, or `None` if it has no reason."""
    if status.reason == crashes.CRASHING and status.key is not None:
        return _CRASH_ADVICE
    if status.reason == WAITING:
        poll_advice = _RECOVER_POLL_ADVICE if status.kind == cursors.RECOVER_KIND else _POLL_ADVICE
        return f"{_WAIT_ADVICE} {_LONG_WAIT_ADVICE if status.is_stuck else poll_advice}"
    if status.retry_at is not None:
        return _RECOVER_DELAY_ADVICE if status.kind == cursors.RECOVER_KIND else _DELAY_ADVICE
    texts = _ADVICE_BY_KIND.get(status.kind or "", _ADVICE)
    return status.advice or texts.get(status.reason or "")


def with_next_attempt(status: CursorStatus, due_at: int, now: int) -> CursorStatus:
    """If a running consumer will retry by itself, let its advice say so, and when."""
    has_retry_loop = status.is_running and status.kind in ("consume", "project")
    advice = _RETRYING_ADVICE.get(status.reason or "")
    if not has_retry_loop or advice is None:
        return status
    advice = status.advice or advice
    if due_at > now:
        advice += f" Its next try is due by {format_second(to_datetime(due_at))} UTC."
    return replace(status, advice=advice)
