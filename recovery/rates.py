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
_UNKNOWN_INTERVAL: Final = 1.0
"""Until the function has answered for a provider, its lanes start one turn a second, which will ask for the rate."""
_SWEEP_SIZE_MIN: Final = 256

Rates = Mapping[str, float] | Callable[[str], float | None]
"""The requests per second for each provider. A function returns `None` for one without a limit."""


class Limit:
    """Hands out one permit in each interval. Unused ones don't add up, so a quiet period is never followed by a burst.

    Attributes:
        interval: The seconds between two requests, or 0 if the provider has no limit.
        expires_at: When to ask for the provider's rate again.
        used_at: When it was last looked up.
        calls: The number of running calls that may need it.
        next_permit: When the next permit is due.
    """

    def __init__(self, lock: AbstractContextManager[object], interval: float, expires_at: float = math.inf) -> None:
        self._lock = lock
        self.interval = interval
        self.expires_at = expires_at
        self.calls = 0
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

    def realign(self) -> None:
        """Make the next permit due one interval after the last scheduled request."""
        with self._lock:
            self.next_permit = self._next_request + self.interval * (_HEADROOM - 1)

    def borrow(self, now: float) -> None:
        """Count a request that starts now without a permit, and delay the next one to make up for it."""
        with self._lock:
            self.next_permit = max(now, self.next_permit) + self.interval
            self._next_request = max(now, self._next_request) + self.interval

    def is_idle(self, now: float) -> bool:
        """Return whether it's unused and has no request to delay, so that a new one would behave in the same way."""
        return not self.calls and now > max(self.used_at, self.next_permit, self._next_request) + _IDLE_SECONDS


class RateLimits:
    """Finds each provider's `Limit`. With a function, names may come and go, so it forgets the idle ones.

    Times are seconds on any one clock. All consumers and calls of a handle share this object, from any thread. Only
    `find` calls the function, which may block. Never use it in a scheduler or an event loop, or with a lock.
    """

    def __init__(self, rates: Rates, lock: AbstractContextManager[object]) -> None:
        self._lock = lock
        self._ask = None if isinstance(rates, Mapping) else rates
        fixed = rates if isinstance(rates, Mapping) else {}
        self._limits: dict[str | None, Limit] = {name: Limit(lock, 1 / rate) for name, rate in fixed.items()}
        self._sweep_size = _SWEEP_SIZE_MIN

    def may_limit(self, provider: str, now: float) -> bool:
        """Return `False` if a provider is known to have no limit."""
        limit = self._limits.get(provider)
        return self._ask is not None if limit is None else limit.interval > 0 or now >= limit.expires_at

    def must_ask(self, provider: str | None, now: float) -> bool:
        """Return whether the function has yet to answer for a provider, or its answer has expired."""
        limit = self._limits.get(provider)
        return self._ask is not None if limit is None else now >= limit.expires_at

    def find(self, provider: str | None, now: float) -> Limit | None:
        """Act like `stored`, but first ask the function if that is due, and raise what it raises."""
        if provider is not None and self._ask is not None and self.must_ask(provider, now):
            rate = self._ask(provider)  # The application's code runs without the lock.
            with self._lock:
                limit = self._entry(provider, now)
                limit.interval = 0 if rate is None else 1 / rate
                limit.expires_at = now + _ANSWER_SECONDS
        return self.stored(provider, now)

    def stored(self, provider: str | None, now: float) -> Limit | None:
        """Return a provider's limit, if it has one by the last answer, even an expired one. Use it at once."""
        if provider is None:
            return None
        if self._ask is None:
            return self._limits.get(provider)
        limit = self._entry(provider, now)
        return limit if limit.interval else None

    def count_calls(self, provider: str | None, change: int, now: float) -> None:
        """Keep a provider while a call runs, because a retry has to be counted even after a slow lookup."""
        if self._ask is not None:
            with self._lock:
                self._entry(provider, now).calls += change

    def give_back(self, provider: str | None) -> None:
        """Return an unused permit, unless its provider has no limit or has been forgotten since."""
        if limit := self._limits.get(provider):
            limit.give_back()

    def _entry(self, provider: str | None, now: float) -> Limit:
        with self._lock:
            if (limit := self._limits.get(provider)) is None:
                if len(self._limits) >= self._sweep_size:
                    self._limits = {name: each for name, each in self._limits.items() if not each.is_idle(now)}
                    self._sweep_size = max(2 * len(self._limits), _SWEEP_SIZE_MIN)
                limit = self._limits[provider] = Limit(self._lock, _UNKNOWN_INTERVAL, expires_at=-math.inf)
            limit.used_at = now
            return limit
