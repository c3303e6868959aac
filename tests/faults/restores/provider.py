"""The drill's orders, and a provider that injects faults. No restore changes the provider's files."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from journal import NotPerformed, current_attempt
from tests.faults.crash.support.processes import crash
from tests.support.lines import append_line, read_lines

LOOKUP_KINDS = ("key", "name", "customer")
"""The field by which a lookup searches. A search by customer is too broad, because it also finds other orders."""
IDEMPOTENT_KINDS = ("idempotent", "random")
"""A `random` effect gets an argument from a step, so its key changes if a restore loses that step."""
KINDS = (*LOOKUP_KINDS, *IDEMPOTENT_KINDS, "blind")
JOB_ROUTES = ("job", "command", "chain")
ROUTES = ("direct", "recover", "consume", *JOB_ROUTES)
KILLS = ("kill-before", "kill-after", "kill-lookup")


@dataclass(frozen=True)
class Order:
    name: str
    kind: str
    route: str
    customer: int

    def follow_up(self) -> "Order":
        """Return the order that the first reaction of a chain places."""
        return Order(f"{self.name}b", self.kind, "command", self.customer)


class Provider:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def send(self, order: Order) -> str:
        if self._take(order, "refuse"):
            raise NotPerformed("try again")
        self._reach(order, "kill-before")
        if order.kind not in IDEMPOTENT_KINDS or not self._search(order, "key"):
            append_line(self.directory / "deliveries", self._request(order))
        self._reach(order, "kill-after")
        return order.name

    def look_up(self, order: Order) -> str:
        self._reach(order, "kill-lookup")
        if found := self._search(order, order.kind):
            cannot_wait = order.route in {"direct", "recover"}
            if cannot_wait and order.name not in found and (self.directory / "unconfirmed").exists():
                append_line(self.directory / "faults", [order.name, "mistaken-before-confirmation"])
            return found[-1]
        raise NotPerformed("not found")

    def counts(self) -> Counter[str]:
        return Counter(each["name"] for each in read_lines(self.directory / "deliveries"))

    def plant(self, order: Order, fault: str) -> None:
        (self.directory / f"{order.name}.{fault}").touch()

    def faults(self) -> list[list[str]]:
        """Return the order's name and the fault, for each fault that has occurred."""
        return read_lines(self.directory / "faults")

    def _request(self, order: Order) -> dict[str, object]:
        return {"key": current_attempt().idempotency_key, "name": order.name, "customer": order.customer}

    def _search(self, order: Order, field: str) -> list[str]:
        wanted = self._request(order)[field]
        return [each["name"] for each in read_lines(self.directory / "deliveries") if each[field] == wanted]

    def _reach(self, order: Order, kill: str) -> None:
        if self._take(order, kill):
            crash()

    def _take(self, order: Order, fault: str) -> bool:
        try:
            (self.directory / f"{order.name}.{fault}").unlink()
        except FileNotFoundError:
            return False
        append_line(self.directory / "faults", [order.name, fault])
        return True
