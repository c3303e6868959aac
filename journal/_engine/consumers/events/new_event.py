"""Gives a walk one event that its caller has just appended, without reading anything.

A search would show nothing that the commit hasn't shown: the event has no effects yet. It's as if we had searched at
that moment, and the reply had been slow. Whatever has changed since fails one of the turn's `Preconditions`.
"""

from __future__ import annotations

from journal._base.primitives.requests import Steps
from journal._engine.consumers.events.effect_calls import ConsumerWork
from journal._engine.consumers.events.source import JournalSource
from journal._engine.effects.preconditions import Preconditions
from journal.values import Committed
from recovery.source import EventWork


class NewEventSource(JournalSource):
    """The source of a walk without a cursor's name, over the first event of a new stream."""

    _page: list[ConsumerWork]

    def begin(self, event: Committed) -> int:
        """Take the place of `seek`."""
        self.head = self.last_read = event.position
        self._page = [EventWork(event, preconditions=Preconditions("", self._fence, epoch_position=0))]
        return event.position - 1

    def read_page(self) -> Steps[list[ConsumerWork]]:
        yield from ()
        page, self._page = self._page, []
        return page
