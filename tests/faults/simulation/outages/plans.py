"""The providers and the orders of one history. They are chosen in advance, so that it can run again without names."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from tests.faults.simulation.simulation import Simulation

HEALTHY: Final = ("mail", "payments", None)
TROUBLES: Final = ("refuses", "throttles", "errs", "hangs", "hangs", "is slow")
"""The first two prove that nothing has happened, and the last one succeeds. The others leave an effect in doubt."""
ORDER_SHAPES: Final = ("one step", "after a healthy step", "partial", "flaky", "some tenants", "some tenants")
"""How orders use a failing provider.

In a "partial" outage, an order's first request there works, and its second one fails. A "flaky" provider fails the
first attempt of some orders. With "some tenants", it fails every attempt of those orders, and the others succeed.
"""
TEXT_SHAPES: Final = ("texts", "text events", "last text")
"""How orders use a gateway for texts, which are effects with `on_uncertain="continue"`.

Two "texts" come before a healthy payment. With "text events", each of those three is an event of its own. A "last text"
comes after a healthy step, and no work waits behind it.
"""
REQUEST_SECONDS: Final = 0.02
LONG_REQUESTS_SECONDS: Final = (1.2, 1.5, 2.5)
"""A request of a "long call" or an "upload" takes one of these, which are enough to make its provider slow."""
RENDER_SECONDS: Final = (2, 5)
ARRIVAL_SECONDS: Final = 60
"""Orders arrive for this long."""
END_SECONDS: Final = ARRIVAL_SECONDS + 5
FEW_DEAD_TENANTS: Final[dict[str, Any]] = {
    "concurrency": 4,
    "failing": 1,
    "shape": "some tenants",
    "failing-share": 0.2,
    "trouble": "hangs",
    "timeout": 5,
    "idempotent": "forever",
    "orders": 70,
    "backlog": 0,
}
"""An outage that needs most of the workers, but not all."""
MANY_IN_DOUBT: Final = {"concurrency": 2, "failing": 8, "orders": 70, "trouble": "errs", "idempotent": 3_600}
MANY_SLOW: Final = {"concurrency": 2, "failing": 20, "trouble": "is slow", "timeout": 30}
MAILS: Final[dict[str, Any]] = {"failing": 1, "shape": "mail"}
"""A "mail" is a text that is its order's only step."""
FEW_MAILS: Final = MAILS | {"trouble": "errs", "orders": 20, "backlog": 0, "healthy": 0}
"""Traffic is so light that the dead mailer is often idle."""
LONG_CALLS: Final = {
    "concurrency": 2,
    "failing": 1,
    "shape": "long call",
    "trouble": "refuses",
    "failing-share": 0.1,
    "orders": 70,
}
"""A "long call" goes to a flaky provider that takes over a second for every request, and so is usually full."""
UPLOADS: Final = {"failing": 1, "shape": "upload", "orders": 30, "healthy": 0}
"""A generator renders a file before each "upload". That occupies a worker, so healthy orders would have to wait."""
PRESETS: Final = (
    *(FEW_DEAD_TENANTS, MANY_IN_DOUBT, MANY_SLOW, FEW_DEAD_TENANTS),
    *6 * [{}],
    *(FEW_MAILS, LONG_CALLS, UPLOADS, MAILS, {"failing": 47}),
    *5 * [{}],
)
"""The seeds take turns with these settings, because random ones seldom produce such outages."""


class Step(NamedTuple):
    """One effect of an order. Each attempt has its `trouble`, or only the first one if that `is_transient`."""

    provider: str | None
    trouble: str | None = None
    idempotent: Any = "forever"
    is_transient: bool = False
    seconds: float = REQUEST_SECONDS

    @property
    def is_slow(self) -> bool:
        """Whether a request can take more than a second."""
        return self.trouble in ("hangs", "is slow") or self.seconds > 1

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

    An order `is_healthy` if no effect has trouble at any of its providers. It `is_healthy_tenant` if only the effects
    of other orders have trouble there, and that trouble isn't a throttle, which asks all of them to wait.
    """

    stream: str
    arrives_at: float
    steps: tuple[Step, ...]
    is_healthy: bool = False
    is_healthy_tenant: bool = False
    is_split: bool = False
    render_seconds: float = 0

    @property
    def is_generator(self) -> bool:
        """Whether its intents come from a generator rather than a list."""
        return self.steps[0].continues or self.render_seconds > 0

    @property
    def has_failing_texts(self) -> bool:
        """Whether its payment waits behind texts that fail. Slow texts are sent in the end."""
        return self.steps[0].continues and self.steps[0].trouble != "is slow"


class Plan:
    """Has up to 50 providers, of which all but three have trouble throughout.

    Attributes:
        orders: In the order of their arrival.
        has_slow_requests: Whether any provider hangs or is slow.
        is_comparable: Whether to run the history without names as well, and compare the two. If one of several failing
            providers is slow, the result without names mostly depends on which of them happen to get the workers.
    """

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self.concurrency: int = sim.setting("concurrency", 2, 3, 4, 8, 8)
        self.orders: list[Order] = []
        self.failing: int = sim.setting("failing", 1, 1, 1, 2, 2, 3, 8, 20, 47)
        for number in range(self.failing):
            self._add_failing(f"provider-{number}")
        for _ in range(sim.setting("healthy", 2, 8, 16)):
            steps = [self._healthy_step() for _ in range(sim.random.choice((1, 1, 2)))]
            self._add_order(steps, sim.random.uniform(0, ARRIVAL_SECONDS), is_healthy=True)
        self.orders.sort(key=lambda order: order.arrives_at)
        all_steps = [step for order in self.orders for step in order.steps]
        self.has_slow_requests = any(step.is_slow for step in all_steps)
        has_dependents = any(order.is_healthy_tenant or order.has_failing_texts for order in self.orders)
        has_dependents |= self.failing == 1 and any(step.continues or step.is_transient for step in all_steps)
        self.is_comparable = has_dependents and (self.failing == 1 or not self.has_slow_requests)

    def _add_failing(self, provider: str) -> None:
        sim = self._sim
        shape = sim.setting("shape", *ORDER_SHAPES, *TEXT_SHAPES)
        failing = Step(provider, sim.setting("trouble", *TROUBLES), sim.setting("idempotent", "forever", 3_600))
        text = failing._replace(idempotent=False)
        backlog_share = sim.setting("backlog", 0, 0, 0.5, 1)
        failing_share = sim.setting("failing-share", 0.1, 0.2, 0.5)
        seconds = (
            sim.setting("seconds", *LONG_REQUESTS_SECONDS) if shape in ("long call", "upload") else REQUEST_SECONDS
        )
        render_seconds = sim.setting("render", *RENDER_SECONDS) if shape == "upload" else 0
        working = Step(provider, seconds=seconds)
        flaky = failing._replace(is_transient=True, seconds=seconds)
        for _ in range(max(3, sim.setting("orders", 12, 30, 70) // self.failing)):
            is_affected = sim.chance(failing_share)
            steps = {
                "one step": [failing],
                "after a healthy step": [self._healthy_step(), failing],
                "partial": [working, failing],
                "flaky": [flaky if is_affected else working],
                "long call": [flaky if is_affected else working],
                "upload": [working],
                "some tenants": [failing if is_affected else working],
                "texts": [text, text, Step("payments")],
                "text events": [text, text, Step("payments")],
                "last text": [self._healthy_step(), text],
                "mail": [text],
            }[shape]
            arrives_at = 0 if sim.chance(backlog_share) else sim.random.uniform(0, ARRIVAL_SECONDS)
            is_healthy_tenant = steps == [working] and shape != "upload" and failing.trouble != "throttles"
            self._add_order(
                steps,
                arrives_at,
                is_healthy_tenant=is_healthy_tenant,
                is_split=shape == "text events",
                render_seconds=render_seconds,
            )

    def _healthy_step(self) -> Step:
        return Step(self._sim.random.choice(HEALTHY))

    def _add_order(self, steps: list[Step], arrives_at: float, **fields: Any) -> None:
        self.orders.append(Order(f"order-{len(self.orders)}", arrives_at, tuple(steps), **fields))
