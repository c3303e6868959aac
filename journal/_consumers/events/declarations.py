"""Logs the likely mistakes in intents."""

from __future__ import annotations

from typing import Literal

from journal._effects.calls import EffectCall
from journal._format.records import StoredEffectEvent
from journal._primitives.requests import Log, Steps


def log_if_shared(call: EffectCall, entry: StoredEffectEvent) -> Steps[None]:
    """Log an error if `entry` is another consumer's outcome for the same event, unless both gave the same request."""
    if not call.consumer:  # Without a name, `recover` may do any consumer's work.
        return
    if call.is_foreign(entry) and (call.request is None or call.request != entry.request):
        reason = (
            f"it did not run, because consumer {entry.consumer!r} has used its key; "
            "change the key, or pass the same request= in both if they are one effect"
        )
        yield from _log_once(call, "error", "effect_shared", reason)


def log_dropped(call: EffectCall) -> Steps[None]:
    """Log an error for an intent that has the key of an earlier one of its event, but another `run`."""
    reason = (
        "it did not run, because an earlier intent of the event has its key; "
        "change the key, or pass the same request= in both if they are one effect"
    )
    return _log_once(call, "error", "effect_shared", reason)


def _log_once(call: EffectCall, level: Literal["warning", "error"], event: str, reason: str) -> Steps[None]:
    if (call.consumer, reason) not in call.ctx.logged:
        call.ctx.logged.add((call.consumer, reason))
        yield Log(level, event, {"consumer": call.consumer or None, "key": call.key, "reason": reason})
