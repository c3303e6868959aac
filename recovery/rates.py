"""Spaces the requests to the providers that have a rate limit."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Final

_HEADROOM: Final = 1.05
"""Stretches the intervals. At the exact rate, a few milliseconds of jitter put one request too many into a second."""
_ANSWER_SECONDS: Final = 60
"""How long the answer of a function holds. A tenant may change their plan."""
_IDLE_SECONDS: Final = 10
"""A provider is kept for this long after its last use, because another thread may be about to take its permit."""
_SWEEP_SIZE_MIN: Final = 256

Rates = Mapping[str, float] | Callable[[str], float | None]
"""The requests per second for each provider. A function returns `None` for one without a limit."""


class Limit:
    """Hands out one permit in each interval. Unused ones don't add up, so a quiet period is never followed by a burst.

    Attributes:
        interval: The seconds between two requests, or 0 if the provider has no limit.
        expires_at: When to ask for the provider's rate again.
        used_at: When it was last looked up.
        next_permit: When the next permit is due.
    """

    def __init__(self, lock: AbstractContextManager[object], interval: float = 0) -> None:
        self._lock = lock
        self.interval = interval
        self.expires_at = math.inf
        self.used_at = self.next_permit = self._next_request = -math.inf

    def take(self, now: float) -> bool:
        """Take a permit if one is due, and return whether it was."""
        with self._lock:
            if now < self.next_permit:
                return False
            # A permit that is taken late uses up the headroom first, so that a busy process loses no more of the rate.
            self.next_permit = max(self.next_permit + self.interval * _HEADROOM, now + self.interval)
            return True

    def give_back(self) -> None:
        """Return a permit that wasn't used, for example because its effect has given up."""
        with self._lock:
            self.next_permit -= self.interval * _HEADROOM

    def schedule(self, now: float) -> float:
        """Reserve the time at which a request that has a permit may start, and return it.

        That is usually now. But an event that gets its permit in a lane still has to run its code up to the effect. If
        that takes longer for some events than for others, their requests would otherwise arrive together.
        """
        with self._lock:
            starts_at = max(now, self._next_request)
            self._next_request = starts_at + self.interval
            return starts_at

    def borrow(self, now: float) -> None:
        """Count a request that starts now without a permit, and delay the next one to make up for it."""
        with self._lock:
            self.next_permit = max(now, self.next_permit) + self.interval
            self._next_request = max(now, self._next_request) + self.interval

    def is_idle(self, now: float) -> bool:
        """Return whether it's unused and has no request to delay, so that a new one would behave in the same way."""
        return now > max(self.used_at, self.next_permit, self._next_request) + _IDLE_SECONDS


class RateLimits:
    """Finds each provider's `Limit`. With a function, names may come and go, so it forgets the idle ones.

    Times are seconds on any one clock. All consumers and calls of a handle share this object, from any thread.
    """

    def __init__(self, rates: Rates, lock: AbstractContextManager[object]) -> None:
        self._lock = lock
        self._ask = None if isinstance(rates, Mapping) else rates
        fixed = rates if isinstance(rates, Mapping) else {}
        self._limits = {name: Limit(lock, 1 / rate) for name, rate in fixed.items()}
        self._sweep_size = _SWEEP_SIZE_MIN

    def may_limit(self, provider: str, now: float) -> bool:
        """Return `False` if a provider is known to have no limit. This never calls the function."""
        limit = self._limits.get(provider)
        return self._ask is not None if limit is None else limit.interval > 0 or now >= limit.expires_at

    def find(self, provider: str | None, now: float) -> Limit | None:
        """Return a provider's limit if it has one, or raise what the function raises. Use it at once."""
        if provider is None:
            return None
        if self._ask is None:
            return self._limits.get(provider)
        with self._lock:
            if limit := self._limits.get(provider):
                limit.used_at = now
        if limit is None or now >= limit.expires_at:
            limit = self._store(provider, self._ask(provider), now)  # The application's code runs without the lock.
        return limit if limit.interval else None

    def give_back(self, provider: str | None) -> None:
        """Return an unused permit, unless its provider has been forgotten since."""
        if provider is not None and (limit := self._limits.get(provider)):
            limit.give_back()

    def _store(self, provider: str, rate: float | None, now: float) -> Limit:
        with self._lock:
            if len(self._limits) >= self._sweep_size:
                self._limits = {name: limit for name, limit in self._limits.items() if not limit.is_idle(now)}
                self._sweep_size = max(2 * len(self._limits), _SWEEP_SIZE_MIN)
            limit = self._limits.get(provider) or Limit(self._lock)
            limit.interval = 0 if rate is None else 1 / rate
            limit.used_at, limit.expires_at = now, now + _ANSWER_SECONDS
            # Add it last. `may_limit` reads without the lock, and would otherwise find that it has no limit.
            self._limits[provider] = limit
            return limit
