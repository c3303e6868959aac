"""Lets time pass for the events that aren't ready, whose `intents` has raised `RetryAfter`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from journal import Stop
from journal.testing.histories.history import MOMENT, History
from journal.testing.histories.meanwhile import Meanwhile

_EXACT_POLLS: Final = 20
"""How many polls get exactly their delay. Each further one doubles the wait, so that an hour takes only a few."""
_PATIENCE: Final = timedelta(days=30)
"""How long an event is polled while nothing else happens."""


@dataclass
class Polls:
    """The polls since a history has last made progress."""

    history: History
    meanwhile: Meanwhile
    _place: object = None
    _count: int = 0
    _since: datetime = field(init=False)

    def prepare(self, waits: Sequence[Stop], progress: object) -> bool:
        """Move on to the next poll. Return `False` if a timer is due first, or if we have waited for long enough.

        `progress` changes whenever a consumer has got further, after which the polls start afresh.
        """
        history = self.history
        if not waits:
            return False
        place = (history.taken, progress, [stop.position for stop in waits])
        if place != self._place:
            self._place, self._count, self._since = place, 0, history.clock.now
            for stop in waits:
                history.say(f"Event {stop.op_id!r} of {stop.stream} isn't ready")
            # Offering the surprises at every poll would multiply the histories, without adding any new order.
            if self.meanwhile.interrupt("while it isn't ready"):
                return True

        due = self._next_due(waits)
        if due is None:
            return False
        self._count += 1
        history.wait(due - history.clock.now)
        return True

    def _next_due(self, waits: Sequence[Stop]) -> datetime | None:
        now = self.history.clock.now
        timer = self.meanwhile.next_timer()
        # Poll just before a timer, or a long step could let a deadline expire although the operation had ended in time.
        latest = timer.at - MOMENT if timer else self.meanwhile.end or datetime.max.replace(tzinfo=now.tzinfo)
        due = min(stop.retry_at or now for stop in waits)
        waited = now - self._since
        if due > latest or waited >= _PATIENCE:
            return None
        return due if self._count < _EXACT_POLLS else max(due, min(now + max(waited, MOMENT), latest))
