"""Spaces the attempts of an effect that was declined but has to be retried, such as a saga's refund.

As a permanent failure, such a decline would end its event. An operator who then dismissed that failure, as they would
any other decline, would silently drop the remaining steps or undos.
"""

from __future__ import annotations

from typing import Final

from journal._base.format import stop_causes
from journal._base.format.records import StoredEffectEvent
from journal._base.support.marks import ONLY_ITS_EVENT, add_mark, set_cause
from journal._engine.effects import ledger, requested_delays
from journal._engine.effects.calls import EffectCall
from journal.errors import EffectFailedError

_HOUR: Final = 3600 * 10**9
DELAYS: Final = (_HOUR, _HOUR, 24 * _HOUR, 72 * _HOUR)
"""The nanoseconds after each decline. The last delay repeats, which makes 13 attempts in 30 days, with three on the
first. Visa allows 15 in 30 days, and Mastercard ten a day."""


def due_at(declined: StoredEffectEvent) -> int:
    """Return when the attempt after a decline may start."""
    return declined.at + DELAYS[min(declined.declines, len(DELAYS)) - 1]


def error_for(call: EffectCall, state: ledger.State) -> EffectFailedError:
    """Return the error for a declined effect, which makes a consumer wait until its next attempt is due."""
    error = ledger.failed_error(call.key, state)
    requested_delays.set_delay(error, max(due_at(state.record) - call.ctx.now(), 0) / 1e9)
    return add_mark(set_cause(error, stop_causes.DECLINED), ONLY_ITS_EVENT)
