"""A shop that charges each order and then ships or refunds it, and a provider whose files no failover changes."""

import contextlib
import itertools
import logging
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from journal import App, Committed, EffectFailedError, NotPerformed, Retry, Transaction, current_attempt
from tests.support.lines import append_line, read_lines
from tests.support.processes import receive_from_parent, send_to_parent

ROUTES = ("saga", "child", "reaction")
"""What refunds an order: its job after a decline, a child if a step finds no stock, or a reaction to `SoldOut`."""
KINDS = ("idempotent", "queryable", "blind")
RUN_TIMEOUT_SECONDS = 3_600
"""This never expires. It lets the provider tell from `Attempt.not_after` when the journal started an attempt."""
RETRY = Retry(attempts=10_000, initial=0.5, maximum=0.5)
LATENCY_SECONDS = 0.01


@dataclass
class Order:
    id: str
    route: str
    kind: str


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
        attempt = current_attempt()
        assert attempt.not_after is not None
        started_at = attempt.not_after - RUN_TIMEOUT_SECONDS * 10**9
        append_line(self.directory / "attempts", [action, order.id, started_at])
        time.sleep(LATENCY_SECONDS)
        if order.kind == "idempotent" and self._knows_key():
            return action
        if action == "ship" and order.route == "saga":
            match self.stock(order):
                case "closed":
                    raise NotPerformed("closed")
                case "sold out":
                    raise DeclinedError
        append_line(self.directory / "deliveries", [action, order.id, attempt.idempotency_key])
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


class Shop:
    def __init__(self, url: str, provider: Provider) -> None:
        self._provider = provider
        self.app = app = App(url, events=Paid | SoldOut, grace=0, concurrency=4)
        charge, ship, refund = map(self._declare, ["charge", "ship", "refund"])

        @app.step
        def is_in_stock(order: Order) -> bool:
            return provider.stock(order) == "available"

        @app.handler
        def give_up(order: Order) -> None:
            refund[order.kind](order)

        @app.handler
        def fulfil(order: Order) -> None:
            charge[order.kind](order)
            if order.route == "saga":
                try:
                    ship[order.kind](order)
                except EffectFailedError:
                    refund[order.kind](order)
            elif is_in_stock(order):
                ship[order.kind](order)
            else:
                give_up.submit(order, id=order.id)

        @app.reaction(Paid, name="on_paid", start="beginning")
        def on_paid(event: Committed[Paid]) -> None:
            order = event.data.order
            ship[order.kind](order)

        @app.reaction(SoldOut, name="on_sold_out", start="beginning")
        def on_sold_out(event: Committed[SoldOut]) -> None:
            order = event.data.order
            refund[order.kind](order)

        self._fulfil = fulfil

    def request(self, orders: list[Order]) -> None:
        """Act as clients, who repeat their requests with the same IDs."""
        for order in orders:
            if order.route == "reaction":
                self.app.journal.execute(sell, order, str(self._provider.directory), key=order.id)
            else:
                self._fulfil.submit(order, id=order.id)

    def _declare(self, action: str) -> dict[str, Any]:
        """Declare an action's effect of each kind."""

        def send(order: Order) -> str:
            return self._provider.send(action, order)

        def look_up(order: Order) -> str:
            return self._provider.look_up(action, order)

        options: dict[str, Any] = {"permanent": DeclinedError, "retry": RETRY, "run_timeout": RUN_TIMEOUT_SECONDS}
        effects = {}
        for kind in KINDS:
            options["idempotent"] = "forever" if kind == "idempotent" else False
            effects[kind] = self.app.effect(name=f"{action}_{kind}", **options)(send)
        effects["queryable"].reconcile(look_up)
        return effects


def work(url: str, directory: Path, log: Path) -> None:
    """Run a worker until the parent sends a message."""
    logging.basicConfig(level="INFO", filename=log)
    app = Shop(url, Provider(directory)).app
    with contextlib.closing(app), app.worker():
        send_to_parent("running")
        receive_from_parent()
