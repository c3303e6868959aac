"""The providers. They know nothing about the journal, except for the idempotency key of a request."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from journal import NotPerformed, RetryAfter, current_attempt
from tests.faults.simulation.processes import current_call
from tests.faults.simulation.scheduler import SECOND, Thread
from tests.support.stubs import Boom

if TYPE_CHECKING:
    from tests.faults.simulation.batches.workload import BatchSimulation

KINDS: Final[dict[str, dict[str, Any]]] = {
    "bare": {},
    "continued": {"on_uncertain": "continue"},
    "idempotent": {"idempotent": "forever"},
    "looked-up": {},
    "idempotent and looked-up": {"idempotent": timedelta(hours=23)},
}
"""The options of each kind of intent, apart from `reconcile`."""
OUTAGES: Final = ("refuses", "throttles", "loses requests", "loses replies", "is late")
REQUEST_SECONDS: Final = (0.02, 0.02, 0.02, 3)
GRACE_SECONDS: Final = 20


class RejectedError(Exception):
    """A permanent failure."""


class Book:
    """What one provider has done for one row.

    Attributes:
        action: The provider's name.
        done: The destination of each request that it has carried out.
        troubles: By destination, "rejects", "defers" or one of the `OUTAGES`.
        is_compensated: Whether the handler of a permanent failure has told someone that this will never be done.
    """

    def __init__(self, sim: BatchSimulation, stream: str, action: str, kind: str) -> None:
        self.key = (action, stream)
        self.action = action
        self.kind = kind
        self.has_lookup = "looked-up" in kind
        self.done: list[str] = []
        self.troubles: dict[str, str] = {}
        self.is_compensated = False
        self.requests = 0
        self._sim = sim
        self._cancelled_through = 0
        self._remembered: dict[str, int] = {}
        window = KINDS[kind].get("idempotent", timedelta(0))
        self._window = math.inf if window == "forever" else window.total_seconds() * SECOND
        # The recipe for a provider that stores its rejections. The key then can't hide a wrong correction.
        self._has_key_per_destination = sim.chance(0.7)

    def send(self, destination: str) -> str:
        """Send a request, and wait for the reply."""
        sim = self._sim
        self._begin(f"sends {self.key} to {destination}")
        number = self.requests
        key = current_attempt().idempotency_key + destination * self._has_key_per_destination
        trouble = sim.outages.get(self.action) or self.troubles.get(destination)
        if sim.injects("request-fails"):
            trouble = sim.random.choice(OUTAGES)
        sim.checks.note_request(self, destination)

        def arrive(seconds: float) -> None:
            sim.sleep(seconds)
            if number > self._cancelled_through:
                self._receive(key, destination)

        match trouble:
            case "refuses" | "defers":
                raise NotPerformed(trouble)
            case "throttles":
                raise RetryAfter(sim.random.choice((2, 600)))
            case "is late":
                Thread(sim, lambda: arrive(sim.random.uniform(0, GRACE_SECONDS - 1)))
            case None | "rejects" | "loses replies":
                arrive(sim.random.choice(REQUEST_SECONDS))
        if trouble in OUTAGES or number <= self._cancelled_through:
            raise Boom("no answer")
        if key not in self._remembered:
            raise RejectedError(destination)
        sim.sleep(REQUEST_SECONDS[0])
        return self.done[0]

    def _receive(self, key: str, destination: str) -> None:
        sim = self._sim
        if key in self._remembered and sim.now() < self._remembered[key] + self._window:
            return
        if self.troubles.get(destination) != "rejects":
            self._remembered[key] = sim.now()
            self.done.append(destination)
            sim.log(f"{self.key} is done for {destination}")
            self._check()

    def look_up(self) -> str:
        """Return the destination that the provider has for the row. Like a real search, it ignores the version."""
        sim = self._sim
        self._begin(f"looks up {self.key}")
        found = self.done[:1]
        sim.sleep(REQUEST_SECONDS[0])
        if self.action in sim.outages or sim.injects("lookup-fails"):
            raise Boom("the lookup failed")
        if not found:
            raise NotPerformed("not found")
        return found[0]

    def compensate(self) -> None:
        """Act on a permanent failure."""
        self._begin(f"compensates {self.key}")
        self.is_compensated = True
        self._check()

    def cancel_requests(self) -> None:
        """Make sure that no request arrives that is still on its way."""
        self._cancelled_through = self.requests

    def _begin(self, text: str) -> None:
        call = current_call.get()
        if call.process.is_killed:
            raise Boom("killed")
        self._sim.log(f"{call} {text}")
        self.requests += 1

    def _check(self) -> None:
        self._sim.check(len(self.done) <= 1, "row was done twice", self.key, self.done)
        self._sim.check(not (self.done and self.is_compensated), "row was both done and compensated", self.key)
