"""The events that aren't ready, for example because an operation that they poll is still running."""

from __future__ import annotations

import math
from collections.abc import Iterator
from heapq import heappop, heappush

from recovery.scheduling.retry_queue import Backoff


class Delays:
    """Keeps the `Backoff` of each event that has asked to wait.

    Nothing has failed, so these events stay out of the retry queue, whose pace would make them late during an outage.
    Once its delay has ended, an event starts like a new one. It keeps its backoff until that turn has ended.
    """

    def __init__(self) -> None:
        self._backoffs: dict[int, Backoff] = {}
        self._sleeping: set[int] = set()
        self._ends: list[tuple[float, int]] = []  # a heap, which may have stale entries

    def __len__(self) -> int:
        return len(self._backoffs)

    def __iter__(self) -> Iterator[int]:
        return iter(self._backoffs)

    def get(self, position: int) -> Backoff | None:
        """Return an event's backoff, if it has asked to wait."""
        return self._backoffs.get(position)

    def put(self, position: int, backoff: Backoff) -> None:
        """Start or replace an event's delay."""
        self._backoffs[position] = backoff
        self._sleeping.add(position)
        heappush(self._ends, (backoff.due, position))

    def remove(self, position: int) -> None:
        """Forget an event's backoff, if it has one."""
        self._backoffs.pop(position, None)
        self._sleeping.discard(position)

    def is_sleeping(self, position: int) -> bool:
        """Return whether an event has a delay that `take_ended` hasn't reported yet."""
        return position in self._sleeping

    def take_ended(self, now: float) -> Iterator[int]:
        """Yield the events whose delays have ended since the last call."""
        while self._ends and self._ends[0][0] <= now:
            _, position = heappop(self._ends)
            if position in self._sleeping and self._backoffs[position].due <= now:
                self._sleeping.remove(position)
                yield position

    def next_due(self) -> float:
        """Return when to call `take_ended` again."""
        return self._ends[0][0] if self._sleeping else math.inf
