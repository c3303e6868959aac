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
from datetime import timedelta

import journal
from docs.examples.shop.providers import Providers
from tests.support.threads import wait_until
from tests.support.workers import TIMEOUT_SECONDS, SharedClock, Workers


class Shop(Workers):
    """The shop, on a clock that the test can advance.

    Attributes:
        journal: A handle without event types on the shop's journal.
    """

    providers: Providers

    def __init__(self, location: str | os.PathLike[str], workers: int = 2) -> None:
        super().__init__("docs.examples.shop.shop", location, workers, SharedClock(time.time_ns(), is_running=True))
        self.providers = Providers(self._on_event)

    def start(self, location: str | os.PathLike[str]) -> None:
        self.journal = journal.open(
            location, create=True, clock=self.clock
        )  # This creates the journal, which the shop does not.
        super().start(location)

    def stop(self) -> None:
        super().stop()
        self.journal.close()

    def order(self, order_id: str, customer: str = "good") -> None:
        """Place an order for the customer "good", "declined" or "poison"."""
        body = {"id": order_id, "customer": f"cus_{customer}", "email": "ann@example.org", "cents": 1200}
        self.post("/orders", json=body)

    def wait_until_idle(self) -> None:
        """Wait until the stored events have settled, except for the orders of "poison", whose charges keep failing."""
        position = 0
        while events := list(self.journal.read(after=position)):  # A declined charge stores a further event.
            for event in events:
                if event.data.get("customer") != "cus_poison":
                    self.journal.wait_for_cursor("orders", event.position, timeout=TIMEOUT_SECONDS, only=True)
            position = events[-1].position

    def advance(self, duration: timedelta) -> None:
        """Advance the clock once the shop is idle, so that no request outlasts its grace period."""
        self.wait_until_idle()
        self.clock.advance(duration)

    def finish(self) -> None:
        """Advance the clock until all reminders are due, and wait for them."""
        self.advance(timedelta(days=3))
        wait_until(lambda: not any(timer.stream.startswith("order-") for timer in self.journal.timers()))
        self.wait_until_idle()
