"""The property: naming a provider doesn't make things worse for the orders that depend on it.

It doesn't starve the healthy tenants, a retry or the payments behind failed texts, and it doesn't lose noticeably more
mails. No fixed limit would be right for these orders, because they do depend on a failing provider. Each history is
therefore compared with its *twin*, which has the same orders, but whose intents don't name their providers.
"""

from __future__ import annotations

from statistics import median
from typing import Final, NamedTuple

from tests.faults.simulation.outages.plans import END_SECONDS, Order, Plan
from tests.faults.simulation.outages.traffic import SLOW_SECONDS, Traffic
from tests.faults.simulation.simulation import Simulation

WAIT_FACTOR_MAX: Final = 2
SPARE_WAIT_SECONDS: Final = 1
"""Backoffs and probes are random, so the healthy tenants may wait that many times as long, and this much longer."""
BACKLOG_SECONDS: Final = 1
"""A burst of failures in the first backlog can open the provider's breaker, whose pause doesn't count as a wait."""
SPARE_RETRY_SECONDS: Final = 5
"""A retry may wait `WAIT_FACTOR_MAX` times as long too, and this much longer for its backoff and a free slot."""
SPARE_MAILS: Final = 3
"""Each probe loses a mail, and the random pauses can fit this many more probes into a history."""
COMPARED_TENANTS: Final = "histories in which a failing provider's healthy tenants hardly waited without names"
COMPARED_TEXTS: Final = "orders completed past a failed text, in the histories without names"
COMPARED_RETRIES: Final = "histories in which a retry was compared at a provider whose calls take over a second"
COMPARED_MAILS: Final = "histories in which most mails outlasted an outage without names"
COUNTS: Final = (COMPARED_TENANTS, COMPARED_TEXTS, COMPARED_RETRIES, COMPARED_MAILS)


class Service(NamedTuple):
    """How well a history has served the orders that depend on a failing provider.

    Attributes:
        tenant_wait: The median number of seconds that an order of a healthy tenant took. One that is incomplete when
            the traffic ends counts with its age at that time.
        passed_texts: The number of orders that were completed after a failed text.
        retry_wait: The most seconds that an effect which fails only once has waited for its retry.
        lost_mails: The number of texts with no work behind them whose only attempt has failed.
    """

    tenant_wait: float = 0
    passed_texts: int = 0
    retry_wait: float = 0
    lost_mails: int = 0


def measure(plan: Plan, traffic: Traffic) -> Service:
    """Return the service so far."""
    completed_at = traffic.completed_at
    tenants = (order for order in plan.orders if order.is_healthy_tenant)
    waits = [_wait_of(order, completed_at.get(order.stream, END_SECONDS)) for order in tenants]
    passed_texts = sum(order.has_failing_texts and order.stream in completed_at for order in plan.orders)
    steps = {(order.stream, index): step for order in plan.orders for index, step in enumerate(order.steps)}
    failures = {key: at for key, at in traffic.failed_at.items() if at <= END_SECONDS}
    retry_waits = [
        min(traffic.retried_at.get(key, END_SECONDS), END_SECONDS) - at
        for key, at in failures.items()
        if steps[key].is_transient
    ]
    mails = [(order.stream, len(order.steps) - 1) for order in plan.orders if order.steps[-1].continues]
    lost_mails = sum(key in failures and steps[key].trouble in ("errs", "hangs") for key in mails)
    return Service(median(waits or [0]), passed_texts, max(retry_waits, default=0), lost_mails)


def _wait_of(order: Order, completed_at: float) -> float:
    return max(0, min(completed_at, END_SECONDS) - (order.arrives_at or BACKLOG_SECONDS))


def compare(sim: Simulation, plan: Plan, named: Service, unnamed: Service) -> None:
    """Check that a history has served its orders about as well as its twin."""
    is_served = named.tenant_wait <= WAIT_FACTOR_MAX * unnamed.tenant_wait + SPARE_WAIT_SECONDS
    sim.check(is_served, "naming a provider starves its healthy tenants", named, unnamed)
    has_passed = named.passed_texts >= unnamed.passed_texts
    sim.check(has_passed, "fewer orders are completed with names than without", named, unnamed)
    sim.coverage[COMPARED_TENANTS] += 0 < unnamed.tenant_wait < SPARE_WAIT_SECONDS
    sim.coverage[COMPARED_TEXTS] += unnamed.passed_texts
    # Each name has its own breakers, so several failing providers get more probes in all than the twin's one breaker.
    if plan.failing == 1:
        _compare_failures(sim, plan, named, unnamed)


def _compare_failures(sim: Simulation, plan: Plan, named: Service, unnamed: Service) -> None:
    is_retried = named.retry_wait <= WAIT_FACTOR_MAX * unnamed.retry_wait + SPARE_RETRY_SECONDS
    sim.check(is_retried, "naming a provider starves a retry", named, unnamed)
    has_kept_mails = named.lost_mails <= unnamed.lost_mails + SPARE_MAILS
    sim.check(has_kept_mails, "naming a provider loses more mails", named, unnamed)
    has_long_calls = any(order.steps[0].seconds > SLOW_SECONDS for order in plan.orders)
    sim.coverage[COMPARED_RETRIES] += has_long_calls and unnamed.retry_wait > 0
    sim.coverage[COMPARED_MAILS] += 0 < 2 * unnamed.lost_mails < sum(order.steps[-1].continues for order in plan.orders)
