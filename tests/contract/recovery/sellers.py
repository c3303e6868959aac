"""The service in the tests of the cursor of `recover`."""

from collections.abc import Callable
from functools import partial
from typing import Any

from journal import Committed, Intent, Journal, NotPerformed, Settled
from tests.support.stubs import raising

MANY = 4
BY: dict[str, Any] = {"actor": "eve", "reason": "test"}


class Payouts:
    """Pays each seller. `during` has the functions to call inside some of the payouts."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.other = Journal(j._handle)  # `j` may be an adapter of the async API.
        self.admin = self.other.admin
        self.paid: list[str] = []
        self.during: dict[str, Callable[[], object]] = {}

    def sell(self, *sellers: str) -> list[int]:
        return [self.other.append(seller, 1, op_id="sale").position for seller in sellers]

    def pay(self, seller: str) -> None:
        self.during.pop(seller, lambda: None)()
        self.paid.append(seller)

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.stream, partial(self.pay, event.stream), idempotent=False)]

    def recover(self, cursor: int | str = "payouts", **options: Any) -> Settled:
        return self.j.recover(cursor, intents=self.intents, **options)

    def park_and_rewind(self, seller: str) -> int:
        """Leave a parked sale ahead of the cursor, and all earlier sales unpaid."""
        self.recover(start="end")
        (position,) = self.sell(seller)
        self.during[seller] = raising(NotPerformed("no such account"))
        self.recover()
        self.admin.park_event("payouts", position, **BY)
        self.admin.move_cursor("payouts", 0, force=True, **BY)
        return position
