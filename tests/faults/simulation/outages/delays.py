"""The property: an order whose own providers are healthy doesn't wait for the failures of another provider.

This module only knows what the providers see, and nothing of the scheduler's state. A healthy order may wait for two
reasons. Either the in-doubt limit for all providers together has no room, or every worker is busy, and at least one of
them with a request that the consumer had no reason to distrust, such as the first ones of an outage.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NamedTuple

from tests.faults.simulation.outages.plans import Order, Plan, Step
from tests.faults.simulation.simulation import Simulation

DELAY_SECONDS_MAX: Final = 0.5
"""How long a healthy order may wait in all without a reason."""
NOTICE_SECONDS: Final = 0.2
"""A turn that is already running when a failure occurs may still reach that provider, after its earlier requests."""
SERVED: Final = "healthy orders served beside a provider that was known to fail"
BESIDE_HANGING: Final = "those that were served while a request hung there"
EXCUSED_BY_LIMIT: Final = "histories in which healthy orders waited at the limit for all providers"
EXCUSED_BY_WORKERS: Final = "histories in which they waited for a worker"


class Failure(NamedTuple):
    """The step at which an order is failing, and the time of its first failure there."""

    step_index: int
    step: Step
    since: float


class Delays:
    """Adds up the time for which each healthy order waits without a reason."""

    def __init__(self, sim: Simulation, plan: Plan) -> None:
        self._sim = sim
        self._plan = plan
        self._delays: dict[str, float] = {}  # of the healthy orders that have arrived and aren't complete
        self._requests: dict[str, bool] = {}  # whether each running request went to a provider that was known to fail
        self._failures: defaultdict[str | None, dict[str, Failure]] = defaultdict(dict)  # by provider and stream
        sim.coverage.update(dict.fromkeys((SERVED, BESIDE_HANGING, EXCUSED_BY_LIMIT, EXCUSED_BY_WORKERS), 0))

    def note_arrival(self, order: Order) -> None:
        """Note that an order has been appended."""
        if order.is_healthy:
            self._delays[order.stream] = 0

    def note_request(self, order: Order, step: Step) -> None:
        """Note that a request has started."""
        self._requests[order.stream] = self._is_known_to_fail(step.provider)

    def note_reply(self, order: Order, index: int) -> None:
        """Note that a request has ended, with or without success."""
        del self._requests[order.stream]
        step = order.steps[index]
        if step.trouble:
            self._failures[step.provider].setdefault(order.stream, Failure(index, step, self._sim.monotonic()))
        elif order.is_healthy and index == len(order.steps) - 1:
            del self._delays[order.stream]
            self._sim.coverage[SERVED] += any(map(self._is_known_to_fail, list(self._failures)))
            self._sim.coverage[BESIDE_HANGING] += any(self._requests.values())

    def note_passed(self, order: Order, index: int) -> None:
        """Note that the consumer has gone on to an order's next step, even if this one has failed."""
        failures = self._failures[order.steps[index].provider]
        if order.stream in failures and failures[order.stream].step_index == index:
            del failures[order.stream]

    def check_sleep(self, seconds: float) -> None:
        """Check the healthy orders that don't have a worker, when nothing is going to happen for some time."""
        waiting = [stream for stream in self._delays if stream not in self._requests]
        if not waiting:
            return
        if len(self._requests) == self._plan.concurrency and not all(self._requests.values()):
            self._sim.coverage[EXCUSED_BY_WORKERS] = 1
        elif len(self._doubts() | self._requests.keys()) >= 8 * self._plan.concurrency:
            self._sim.coverage[EXCUSED_BY_LIMIT] = 1
        else:
            for stream in waiting:
                self._delays[stream] += seconds
                is_in_time = self._delays[stream] <= DELAY_SECONDS_MAX
                self._sim.check(is_in_time, "healthy order waits for another provider", stream, self._requests)

    def _doubts(self) -> set[str]:
        failures = (each for by_stream in self._failures.values() for each in by_stream.items())
        return {stream for stream, failure in failures if failure.step.leaves_doubt}

    def _is_known_to_fail(self, provider: str | None) -> bool:
        """Return whether two orders are failing at a provider, or one for each worker if it also completes some."""
        noticed_at = self._sim.monotonic() - NOTICE_SECONDS
        count = sum(failure.since < noticed_at for failure in self._failures[provider].values())
        return count >= (self._plan.concurrency if provider in self._plan.partly_working else 2)
