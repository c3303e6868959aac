"""The backoff of each event that has failed or isn't ready."""

from __future__ import annotations

import math
from collections.abc import Iterator
from heapq import heappop, heappush

import msgspec


class Backoff(msgspec.Struct, frozen=True):
    """When and how an event gets its next turn.

    Attributes:
        due: When it may start again, in the scheduler's time. With `math.inf`, only a new backoff makes it due.
        is_in_doubt: Whether its effect may have happened, and cannot be repeated safely for ever.
        provider: The `Intent.provider` of the effect at which it has failed, if any.
        is_poll: Whether nothing has failed, and the event only isn't ready.
        is_urgent: Whether it goes before all other retries once it is due, because an operator is waiting for it.
        starts_as_new: Whether it counts against no provider, and joins the ready queue instead of a lane once it's due.
    """

    due: float
    is_in_doubt: bool = False
    provider: str | None = None
    is_poll: bool = False
    is_urgent: bool = False
    starts_as_new: bool = False


class Backoffs:
    """Says when each backoff is due. An event keeps its backoff until its next turn has ended.

    Only this class changes its attributes.

    Attributes:
        by_position: The backoff of each event that has one.
        pending: The events that are backing off, which means that `take_due` hasn't reported them yet.
        polls: How many of the backoffs are polls.
    """

    def __init__(self) -> None:
        self.by_position: dict[int, Backoff] = {}
        self.pending: set[int] = set()
        self.polls = 0
        self._dues: list[tuple[float, int]] = []  # a heap, which may have stale entries

    def replace(self, position: int, backoff: Backoff | None) -> Backoff | None:
        """Start, replace or remove an event's backoff, and return the previous one."""
        if previous := self.by_position.pop(position, None):
            self.pending.discard(position)
            self.polls -= previous.is_poll
        if backoff is not None:
            self.by_position[position] = backoff
            self.pending.add(position)
            self.polls += backoff.is_poll
            if backoff.due < math.inf:
                heappush(self._dues, (backoff.due, position))
        return previous

    def take_due(self, now: float) -> Iterator[int]:
        """Yield the events that have become due since the last call."""
        while self._dues and self._dues[0][0] <= now:
            _, position = heappop(self._dues)
            if position in self.pending and self.by_position[position].due <= now:
                self.pending.remove(position)
                yield position

    def next_due(self) -> float:
        """Return when to call `take_due` again."""
        return self._dues[0][0] if self.pending and self._dues else math.inf
