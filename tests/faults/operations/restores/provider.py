"""The drill's orders, and a provider that injects faults. No restore changes the provider's files."""

import logging
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

from journal import NotPerformed, current_attempt
from tests.support.lines import append_line, read_lines
from tests.support.processes import crash

LOOKUP_KINDS = ("key", "name", "customer")
"""The field by which a lookup searches. A search by customer is too broad, because it also finds other orders."""
BLIND_KINDS = ("blind", "once")
"""These have no lookup. A `once` effect has a business key instead of one from `effect_key`."""
KINDS = (*LOOKUP_KINDS, "idempotent", *BLIND_KINDS)

COMMAND_ROUTES = ("command", "chain", "saga")
"""On these routes, a command places the order in a stream of its own.

After its first effect, a `chain` executes another command, whose event has an effect too. A `saga` ships the order, and
refunds it if the shipment is declined.
"""
ROUTES = ("direct", "recover", "consume", *COMMAND_ROUTES)

KILLS = ("kill-before", "kill-after", "kill-lookup", "kill-unlogged", "kill-between")
"""Before and after a delivery, in a lookup, between an outcome's commit and its log line, and between two effects."""


class SoldOutError(Exception):
    pass


@dataclass(frozen=True)
class Order:
    """An order, and one of its effects. `action` is `send` for the first effect, or `follow`, `ship` or `refund`."""

    id: str
    kind: str
    route: str
    customer: int
    action: str = "send"

    @property
    def name(self) -> str:
        return f"{self.id}-{self.action}"

    @property
    def stream(self) -> str | None:
        if self.route == "direct":
            return None
        return self.id if self.route in COMMAND_ROUTES else self.route

    def then(self, action: str) -> "Order":
        return replace(self, action=action)

    def effects(self) -> list["Order"]:
        """Return the effects that the order can have."""
        if self.route == "chain":
            return [self, self.then("follow")]
        if self.route == "saga":
            return [self, self.then("ship"), self.then("refund")]
        return [self]


def opposite(name: str) -> str | None:
    """Return the name of the effect that must not happen together with this one."""
    order_id, _, action = name.rpartition("-")
    return {"ship": f"{order_id}-refund", "refund": f"{order_id}-ship"}.get(action)


class Provider:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def send(self, order: Order) -> str:
        if self._take(order, "do-nothing"):
            raise NotPerformed("try again")
        self.reach(order, "kill-before")
        if order.kind != "idempotent" or not self._search(order, "key"):
            if order.action == "ship" and not self.has_stock(order):
                self._reach_outcome(order)
                raise SoldOutError
            append_line(self.directory / "deliveries", self._request(order))
        self.reach(order, "kill-after")
        self._reach_outcome(order)
        return order.name

    def look_up(self, order: Order) -> str:
        self.reach(order, "kill-lookup")
        if found := self._search(order, order.kind):
            return found[-1]
        raise NotPerformed("not found")

    def has_stock(self, order: Order) -> bool:
        return (self.directory / f"{order.id}.stock").exists()

    def toggle_stock(self, order: Order) -> None:
        path = self.directory / f"{order.id}.stock"
        if path.exists():
            path.unlink()
        else:
            path.touch()

    def counts(self) -> Counter[str]:
        """Return the number of deliveries of each effect, in the order of their first deliveries."""
        return Counter(each["name"] for each in read_lines(self.directory / "deliveries"))

    def plant(self, order: Order, fault: str) -> None:
        (self.directory / f"{order.name}.{fault}").touch()

    def reach(self, order: Order, kill: str) -> None:
        if self._take(order, kill):
            crash()

    def faults(self) -> list[list[str]]:
        """Return the effect's name and the fault, for each fault that has occurred."""
        return read_lines(self.directory / "faults")

    def _request(self, order: Order) -> dict[str, object]:
        return {"key": current_attempt().idempotency_key, "name": order.name, "customer": order.customer}

    def _search(self, order: Order, field: str) -> list[str]:
        wanted = self._request(order)[field]
        return [each["name"] for each in read_lines(self.directory / "deliveries") if each[field] == wanted]

    def _reach_outcome(self, order: Order) -> None:
        if self._take(order, "kill-unlogged"):
            logging.getLogger("journal").addFilter(lambda line: order.name not in line.getMessage() or crash())

    def _take(self, order: Order, fault: str) -> bool:
        try:
            (self.directory / f"{order.name}.{fault}").unlink()
        except FileNotFoundError:
            return False
        append_line(self.directory / "faults", [order.name, fault])
        return True
