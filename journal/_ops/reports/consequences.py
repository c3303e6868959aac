"""Whether an effect will be sent after an operator resolves it. The commands and the pages both show these words.

This describes what `resolutions.tell_consumer` does, so it must change with it. It assumes that the application's
code still makes the intents that it made at the last attempt.
"""

from __future__ import annotations

from functools import cache
from operator import attrgetter
from typing import Final

import msgspec

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.codec.text import shell_word
from journal._base.format import stop_causes
from journal._base.format.records import UNWANTED
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.consumers.repairs.set_aside import find_set_aside
from journal._engine.effects import ledger
from journal._engine.effects.after_restore import logged_effects
from journal._engine.log import reading
from journal._engine.log.cursors import read_row
from journal._ops.reports.effect_states import GONE_ADVICE, state_of
from journal._ops.reports.labels import read_event
from journal._ops.reports.permanent_failures import ConsumedEvent, consumed_event, read_progress
from journal._ops.reports.recognition import find_saga_stop, is_removal, saga_action
from journal._ops.reports.rows import describe_action
from journal._ops.reports.waiting import FailedRetries
from journal.errors import NotPerformed
from journal.values import Uncertain
from journal.values.admin import EffectDetail

CORRECTION_WARNING: Final = "If a later effect has the old result in its key, that effect can run again."
LATER_EVENTS_WARNING: Final = "Check that no later event of its stream, such as a cancellation, has made it obsolete."
_SHARED_KEY: Final = "another event or a direct call uses its key"
_PENDING: Final = ("unread", "queued")
_IF_GIVEN: Final = "by the next run that is given its row. If the row has left the list, put it back first"
_UNDETERMINED_ROW: Final = (
    "If an edit of its row has changed the request, the row stays stuck until you record whether it happened, "
    "or dismiss the row."
)
_MAY_NEED_OUTCOME: Final = "Its event goes on, unless the effect has an on_permanent_failure or belongs to a saga."
_CONDITION_NOTICE: Final = "If its give_up_if is still true then, it gives up again instead."
_DUPLICATE_WARNING: Final = "If it did happen, or its request is still on its way, it will happen twice."
_STAYS_WARNING: Final = "If it did happen, nothing will undo it."
_LOGGED_WARNING: Final = "The old logs show that it SUCCEEDED. Unless that was undone, it will happen twice."


class Consequence(msgspec.Struct, frozen=True):
    """What follows a resolution.

    Attributes:
        is_sent: Whether the effect needs no further request to be sent.
        unblocks: Whether its event is known to continue without sending it.
    """

    summary: str
    is_sent: bool = False
    warnings: tuple[str, ...] = ()
    unblocks: bool = False

    @property
    def text(self) -> str:
        """The summary, followed by the warnings."""
        return " ".join((self.summary, *self.warnings))


def has_logged_success(store: storage.Store, effect: EffectDetail) -> bool:
    """Return whether the logs from before a restore show that an effect has succeeded."""
    is_recorded = state_of(effect) in ("result-lost", "success-denied")
    return is_recorded or logged_effects.has_lost_success(store, effect.record.key)


def can_stay_unknown(effect: EffectDetail) -> bool:
    """Return whether to offer "cannot be determined". It's untrue of a certain failure, and may not unblock."""
    return effect.may_have_happened and not effect.needs_outcome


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
            return self._without_sending(effect, is_unknown=isinstance(outcome, Uncertain))

        if stop := self.saga_stop(effect):
            return Consequence(f"It will not be sent, because its saga was {stop}.", warnings=(_STAYS_WARNING,))
        event = consumed_event(self._store, effect.record.key, self._indexes)
        if event is None and effect.blocks_event:
            is_sent, when = True, "by the next recover() that starts before its event, so do not compact that event"
        elif event is None:
            is_sent, when = False, "until the application makes a new call with its key"
        elif event.state == "gone":
            return Consequence(f"It will not be sent unless {_SHARED_KEY}. {GONE_ADVICE}")
        elif event.is_row and (event.later_events or event.cause != stop_causes.ORPHANED):
            is_sent, when = self._for_row(event, effect.stream or "", resend=resend)
        elif event.cause == stop_causes.ORPHANED:
            is_sent, when = False, "unless your code returns its key again. Its event may stay blocked until then"
        else:
            is_sent, when = self._for_consumer(event, effect.stream, resend=resend)
        summary = f"It {'will' if is_sent else 'will not'} be sent {when}."
        # Only the application's code knows whether a resolution ends a conflict. A row's edit may correct its request.
        if is_sent and event is not None and event.obstacle and not (event.is_row and event.later_events):
            summary = f"It can be sent {when}, unless its event is still blocked by {event.obstacle}."
        return Consequence(summary, is_sent, self._warnings(effect, event))

    def saga_stop(self, effect: EffectDetail) -> str | None:
        """Return the result of `find_saga_stop` for an effect."""
        key = effect.record.key
        state = ledger.read_effect(self._store, encode_key(key)) if saga_action(key, None) else None
        return None if state is None else find_saga_stop(self._store, state.record)

    def _without_sending(self, effect: EffectDetail, *, is_unknown: bool) -> Consequence:
        """Return what follows if an operator records that an effect has happened, or that its outcome is unknown."""
        matters = effect.blocks_event or is_unknown
        event = consumed_event(self._store, effect.record.key, self._indexes) if matters else None
        if is_unknown and (effect.needs_outcome or (event and event.cause == stop_causes.NEEDS_OUTCOME)):
            return Consequence("It will not be sent, and its event can't go on until you record whether it happened.")
        warning = None
        if is_unknown and event and event.is_row and event.later_events:
            warning = _UNDETERMINED_ROW
        elif effect.blocks_event and event and event.obstacle:
            warning = f"Its event goes on, unless it's still blocked by {event.obstacle}."
        elif effect.blocks_event and is_unknown and effect.needs_outcome is None:
            warning = _MAY_NEED_OUTCOME
        if warning:
            return Consequence("It will not be sent.", warnings=(warning,))
        return Consequence("It will not be sent.", unblocks=effect.blocks_event and not self.saga_stop(effect))

    def _warnings(self, effect: EffectDetail, event: ConsumedEvent | None) -> tuple[str, ...]:
        """Return the risks of recording that an effect didn't happen."""
        warnings = [_CONDITION_NOTICE] if effect.record.gave_up == UNWANTED else []
        warnings.append(_LOGGED_WARNING if has_logged_success(self._store, effect) else _DUPLICATE_WARNING)
        if event is not None and event.later_events and not event.is_row:
            warnings.append(LATER_EVENTS_WARNING)
        return tuple(warnings)

    def _for_row(self, event: ConsumedEvent, row_id: str, *, resend: bool) -> tuple[bool, str]:
        """Follow `RowGate`, which only lets a row's latest version send, unless an operator has stopped the row."""
        latest = max(reading.envelopes(self._store, row_id, 0), key=attrgetter("position"))
        decision = find_set_aside(self._indexes, event.consumer, row_id, latest.position + 1, self._store)
        if_given = _IF_GIVEN
        if decision is not None:
            stopped = describe_action(decision)
            if decision.action == "dismiss":
                command = f"journal retry PATH {shell_word(event.consumer)} --stream={shell_word(row_id)} --resend"
                return False, f"until you also retry its row with `{command}`, because the row was {stopped}"
            if not (resend and decision.position == event.position):
                return False, f"until you also retry its row, which was {stopped}"
            if_given += f". That overrides the park: the row was {stopped}"
        if not event.later_events:
            return (True, if_given) if resend or event.state in _PENDING else (False, "until you also retry its row")
        if is_removal(read_event(self._store, latest.position)):
            return False, "with this data, because its row has been removed since"
        if read_progress(self._store, event.consumer, latest.position, self._indexes) not in _PENDING:
            return False, "until you edit its row again, because the row's latest version has already had its turn"
        return True, f"as the row's latest version asks for it, and not with the earlier data, {if_given}"

    def _for_consumer(self, event: ConsumedEvent, stream: str | None, *, resend: bool) -> tuple[bool, str]:
        if event.state not in _PENDING and not resend:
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
