"""Keeps some workers free for healthy providers, however many attempts hang elsewhere."""

from __future__ import annotations

from typing import Literal

Risk = Literal["retry", "hanging", "exposed"]
"""Why a turn may hang.

A *retry* repeats a failed event at a closed circuit, and a *hanging* turn makes any attempt at a provider that hangs.
An *exposed* turn may reach any other provider that keeps failing.
"""


class Shares:
    """Counts the running turns that may hang.

    Retries and hanging turns together get half of the workers, and all three kinds together get three quarters. A
    provider that has had a brief outage can therefore show that it's back, even if the half is full.
    """

    def __init__(self, concurrency: int) -> None:
        self._half = max(1, concurrency // 2)
        self._three_quarters = max(1, concurrency * 3 // 4)
        self._running: dict[Risk, int] = {"retry": 0, "hanging": 0, "exposed": 0}

    @property
    def retries_and_hanging(self) -> int:
        """The number of running turns of those two kinds."""
        return self._running["retry"] + self._running["hanging"]

    def allows(self, risk: Risk) -> bool:
        """Return whether another turn of a kind may start."""
        if sum(self._running.values()) >= self._three_quarters:
            return False
        # One retry may exceed the half, or a provider that has recovered would wait for another that hangs.
        is_first_retry = risk == "retry" and not self._running["retry"]
        return risk == "exposed" or is_first_retry or self.retries_and_hanging < self._half

    def count(self, risk: Risk, change: int) -> None:
        """Note that a turn has started or ended."""
        self._running[risk] += change
