"""The orders and the provider, which all systems share."""

import threading
from collections import defaultdict
from enum import StrEnum

STEPS = ("reserve", "charge", "book")
Order = dict[str, int]


class Load(StrEnum):
    """How the caller gets its sagas done. The values label the rows."""

    ALONE = "`run` alone"
    BESIDE_WORKER = "`run` beside a worker and a timer"
    BURST = "A burst"


class Job:
    """The orders by their IDs, and a provider that answers at once. `is_delivered` is set at the last request."""

    def __init__(self, size: int) -> None:
        self.orders = {str(number): {"account": number, "cents": 100 + number} for number in range(size)}
        self.is_delivered = threading.Event()
        self._calls: dict[str, list[str]] = defaultdict(list)
        self._remaining = set(self.orders)

    def perform(self, step: str, order_id: str, _order: Order) -> str:
        """Perform a step, and return its receipt."""
        self._calls[order_id].append(step)
        if step == STEPS[-1]:
            self._remaining.discard(order_id)
            if not self._remaining:
                self.is_delivered.set()
        return f"{step}-{order_id}"

    def check(self) -> None:
        """Raise unless each order had each step once, in order."""
        for order_id in self.orders:
            if tuple(self._calls[order_id]) != STEPS:
                raise RuntimeError(f"order {order_id} had the steps {self._calls[order_id]}")
