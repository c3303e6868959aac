"""A shop that charges each order and then ships or refunds it, and a provider whose files no failover changes."""

import itertools
import logging
import time
from collections import Counter
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, Transaction, current_attempt
from tests.support.attempts import current_entry
from tests.support.lines import append_line, read_lines
from tests.support.processes import receive_from_parent, send_to_parent

ROUTES = ("saga", "command")
"""What decides to refund an order: `on_permanent_failure` after a decline, or a command that finds no stock."""
KINDS = ("idempotent", "queryable", "blind")
RUN_TIMEOUT_SECONDS = 3_600
"""This never expires."""
RETRY = Retry(stuck_after=10_000, initial=0.5, maximum=0.5)
LATENCY_SECONDS = 0.01


@dataclass
class Order:
    id: str
    route: str
    kind: str


@dataclass
class Placed:
    order: Order


@dataclass
class Paid:
    order: Order


@dataclass
class SoldOut:
    order: Order


class DeclinedError(Exception):
    pass


def new_orders(prefix: str, count: int, routes: tuple[str, ...] = ROUTES) -> list[Order]:
    """Return orders that take each route with each kind of effect in turn."""
    pairs = itertools.islice(itertools.cycle(itertools.product(routes, KINDS)), count)
    return [Order(f"{prefix}-{number}", route, kind) for number, (route, kind) in enumerate(pairs)]


class Provider:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def set_stock(self, orders: list[Order], stock: str) -> None:
        """Make orders "available", "sold out" or "closed". The last refuses a shipment only for now."""
        append_line(self.directory / "stock", {order.id: stock for order in orders})

    def stock(self, order: Order) -> str:
        changes = read_lines(self.directory / "stock")
        return next((change[order.id] for change in reversed(changes) if order.id in change), "available")

    def send(self, action: str, order: Order) -> str:
        append_line(self.directory / "attempts", [action, order.id, current_entry().at])
        time.sleep(LATENCY_SECONDS)
        if order.kind == "idempotent" and self._knows_key():
            return action
        if action == "ship" and order.route == "saga":
            match self.stock(order):
                case "closed":
                    raise NotPerformed("closed")
                case "sold out":
                    raise DeclinedError
        append_line(self.directory / "deliveries", [action, order.id, current_attempt().idempotency_key])
        return action

    def look_up(self, action: str, order: Order) -> str:
        append_line(self.directory / "lookups", [action, order.id])
        if not self._knows_key():
            raise NotPerformed("unknown key")
        return action

    def attempts(self, *, after: int = 0) -> list[tuple[str, str]]:
        """Return the action and the order's ID of each attempt that the journal has started after a time."""
        return [(action, order) for action, order, at in read_lines(self.directory / "attempts") if at > after]

    def lookups(self) -> list[list[str]]:
        return read_lines(self.directory / "lookups")

    def deliveries(self) -> Counter[tuple[str, str]]:
        """Return how often each action has happened for each order's ID."""
        return Counter((action, order) for action, order, _ in read_lines(self.directory / "deliveries"))

    def _knows_key(self) -> bool:
        wanted = current_attempt().idempotency_key
        return any(key == wanted for _, _, key in read_lines(self.directory / "deliveries"))


def sell(tx: Transaction, order: Order, directory: str) -> None:
    is_in_stock = Provider(Path(directory)).stock(order) == "available"
    tx.append(order.id, Paid(order) if is_in_stock else SoldOut(order))


def open_shop(url: str) -> Journal:
    return journal.open(url, create=True, events=Placed | Paid | SoldOut, grace=0, run_timeout=RUN_TIMEOUT_SECONDS)


def request(j: Journal, provider: Provider, orders: list[Order]) -> None:
    """Act as clients, who repeat their requests with the same IDs."""
    for order in orders:
        if order.route == "command":
            j.execute(sell, order, str(provider.directory), key=order.id)
        else:
            j.append(order.id, Placed(order), op_id=order.id)


def fulfil(provider: Provider, route: str, event: Committed[Placed | Paid | SoldOut]) -> list[Intent]:
    order = event.data.order

    def intent(action: str, **options: Any) -> Intent:
        return Intent(
            event.effect_key(action),
            run=partial(provider.send, action, order),
            reconcile=partial(provider.look_up, action, order) if order.kind == "queryable" else None,
            idempotent="forever" if order.kind == "idempotent" else False,
            permanent=DeclinedError,
            **options,
        )

    if order.route != route:
        return []
    match event.data:
        case Placed():
            return [intent("charge"), intent("ship", on_permanent_failure=lambda _: [intent("refund")])]
        case Paid():
            return [intent("ship")]
        case SoldOut():
            return [intent("refund")]


def work(url: str, directory: Path, route: str, log: Path) -> None:
    """Run the consumer of a route until the parent sends a message."""
    logging.basicConfig(level="INFO", filename=log)
    intents = partial(fulfil, Provider(directory), route)
    with open_shop(url) as j, j.consumer(route, intents=intents, concurrency=4, retry=RETRY):
        send_to_parent("running")
        receive_from_parent()
