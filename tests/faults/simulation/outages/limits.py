"""The limits that a consumer keeps to during an outage, however many orders are waiting."""

from __future__ import annotations

from collections import Counter
from typing import Final

from tests.faults.simulation.outages.plans import Order, Plan
from tests.faults.simulation.outages.traffic import NOTICE_SECONDS, Request, Traffic
from tests.faults.simulation.simulation import Simulation

EXTRA_THREADS_PER_WORKER: Final = 7
MANY_DOUBTS_PER_WORKER: Final = 8
PROBES_MAX: Final = 10
"""The pause between probes doubles from about a second, so no more than these fit into a history."""
KEPT_TEXTS: Final = "histories in which texts were kept from a dead gateway"
MANY_DOUBTS: Final = "histories with first attempts while eight orders for each worker were in doubt"


class Limits:
    """Checks each request when it starts."""

    def __init__(self, sim: Simulation, plan: Plan, traffic: Traffic, *, has_names: bool) -> None:
        self._sim = sim
        self._concurrency = plan.concurrency
        self._has_names = has_names
        self._may_use_extra_threads = has_names and plan.has_slow_requests
        self._traffic = traffic
        self._lost_texts: Counter[str | None] = Counter()  # by gateway, since the last time that no text was waiting
        sim.coverage.update({KEPT_TEXTS: 0, MANY_DOUBTS: 0})

    def check_request(self, order: Order, request: Request) -> None:
        """Check a request that `Traffic` has just noted."""
        check, provider = self._sim.check, request.step.provider
        threads = self._concurrency * (1 + EXTRA_THREADS_PER_WORKER if self._may_use_extra_threads else 1)
        check(len(self._traffic.running) <= threads, "too many requests in all", order.stream)
        if not self._has_names:
            return
        requests = self._traffic.running_at(provider)
        check(len(requests) <= self._concurrency, "too many requests at one provider", provider)
        retries = sum(each.is_retry for each in requests)
        check(retries <= max(1, self._concurrency // 2), "retries take more than half of the slots", provider)
        if request.is_retry:
            return
        self._check_doubts(provider)
        if order.steps[-1].continues and request.step.leaves_doubt:
            self._check_lost_text(provider)

    def _check_doubts(self, provider: str | None) -> None:
        """Check that a provider whose circuit is open doesn't get a first attempt while many orders are in doubt."""
        noticed_by = self._sim.monotonic() - NOTICE_SECONDS
        doubts = Counter(name for name, each in self._traffic.doubts.items() for at in each.values() if at < noticed_by)
        if doubts.total() >= MANY_DOUBTS_PER_WORKER * self._concurrency:
            self._sim.coverage[MANY_DOUBTS] = 1
            is_open = doubts[provider] >= 2 and provider not in self._traffic.answered
            self._sim.check(not is_open, "dead provider adds to many doubts", provider)

    def _check_lost_text(self, gateway: str | None) -> None:
        """Check that a dead gateway only gets probes once its circuit is open, if no work waits behind its texts.

        An attempt uses up such a text, because the order then goes on without it.
        """
        self._lost_texts[gateway] += 1
        count = self._lost_texts[gateway]
        self._sim.check(count <= self._concurrency + PROBES_MAX, "dead gateway uses up the texts", gateway, count)
        orders = (order for order in self._traffic.arrived.values() if order.steps[-1].provider == gateway)
        if all(self._traffic.attempts[order.stream, len(order.steps) - 1] for order in orders):
            del self._lost_texts[gateway]
        else:
            self._sim.coverage[KEPT_TEXTS] |= count > self._concurrency
