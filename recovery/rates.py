"""Spaces the requests to the providers that have a rate limit."""

from __future__ import annotations

import math
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Final

_HEADROOM: Final = 1.05
"""Stretches the intervals. At the exact rate, a few milliseconds of jitter put one request too many into a second."""


class RateLimits:
    """Hands out one permit in each interval. Unused ones don't add up, so a quiet period is never followed by a burst.

    Times are seconds on any one clock. All consumers and calls of a handle share this object, from any thread.
    """

    def __init__(self, per_second: Mapping[str, float], lock: AbstractContextManager[object]) -> None:
        self._lock = lock
        self._intervals: dict[str | None, float] = {name: 1 / rate for name, rate in per_second.items()}
        self._next_permit = dict.fromkeys(self._intervals, -math.inf)
        self._next_request = dict.fromkeys(self._intervals, -math.inf)

    def __contains__(self, provider: str | None) -> bool:
        return provider in self._intervals

    def next_permit(self, provider: str | None) -> float:
        """Return when a limited provider's next permit is due."""
        return self._next_permit[provider]

    def take(self, provider: str | None, now: float) -> bool:
        """Take a permit if one is due, and return whether it was. A provider without a limit always has one."""
        if provider not in self:
            return True
        with self._lock:
            due_at, interval = self._next_permit[provider], self._intervals[provider]
            if now < due_at:
                return False
            # A permit that is taken late uses up the headroom first, so that a busy process loses no more of the rate.
            self._next_permit[provider] = max(due_at + interval * _HEADROOM, now + interval)
            return True

    def give_back(self, provider: str | None) -> None:
        """Return a permit that wasn't used, for example because its effect has given up."""
        if provider in self:
            with self._lock:
                self._next_permit[provider] -= self._intervals[provider] * _HEADROOM

    def schedule(self, provider: str | None, now: float) -> float:
        """Reserve the time at which a request that has a permit may start, and return it.

        That is usually now. But an event that gets its permit in a lane still has to run its code up to the effect. If
        that takes longer for some events than for others, their requests would otherwise arrive together.
        """
        with self._lock:
            starts_at = max(now, self._next_request[provider])
            self._next_request[provider] = starts_at + self._intervals[provider]
            return starts_at

    def borrow(self, provider: str | None, now: float) -> None:
        """Count a request that starts now without a permit, and delay the next one to make up for it."""
        with self._lock:
            for times in (self._next_permit, self._next_request):
                times[provider] = max(now, times[provider]) + self._intervals[provider]
