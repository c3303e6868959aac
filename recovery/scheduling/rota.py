"""Lets providers take turns. There may be thousands of them, so no step looks at those that have nothing to start."""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import Literal, get_args

CircuitState = Literal["closed", "open", "hanging"]
"""A provider *hangs* if its circuit is open, and one of its failed events took long to fail."""


class Rota:
    """A round-robin line of providers' names for each state of a circuit, because each has its share of the workers.

    A provider that has nothing to start *sleeps*, until a given time or until you `wake` it.
    """

    def __init__(self, state_of: Callable[[str], CircuitState]) -> None:
        self._state_of = state_of
        self._lines: dict[CircuitState, OrderedDict[str, None]] = {
            state: OrderedDict() for state in get_args(CircuitState)
        }
        self._alarm_at: dict[str, float] = {}
        self._alarms: list[tuple[float, str]] = []  # a heap, whose entries are stale unless `_alarm_at` agrees

    def wake(self, provider: str) -> None:
        """Put a provider in line, because it may have something to start, or its circuit's state has changed."""
        own = self._lines[self._state_of(provider)]
        if provider not in own:
            self.sleep(provider, math.inf)
            own[provider] = None

    def wake_at(self, provider: str, at: float) -> None:
        """Make sure that a provider is in line from a given time on."""
        if at < self._alarm_at.get(provider, math.inf):
            self._alarm_at[provider] = at
            heappush(self._alarms, (at, provider))

    def sleep(self, provider: str, until: float) -> None:
        """Take a provider out of its line. It may come back before `until`."""
        for line in self._lines.values():
            line.pop(provider, None)
        self.wake_at(provider, until)

    def remove(self, provider: str) -> None:
        """Forget a provider."""
        self.sleep(provider, math.inf)
        self._alarm_at.pop(provider, None)
        if not self._alarm_at:
            self._alarms.clear()

    def candidates(self, now: float, state: CircuitState) -> Iterator[str]:
        """Yield the providers of one line in turn. Either stop iterating, or put the last one to `sleep`."""
        while self._alarms and self._alarms[0][0] <= now:
            at, provider = heappop(self._alarms)
            if self._alarm_at.get(provider) == at:
                del self._alarm_at[provider]
                self.wake(provider)
        line = self._lines[state]
        while line:
            provider = next(iter(line))
            line.move_to_end(provider)
            yield provider

    def next_due(self, state: CircuitState) -> float:
        """Return when a line may next have a candidate."""
        if self._lines[state]:
            return 0
        return self._alarms[0][0] if self._alarms else math.inf
