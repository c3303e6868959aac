"""The service with which the tests of real SDKs pay for an order."""

from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

from journal import Committed, EffectFailedError, Intent, Journal
from journal.testing import ManualClock

CALLS_MAX = 8
"""That is enough for three faults, a lookup and its grace period."""
PAUSE = timedelta(minutes=2)
"""This outlasts the grace period, and each `RetryAfter` of the tests."""


class Order:
    """Is paid for and then shipped. A cancellation refunds the payment, and a failed payment releases the stock.

    Attributes:
        options: Those of the payment's intent.
        done: The steps that have followed the payment: "ship", or "release".
    """

    def __init__(self, j: Journal, pay: Callable[[], str], refund: Callable[[str], object], **options: Any) -> None:
        self.j = j
        self.options = {"idempotent": timedelta(hours=23), "reconcile": "repeat", **options}
        self.done: list[str] = []
        self._pay = pay
        self._refund = refund
        j.append("order-7", "placed", op_id="place")

    def cancel(self) -> None:
        self.j.append("order-7", "cancelled", op_id="cancel")

    def work(self) -> str | None:
        """Call `recover`, and return why it stopped."""
        stopped = self.j.recover("orders", intents=self._intents).stopped
        return stopped.reason if stopped else None

    def finish(self, clock: ManualClock) -> str | None:
        """Retry as a consumer would, and return the reason if recovery keeps stopping."""
        for _ in range(CALLS_MAX):
            clock.advance(PAUSE)
            reason = self.work()
            if reason is None:
                return None
        return self.work()

    def _intents(self, event: Committed) -> Iterator[Intent]:
        if event.data == "cancelled":
            try:
                payment = self.j.result("pay", returns=str)
            except EffectFailedError:
                return
            yield Intent("refund", lambda: self._refund(payment), idempotent=False)
            return
        handling: dict[str, Any] = {
            "give_up_if": self._is_cancelled,
            "on_permanent_failure": lambda error: [self._step("release")],
        }
        yield Intent("pay", self._pay, **handling | self.options)
        yield self._step("ship", give_up_if=self._is_cancelled)

    def _step(self, name: str, **options: Any) -> Intent:
        return Intent(name, lambda: self.done.append(name), idempotent=False, **options)

    def _is_cancelled(self) -> bool:
        return any(event.data == "cancelled" for event in self.j.read("order-7"))
