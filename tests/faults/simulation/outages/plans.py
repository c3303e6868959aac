"""The providers and the orders of one history. They are chosen in advance, so that it can run again without names."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from tests.faults.simulation.simulation import Simulation

HEALTHY: Final = ("mail", "payments", None)
TROUBLES: Final = ("refuses", "errs", "hangs", "hangs", "throttles")
"""The first and the last of these prove that nothing has happened. The others leave an effect in doubt."""
SHAPES: Final = ("one step", "one step", "after a healthy step", "partial", "some tenants", "texts", "text events")
"""How orders use a failing provider.

In a "partial" outage, an order's first request there works, and its second one fails. With "some tenants", whole orders
succeed there. "texts" are two effects with `on_uncertain="continue"`, which come before a healthy payment.
With "text events", each of those three is an event of its own.
"""
ARRIVAL_SECONDS: Final = 60
"""Orders arrive for this long."""


class Step(NamedTuple):
    """One effect of an order. It fails every time if it has a `trouble`."""

    provider: str | None
    trouble: str | None = None
    idempotent: Any = "forever"

    @property
    def continues(self) -> bool:
        """Whether its order goes on although the outcome is unknown."""
        return self.idempotent is False

    @property
    def leaves_doubt(self) -> bool:
        """Whether its failure counts for the in-doubt limits."""
        return self.trouble in ("errs", "hangs") and self.idempotent != "forever"


class Order(NamedTuple):
    """The work of one stream, which is a single event unless it `is_split` into one for each step.

    An order is healthy if no effect fails at any of its providers.
    """

    stream: str
    arrives_at: float
    steps: tuple[Step, ...]
    is_healthy: bool = False
    is_split: bool = False


class Plan:
    """Has up to 50 providers, of which all but three fail throughout.

    Attributes:
        orders: In the order of their arrival.
        partly_working: The failing providers at which some orders succeed.
        hangs: Whether any provider hangs.
        is_comparable: Whether to compare the orders that get past their texts, with names and without. If one of
            several failing providers hangs, that number mostly depends on which of them happen to get the workers.
    """

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self.concurrency: int = sim.setting("concurrency", 2, 3, 4, 8, 8)
        self.orders: list[Order] = []
        self.partly_working: set[str | None] = set()
        self.failing: int = sim.setting("failing", 1, 1, 1, 2, 2, 3, 8, 20, 47)
        for number in range(self.failing):
            self._add_failing(f"provider-{number}")
        for _ in range(sim.setting("healthy", 2, 8, 16)):
            steps = [self._healthy_step() for _ in range(sim.random.choice((1, 1, 2)))]
            self._add_order(steps, sim.random.uniform(0, ARRIVAL_SECONDS), is_healthy=True)
        self.orders.sort(key=lambda order: order.arrives_at)
        all_steps = [step for order in self.orders for step in order.steps]
        self.hangs = any(step.trouble == "hangs" for step in all_steps)
        self.is_comparable = any(step.continues for step in all_steps) and (self.failing == 1 or not self.hangs)

    def _add_failing(self, provider: str) -> None:
        sim = self._sim
        shape = sim.setting("shape", *SHAPES)
        failing = Step(provider, sim.setting("trouble", *TROUBLES), sim.setting("idempotent", "forever", 3_600))
        text = failing._replace(idempotent=False)
        backlog_share = sim.random.choice((0, 0.5, 1))
        if shape == "some tenants":
            self.partly_working.add(provider)
        for _ in range(max(3, sim.setting("orders", 12, 30, 70) // self.failing)):
            steps = {
                "one step": [failing],
                "after a healthy step": [self._healthy_step(), failing],
                "partial": [Step(provider), failing],
                "some tenants": [sim.random.choice((Step(provider), failing))],
                "texts": [text, text, Step("payments")],
                "text events": [text, text, Step("payments")],
            }[shape]
            arrives_at = 0 if sim.chance(backlog_share) else sim.random.uniform(0, ARRIVAL_SECONDS)
            self._add_order(steps, arrives_at, is_split=shape == "text events")

    def _healthy_step(self) -> Step:
        return Step(self._sim.random.choice(HEALTHY))

    def _add_order(self, steps: list[Step], arrives_at: float, **flags: bool) -> None:
        self.orders.append(Order(f"order-{len(self.orders)}", arrives_at, tuple(steps), **flags))
