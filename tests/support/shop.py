"""Runs docs/examples/shop in worker processes that a test can kill.

    with Shop(location) as shop:
        with shop.kill_at("mail-started"):
            shop.order("7")
        shop.wait_until_idle()
        assert shop.providers.mails == []

To move the shop to another store, call `stop()`, copy the journal, and call `start(new_location)`.
"""

import os
import time

from docs.examples.shop.providers import Providers
from tests.support.examples import Example
from tests.support.workers import SharedClock


class Shop(Example):
    """The shop, on a clock that moves only when the test advances it."""

    providers: Providers

    def __init__(self, location: str | os.PathLike[str], workers: int = 2) -> None:
        super().__init__("docs.examples.shop.shop", location, workers, SharedClock(time.time_ns(), is_running=False))
        self.providers = Providers(self._on_event)

    def order(self, order_id: str, customer: str = "good") -> None:
        """Place an order for the customer "good", "declined" or "poison"."""
        body = {"id": order_id, "customer": f"cus_{customer}", "email": "ann@example.org", "cents": 1200}
        self.post("/orders", json=body)
