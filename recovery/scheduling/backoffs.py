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
    """

    due: float
    is_in_doubt: bool = False
    provider: str | None = None
    is_poll: bool = False
    is_urgent: bool = False


class Backoffs:
    """Says when each backoff is due. An event keeps its backoff until its next turn has ended."""

    def __init__(self) -> None:
        self._backoffs: dict[int, Backoff] = {}
        self._pending: set[int] = set()
        self._ends: list[tuple[float, int]] = []  # a heap, which may have stale entries

    def __len__(self) -> int:
        return len(self._backoffs)

    def __iter__(self) -> Iterator[int]:
        return iter(self._backoffs)

    def get(self, position: int) -> Backoff | None:
        """Return an event's backoff, if it has one."""
        return self._backoffs.get(position)

    def put(self, position: int, backoff: Backoff) -> None:
        """Start or replace an event's backoff."""
        self._backoffs[position] = backoff
        self._pending.add(position)
        if backoff.due < math.inf:
            heappush(self._ends, (backoff.due, position))

    def remove(self, position: int) -> None:
        """Forget an event's backoff, if it has one."""
        self._backoffs.pop(position, None)
        self._pending.discard(position)

    def is_pending(self, position: int) -> bool:
        """Return whether an event has a backoff that `take_due` hasn't reported yet."""
        return position in self._pending

    def take_due(self, now: float) -> Iterator[int]:
        """Yield the events that have become due since the last call."""
        while self._ends and self._ends[0][0] <= now:
            _, position = heappop(self._ends)
            if position in self._pending and self._backoffs[position].due <= now:
                self._pending.remove(position)
                yield position

    def next_due(self) -> float:
        """Return when to call `take_due` again."""
        return self._ends[0][0] if self._pending and self._ends else math.inf
