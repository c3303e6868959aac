"""The property: a generator whose effect has just succeeded continues, and doesn't have to repeat its preparation.

That holds without names, so a history with names isn't allowed a single such restart either.
"""

from __future__ import annotations

from typing import Final

from tests.faults.simulation.outages.plans import Order
from tests.faults.simulation.simulation import Simulation

CONTINUED: Final = "generators that continued after a call of over a second"


class Restarts:
    """Follows each generator from the success of an effect until it gets the result."""

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._awaiting_result: set[str] = set()
        sim.coverage[CONTINUED] = 0

    def note_success(self, order: Order) -> None:
        """Note that a request of an order has succeeded."""
        self._awaiting_result.add(order.stream)

    def note_resumption(self, order: Order, index: int) -> None:
        """Note that an order's generator has continued after a step."""
        self._sim.coverage[CONTINUED] += order.stream in self._awaiting_result and order.steps[index].is_slow
        self._awaiting_result.discard(order.stream)

    def check_start(self, order: Order) -> None:
        """Check a generator that starts from the top."""
        is_restart = order.stream in self._awaiting_result
        self._sim.check(not is_restart, "generator restarts after its effect has succeeded", order.stream)
