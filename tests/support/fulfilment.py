"""A shop whose orders are charged, confirmed by a command and shipped, unless they give up or are refused."""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from journal import Committed, Execute, Intent, Journal, NotPerformed, Refused, Settled, Transaction


class SoldOut(Refused):
    """The business rule that refuses an order."""


def confirm(tx: Transaction, order: str) -> None:
    """Confirm an order, unless its name says that it is sold out or malformed."""
    if order.startswith("sold-out"):
        raise SoldOut("no <b>stock</b> left")
    if order.startswith("malformed"):
        raise KeyError("sku")
    tx.append(order, "confirmed")
    tx.append("stock", "reserved")


def key(action: str, order: str = "order-1") -> tuple[str, int, str, str]:
    """Return the key of one of an order's effects."""
    return (order, 1, f"place-{order}", action)


class Fulfilment:
    """The service and its providers.

    Attributes:
        sent: The order and the action of each request that has succeeded.
        errors: What the next requests for each action raise.
        is_cancelled: The condition on which a charge gives up.
        options: Overrides the options of each action, as a deployment would.
    """

    def __init__(self, current_journal: Callable[[], Journal]) -> None:
        self._current_journal = current_journal
        self.sent: list[tuple[str, str]] = []
        self.errors: dict[str, list[Exception]] = defaultdict(list)
        self.is_cancelled: Callable[[str], bool] = lambda order: order.startswith("cancelled")
        self.options: dict[str, dict[str, Any]] = defaultdict(dict)

    def place(self, *orders: str) -> None:
        for order in orders:
            self._current_journal().append(order, "placed", op_id=f"place-{order}")

    def recover(self, **options: Any) -> Settled:
        return self._current_journal().recover("checkout", intents=self.intents, start="beginning", **options)

    def intents(self, event: Committed) -> list[Intent | Execute]:
        if event.data != "placed":
            return []
        order = event.stream
        handler = {"on_refused": lambda _: [self.step(event, "refund")]}
        return [
            self.step(event, "charge", give_up_if=lambda: self.is_cancelled(order)),
            Execute(confirm, order, name="confirm order", **handler | self.options["confirm"]),
            self.step(event, "ship"),
        ]

    def step(self, event: Committed, action: str, **options: Any) -> Intent:
        defaults: dict[str, Any] = {
            "key": event.effect_key(action),
            "run": partial(self._send, event.stream, action),
            "reconcile": partial(self._find, event.stream, action),
        }
        return Intent(**defaults | options | self.options[action])

    def _send(self, order: str, action: str) -> str:
        if self.errors[action]:
            raise self.errors[action].pop(0)
        self.sent.append((order, action))
        return action

    def _find(self, order: str, action: str) -> str:
        if (order, action) not in self.sent:
            raise NotPerformed("not found")
        return action
