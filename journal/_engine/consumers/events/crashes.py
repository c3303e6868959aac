"""Finds the event that keeps ending a consumer's processes, so that an operator can park it.

A process that dies cannot save a failure, but its effect's records show the death. A consumer runs a *suspect* event
alone, so that no other effect is interrupted with it again. A suspicion never decides whether an effect runs.
"""

from __future__ import annotations

from typing import Final

from journal._base import storage
from journal._base.format.records import INTENT, RELEASED, VIA_RECONCILE, StoredEffectEvent
from journal._base.support.redaction import split_error
from journal._engine.effects import ledger
from journal._engine.effects.reading import read_events

CRASHING: Final = "crashing"
"""The reason in the status of a cursor whose effect `is_crashing`."""

_SUSPECT_ATTEMPTS: Final = 3
"""Fewer interruptions may be deployments."""


def is_suspect(entry: StoredEffectEvent) -> bool:
    """Return whether an effect has had several attempts, and the last may have ended its process."""
    if entry.attempts < _SUSPECT_ATTEMPTS:
        return False
    # Another process may still be running this attempt. If we wait for it and it dies, we repeat the effect without
    # another check, and could crash with other events in flight. So count it as a suspect already.
    if entry.phase is INTENT:
        return True
    error_type, _ = split_error(entry.error)
    has_exited = error_type == "SystemExit"  # This is also how gunicorn ends a worker that has timed out.
    return entry.phase is RELEASED and (has_exited or entry.reason == ledger.OWNER_DEAD)


def is_crashing(reader: storage.Reader, entry: StoredEffectEvent) -> bool:
    """Return whether a suspect effect was repeated, and that attempt has no outcome either."""
    state = ledger.read_effect(reader, entry.key) if is_suspect(entry) else None
    history = [row.record for row in read_events(reader, state)] if state else []
    # A lookup's answer does not show how the attempt before it has ended.
    earlier = [each for each in history if each.attempts < entry.attempts and each.via is not VIA_RECONCILE]
    return bool(earlier) and is_suspect(earlier[0])
