"""The requests of one history, as the providers see them."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from typing import Final, NamedTuple

from tests.faults.simulation.outages.plans import Order, Step
from tests.faults.simulation.simulation import Simulation

SLOW_SECONDS: Final = 1
"""A request that takes this long makes its provider slow, until another one there ends sooner."""
NOTICE_SECONDS: Final = 0.2
"""A turn that is already running when a provider fails or becomes slow may still reach it."""


class Request(NamedTuple):
    """One attempt at a step. `was_foreseen` means that its provider was known to be slow when it started."""

    step: Step
    started_at: float
    is_retry: bool
    was_foreseen: bool


class Traffic:
    """Follows the orders and their requests.

    Attributes:
        arrived: The orders that have been appended and aren't complete, by stream.
        running: The requests that haven't ended, by stream.
        attempts: The number of requests so far, by stream and index of the step.
        answered: The providers at which any order has succeeded with all of its requests there.
        doubts: By provider and stream, when an order began to be in doubt for the rest of the history.
        completed_at: When the last step of an order has succeeded, by stream.
        failed_at: When the first request for a step has failed, by stream and index of the step.
        retried_at: When the second request for a step has started, likewise.
    """

    def __init__(self, sim: Simulation) -> None:
        self.arrived: dict[str, Order] = {}
        self.running: dict[str, Request] = {}
        self.attempts: Counter[tuple[str, int]] = Counter()
        self.answered: set[str | None] = set()
        self.doubts: defaultdict[str | None, dict[str, float]] = defaultdict(dict)
        self.completed_at: dict[str, float] = {}
        self.failed_at: dict[tuple[str, int], float] = {}
        self.retried_at: dict[tuple[str, int], float] = {}
        self._sim = sim
        self._quick_reply_at: defaultdict[str | None, float] = defaultdict(float)
        self._slow_reply_at: defaultdict[str | None, float] = defaultdict(lambda: -math.inf)

    def note_request(self, order: Order, index: int) -> Request:
        """Note that a request has started, and return it."""
        step = order.steps[index]
        self.attempts[order.stream, index] += 1
        is_retry = self.attempts[order.stream, index] > 1
        if is_retry:
            self.retried_at.setdefault((order.stream, index), self._sim.monotonic())
        # The turn that passes a failed text leaves the gateway at once, which ends its slowness without a request.
        was_foreseen = self._is_slow(step.provider, order) and not step.continues
        self.running[order.stream] = Request(step, self._sim.monotonic(), is_retry, was_foreseen)
        return self.running[order.stream]

    def note_reply(self, order: Order, index: int, *, has_succeeded: bool) -> None:
        """Note that a request has ended."""
        request, now = self.running.pop(order.stream), self._sim.monotonic()
        step = request.step
        replies = self._quick_reply_at if now - request.started_at < SLOW_SECONDS else self._slow_reply_at
        replies[step.provider] = now
        if not has_succeeded:
            self.failed_at.setdefault((order.stream, index), now)
        if has_succeeded:
            if not any(each.trouble and each.provider == step.provider for each in order.steps[index + 1 :]):
                self.answered.add(step.provider)
        elif step.leaves_doubt and not (step.continues or step.is_transient):
            self.doubts[step.provider].setdefault(order.stream, now)
        if has_succeeded and index == len(order.steps) - 1:
            self.completed_at[order.stream] = now
            del self.arrived[order.stream]

    def running_at(self, provider: str | None) -> list[Request]:
        """Return the running requests of one provider."""
        return [request for request in self.running.values() if request.step.provider == provider]

    def _is_slow(self, provider: str | None, order: Order) -> bool:
        """Return whether a provider is known to be slow. That may be forgotten as soon as no order needs it."""
        now = self._sim.monotonic()
        slow_since = [request.started_at + SLOW_SECONDS for request in self.running_at(provider)]
        has_waited = order.arrives_at < now - 2 * SLOW_SECONDS
        if has_waited and self._slow_reply_at[provider] > now - NOTICE_SECONDS:
            slow_since.append(now - SLOW_SECONDS)
        return any(self._quick_reply_at[provider] + NOTICE_SECONDS < at < now - NOTICE_SECONDS for at in slow_since)
