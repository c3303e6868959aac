"""The events for which `ordered_by` has raised, and for which `intents` has returned no work.

An event without work doesn't need an order. But `intents` may return work for it later, once an earlier event of its
unknown group has a result. The event has therefore only settled when `intents` returns nothing after all earlier events
have settled. Because an earlier event may stay blocked for ever, we also call `intents` again from time to time, in
*sweeps* over all unkeyed events.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from recovery.scheduling.positions import Positions


class Unkeyed:
    """Decides when to call `intents` again for each unkeyed event.

    `pause` returns the seconds before a sweep, given its number. `is_first` is `Scheduler.is_first`.

    Attributes:
        positions: The unkeyed events. Only this class changes it.
        sweep_at: When the current or the next sweep starts.
    """

    def __init__(self, pause: Callable[[int], float], is_first: Callable[[int], bool]) -> None:
        self.positions = Positions()
        self.sweep_at = math.inf
        self._pause = pause
        self._is_first = is_first
        self._sweeps = 0
        self._swept_through = 0

    def add(self, position: int, now: float) -> None:
        """Keep an event until it is asked again."""
        self.positions.add(position)
        if self.sweep_at == math.inf:
            self.sweep_at = now + self._pause(1)

    def take(self, now: float) -> int | None:
        """Remove and return the event to ask now, if there is one."""
        position = self.positions.first
        if not (position and self._is_first(position)):
            if now < self.sweep_at:
                return None
            position = self._continue_sweep(now)
        self.positions.discard(position)
        return position or None

    def _continue_sweep(self, now: float) -> int:
        """Return the next event of the sweep, or 0."""
        self._swept_through = self.positions.first_after(self._swept_through) or 0
        if not self.positions:
            self._sweeps = 0
            self.sweep_at = math.inf
        elif not self._swept_through:
            self._sweeps += 1
            self.sweep_at = now + self._pause(self._sweeps + 1)
        return self._swept_through
