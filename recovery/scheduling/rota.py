"""Lets providers take turns. There may be thousands of them, so no step looks at those that have nothing to start."""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterator
from heapq import heappop, heappush


class Rota:
    """Two round-robin lines of providers' names: one for open circuits, and one for closed ones.

    A provider that has nothing to start *sleeps*, until a given time or until you `wake` it.
    """

    def __init__(self, is_open: Callable[[str], bool]) -> None:
        self._is_open = is_open
        self._lines: dict[bool, OrderedDict[str, None]] = {False: OrderedDict(), True: OrderedDict()}
        self._alarm_at: dict[str, float] = {}
        self._alarms: list[tuple[float, str]] = []  # a heap, whose entries are stale unless `_alarm_at` agrees

    def wake(self, provider: str) -> None:
        """Put a provider in line, because it may have something to start, or its circuit has opened or closed."""
        is_open = self._is_open(provider)
        self._lines[not is_open].pop(provider, None)
        self._lines[is_open][provider] = None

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

    def candidates(self, now: float, *, is_open: bool) -> Iterator[str]:
        """Yield the providers of one line in turn. Either stop iterating, or put the last one to `sleep`."""
        while self._alarms and self._alarms[0][0] <= now:
            at, provider = heappop(self._alarms)
            if self._alarm_at.get(provider) == at:
                del self._alarm_at[provider]
                self.wake(provider)
        line = self._lines[is_open]
        while line:
            provider = next(iter(line))
            line.move_to_end(provider)
            yield provider

    def next_due(self, *, is_open: bool) -> float:
        """Return when a line may next have a candidate."""
        if self._lines[is_open]:
            return 0
        return self._alarms[0][0] if self._alarms else math.inf
