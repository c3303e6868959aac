"""Keeps some workers free for healthy providers, however many attempts hang elsewhere."""

from __future__ import annotations

from typing import Literal

Risk = Literal["retry", "trial", "exposed"]
"""Why a turn is likely to hang.

A *trial* is any attempt at an open circuit, and a *retry* repeats a failed event elsewhere. An *exposed* turn may reach
a provider that answers some events, so that its circuit stays closed, but has failed for many others.
"""


class Shares:
    """Counts the running turns that may hang.

    Retries and trials together get half of the workers, and all three kinds together get three quarters.
    """

    def __init__(self, concurrency: int) -> None:
        self._half = max(1, concurrency // 2)
        self._three_quarters = max(1, concurrency * 3 // 4)
        self._running: dict[Risk, int] = {"retry": 0, "trial": 0, "exposed": 0}

    @property
    def retries_and_trials(self) -> int:
        """The number of running turns of those two kinds."""
        return self._running["retry"] + self._running["trial"]

    def allows(self, risk: Risk) -> bool:
        """Return whether another turn of a kind may start."""
        if sum(self._running.values()) >= self._three_quarters:
            return False
        # One retry may exceed the half, or a provider that has recovered would wait for the trials at another.
        is_first_retry = risk == "retry" and not self._running["retry"]
        return risk == "exposed" or is_first_retry or self.retries_and_trials < self._half

    def count(self, risk: Risk, change: int) -> None:
        """Note that a turn has started or ended."""
        self._running[risk] += change
