"""Whether an effect will be sent after an operator resolves it. The commands and the pages both show these words.

This describes what `resolutions.tell_consumer` does, so it must change with it.
"""

from __future__ import annotations

from functools import cache
from typing import Final

import msgspec

from journal._base import storage
from journal._base.format.records import UNWANTED
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.effects.after_restore import logged_effects
from journal._engine.log.cursors import read_row
from journal._ops.reports.effect_states import GONE_ADVICE, state_of
from journal._ops.reports.permanent_failures import ConsumedEvent, consumed_event
from journal._ops.reports.waiting import FailedRetries
from journal.errors import NotPerformed
from journal.values.admin import EffectDetail

CORRECTION_WARNING: Final = "If a later effect has the old result in its key, that effect can run again."
LATER_EVENTS_WARNING: Final = "Check that no later event of its stream, such as a cancellation, has made it obsolete."
_SHARED_KEY: Final = "another event or a direct call uses its key"
_OUTDATED_ROW: Final = (
    "It will not be sent with this data, because its row has been edited or removed since. "
    "The next run only sends what the row's latest version asks for."
)
_CONDITION_NOTICE: Final = "If its give_up_if is still true then, it gives up again instead."
_DUPLICATE_WARNING: Final = "If it did happen, or its request is still on its way, it will happen twice."
_LOGGED_WARNING: Final = "The old logs show that it SUCCEEDED. Unless that was undone, it will happen twice."


class Consequence(msgspec.Struct, frozen=True):
    """What follows a resolution. `is_sent` means that the effect needs no further request to be sent."""

    text: str
    is_sent: bool = False


def has_logged_success(store: storage.Store, effect: EffectDetail) -> bool:
    """Return whether the logs from before a restore show that an effect has succeeded."""
    is_recorded = state_of(effect) in ("result-lost", "success-denied")
    return is_recorded or logged_effects.has_lost_success(store, effect.record.key)


class Forecast:
    """Describes the resolutions on one page or in one command, which may cover thousands of effects."""

    def __init__(self, store: storage.Store, indexes: cursor_actions.Indexes) -> None:
        self._store = store
        self._indexes = indexes
        self._failed_retries = cache(self._read_failed_retries)

    def consequence(self, effect: EffectDetail, outcome: object, resend: bool = False) -> Consequence:
        """Return what follows if `Admin.resolve` accepts these arguments now."""
        if effect.record.phase == "accepted":
            return Consequence(f"It will not be sent, but its result is replaced. {CORRECTION_WARNING}")
        if not isinstance(outcome, NotPerformed):
            return Consequence("It will not be sent.")

        warning = _LOGGED_WARNING if has_logged_success(self._store, effect) else _DUPLICATE_WARNING
        event = consumed_event(self._store, effect.record.key, self._indexes)
        if event is None and effect.blocks_event:
            is_sent, when = True, "by the next recover() that starts before its event, so do not compact that event"
        elif event is None:
            is_sent, when = False, "until the application makes a new call with its key"
        elif event.state == "gone":
            return Consequence(f"It will not be sent unless {_SHARED_KEY}. {GONE_ADVICE}")
        elif event.is_row and event.later_events:
            return Consequence(f"{_OUTDATED_ROW} {warning}")
        elif event.is_orphan:
            is_sent, when = False, "unless your code returns its key again, but a new key that replaces it can be"
        else:
            is_sent, when = self._for_consumer(event, effect.stream, resend=resend)
        text = f"It {'will' if is_sent else 'will not'} be sent {when}."
        if effect.record.gave_up == UNWANTED:
            text += f" {_CONDITION_NOTICE}"
        text += f" {warning}"
        if event is not None and event.later_events:
            text += f" {LATER_EVENTS_WARNING}"
        return Consequence(text, is_sent)

    def _for_consumer(self, event: ConsumedEvent, stream: str | None, *, resend: bool) -> tuple[bool, str]:
        if event.state not in ("unread", "queued") and not resend:
            return False, f"until you retry its event, or {_SHARED_KEY}"
        retries = self._failed_retries(event.consumer)
        if retries and (failed := retries.before(event.position, stream, is_unread=event.state == "unread")):
            return True, f"once the failed retry at position {failed} has run or is dismissed"
        return True, "by its consumer, now or when the consumer next runs"

    def _read_failed_retries(self, name: str) -> FailedRetries | None:
        row = read_row(self._store, name)
        index = cursor_actions.read_index(self._store, name, self._indexes)
        failed = cursor_actions.read_lasts(self._store, name, index.failed, index)
        return None if row is None else FailedRetries(self._store, row, failed)
