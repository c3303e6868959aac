"""The property: an order whose own providers are healthy doesn't wait for another provider's failures or slowness.

A healthy order may wait for two reasons. Either there is an overload, with a request for each worker that the consumer
still has to take for a quick one, or so many providers hang that their requests have used up all the extra threads.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from tests.faults.simulation.outages.limits import EXTRA_THREADS_PER_WORKER
from tests.faults.simulation.outages.plans import Order, Plan
from tests.faults.simulation.outages.traffic import SLOW_SECONDS, Traffic
from tests.faults.simulation.simulation import Simulation

DELAY_SECONDS_MAX: Final = 0.5
"""How long a healthy order may wait in all without a reason."""
TIMER_SECONDS: Final = 0.1
"""The consumer may notice this much later that a request has become slow."""
BESIDE_FAILING: Final = "healthy orders served while another provider was failing"
BESIDE_HANGING: Final = "healthy orders served while as many requests hung as there are workers"
BESIDE_SLOW: Final = "healthy orders served while as many requests were slow to succeed"
EXCUSED_BY_OVERLOAD: Final = "histories in which healthy orders waited for an overload"
EXCUSED_BY_THREADS: Final = "histories in which they waited for a thread"
COUNTS: Final = (BESIDE_FAILING, BESIDE_HANGING, BESIDE_SLOW, EXCUSED_BY_OVERLOAD, EXCUSED_BY_THREADS)


class Delays:
    """Adds up the time for which each healthy order waits without a reason."""

    def __init__(self, sim: Simulation, plan: Plan, traffic: Traffic) -> None:
        self._sim = sim
        self._concurrency = plan.concurrency
        self._traffic = traffic
        self._delays: defaultdict[str, float] = defaultdict(float)
        sim.coverage.update(dict.fromkeys(COUNTS, 0))

    def count_served(self, order: Order) -> None:
        """Count the situation in which an order has had a reply, if that has completed a healthy one."""
        if order.is_healthy and order.stream in self._traffic.completed_at:
            troubles = [request.step.trouble for request in self._traffic.running.values()]
            self._sim.coverage[BESIDE_FAILING] += max(self._traffic.attempts.values()) > 1
            self._sim.coverage[BESIDE_HANGING] += troubles.count("hangs") >= self._concurrency
            self._sim.coverage[BESIDE_SLOW] += troubles.count("is slow") >= self._concurrency

    def check_sleep(self, seconds: float) -> None:
        """Check the healthy orders that don't have a request running, when nothing is going to happen for some time."""
        arrived, running = self._traffic.arrived, self._traffic.running
        waiting = [stream for stream, order in arrived.items() if order.is_healthy and stream not in running]
        if not waiting:
            return
        if len(running) >= EXTRA_THREADS_PER_WORKER * self._concurrency:
            self._sim.coverage[EXCUSED_BY_THREADS] = 1
            return
        excused = min(seconds, self._overload_seconds())
        self._sim.coverage[EXCUSED_BY_OVERLOAD] |= excused > 0
        for stream in waiting:
            self._delays[stream] += seconds - excused
            is_in_time = self._delays[stream] <= DELAY_SECONDS_MAX
            self._sim.check(is_in_time, "healthy order waits for another provider", stream, running)

    def _overload_seconds(self) -> float:
        """Return for how much longer there is a request for each worker that may still turn out to be quick."""
        starts = sorted(request.started_at for request in self._traffic.running.values() if not request.was_foreseen)
        if len(starts) < self._concurrency:
            return 0
        return max(0, starts[-self._concurrency] + SLOW_SECONDS + TIMER_SECONDS - self._sim.monotonic())
