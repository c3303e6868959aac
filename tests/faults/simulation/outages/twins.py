"""The property: naming a provider doesn't starve the orders that can succeed there, or that can go on without it.

No fixed delay would be right for these orders, because they do depend on a failing provider. Each history is therefore
compared with its *twin*, which has the same orders, but whose intents don't name their providers.
"""

from __future__ import annotations

from statistics import median
from typing import Final, NamedTuple

from tests.faults.simulation.outages.plans import END_SECONDS, Order, Plan
from tests.faults.simulation.outages.traffic import Traffic
from tests.faults.simulation.simulation import Simulation

WAIT_FACTOR_MAX: Final = 2
SPARE_WAIT_SECONDS: Final = 1
"""Backoffs and probes are random, so the healthy tenants may wait that many times as long, and this much longer."""
BACKLOG_SECONDS: Final = 1
"""A burst of failures in the first backlog can open the provider's breaker, whose pause doesn't count as a wait."""
COMPARED_TENANTS: Final = "histories in which a failing provider's healthy tenants hardly waited without names"
COMPARED_TEXTS: Final = "orders completed past a failed text, in the histories without names"


class Service(NamedTuple):
    """How well a history has served the orders that depend on a failing provider.

    Attributes:
        tenant_wait: The median number of seconds that an order of a healthy tenant took. One that is incomplete when
            the traffic ends counts with its age at that time.
        passed_texts: The number of orders that were completed after a failed text.
    """

    tenant_wait: float = 0
    passed_texts: int = 0


def measure(plan: Plan, traffic: Traffic) -> Service:
    """Return the service so far."""
    completed_at = traffic.completed_at
    tenants = (order for order in plan.orders if order.is_healthy_tenant)
    waits = [_wait_of(order, completed_at.get(order.stream, END_SECONDS)) for order in tenants]
    passed_texts = sum(order.has_failing_texts and order.stream in completed_at for order in plan.orders)
    return Service(median(waits or [0]), passed_texts)


def _wait_of(order: Order, completed_at: float) -> float:
    return max(0, min(completed_at, END_SECONDS) - (order.arrives_at or BACKLOG_SECONDS))


def compare(sim: Simulation, named: Service, unnamed: Service) -> None:
    """Check that a history has served its orders about as well as its twin."""
    is_served = named.tenant_wait <= WAIT_FACTOR_MAX * unnamed.tenant_wait + SPARE_WAIT_SECONDS
    sim.check(is_served, "naming a provider starves its healthy tenants", named, unnamed)
    has_passed = named.passed_texts >= unnamed.passed_texts
    sim.check(has_passed, "fewer orders are completed with names than without", named, unnamed)
    sim.coverage[COMPARED_TENANTS] += 0 < unnamed.tenant_wait < SPARE_WAIT_SECONDS
    sim.coverage[COMPARED_TEXTS] += unnamed.passed_texts
