"""An app whose jobs all belong to one family, and that can lose them in a restore."""

import contextlib
import logging
from functools import partial
from pathlib import Path
from typing import Any, Literal, NamedTuple, Self

import msgspec

import journal
from journal import Committed, NotPerformed, current_attempt
from journal.admin import Admin
from journal.testing import ManualClock
from journal.values import JobInfo
from tests.support.apps import Service
from tests.support.lines import append_line, read_lines

Family = Literal["children", "reactions"]
ORDERS_PER_COMMIT = 20


class Order(msgspec.Struct, tag=True):
    """One job with the given ID calls the effect `action` for the customer."""

    id: str
    action: Literal["ship", "refund"]
    customer: str


class Setup(NamedTuple):
    """`options` are those of both effects. An effect that is not idempotent has a lookup."""

    folder: Path
    family: Family
    is_async: bool = False
    options: dict[str, Any] = {}  # noqa: RUF012 - never modified


class OrderDesk(Service):
    """The jobs are the children of one batch, or the reactions to one stream. The provider's record is in a file.

    Attributes:
        sent: What the provider has done, as in "ship ann". That is also the result of the call.
        received: The result that each job got, by the order's ID.
    """

    def __init__(self, setup: Setup, location: Any, clock: ManualClock) -> None:
        self.setup = setup
        self.location = location
        self._log = logging.FileHandler(setup.folder / "desk.log")
        logger = logging.Logger("desk", logging.INFO)  # noqa: LOG001 - not shared with other tests
        logger.addHandler(self._log)
        super().__init__(location, clock, setup.is_async, events=Order, grace=0, concurrency=1, logger=logger)
        deliveries = read_lines(setup.folder / "deliveries")
        self.sent = [result for _, result in deliveries]
        self.received: dict[str, str] = {}
        self._results: dict[str, str] = dict(deliveries)
        self._is_idempotent = setup.options.get("idempotent", False)
        self._declare()

    def close(self) -> None:
        self.app.close()
        self._log.close()

    def place(self, *orders: Order) -> None:
        """Add a job to the family for each order, and run all work that is due."""
        if self.setup.family == "children":
            self._batch.submit("today", id="today").deliver(
                "orders", msgspec.to_builtins(list(orders)), id=orders[0].id
            )
        else:
            for some in _split(list(orders)):
                self.app.journal.append_all("orders", some)
        self.recover()

    @classmethod
    def after_losing(cls, setup: Setup, orders: list[Order], target: Any) -> Self:
        """Complete the orders, restore an earlier backup to `target`, and confirm that with complete logs."""
        clock = ManualClock()
        with contextlib.closing(cls(setup, setup.folder / "live", clock)) as old:
            old.recover()  # This saves the reaction's cursor.
            old.app.journal.backup(setup.folder / "backup")
            old.place(*orders)
        clock.advance(60)
        journal.restore(setup.folder / "backup", target, clock=clock)
        desk = cls(setup, target, clock)
        desk.confirm()
        return desk

    def confirm(self) -> None:
        self.app.journal.confirm_restored(logs=[self.setup.folder / "desk.log"])

    def held(self) -> dict[str, JobInfo]:
        """Return the held jobs by the order's ID."""
        return {job.id.rpartition("/")[2]: job for job in self.app.jobs(status="parked") if job.is_held}

    def answer(self, job: JobInfo, accept_changes: bool | Literal["as-new"]) -> None:
        admin = Admin(self.app.journal)
        admin.retry(job.handler, job.id, accept_changes=accept_changes, actor="operator", reason="checked")

    def accept_all(self) -> None:
        """Do what `journal retry --all --accept-changes` does, and run all work that is due."""
        admin = Admin(self.app.journal)
        admin.apply(admin.preview("retry"), accept_changes=True, actor="operator", reason="in a hurry")
        self.recover()

    def _declare(self) -> None:
        lookup = None if self._is_idempotent else self._look_up
        effects = {
            action: self.effect(partial(self._send, action), lookup, name=action, **self.setup.options)
            for action in ("ship", "refund")
        }

        async def fulfil(order: Order) -> None:
            self.received[order.id] = await effects[order.action](order.customer)

        def fulfil_plainly(order: Order) -> None:
            self.finish(fulfil(order))

        async def react(event: Committed[Order]) -> None:
            await fulfil(event.data)

        def react_plainly(event: Committed[Order]) -> None:
            self.finish(react(event))

        if self.setup.family == "reactions":
            self.app.reaction(Order, name="fulfil")(react if self.is_async else react_plainly)
            return
        child: Any = self.app.handler(name="fulfil")(fulfil if self.is_async else fulfil_plainly)

        @self.app.handler
        def batch(_day: str) -> None:
            while True:
                for some in _split(self.app.wait_for("orders", returns=list[Order])):
                    child.submit_all(some)

        self._batch = batch

    def _send(self, action: str, customer: str) -> str:
        key = current_attempt().idempotency_key
        is_duplicate = self._is_idempotent and key in self._results
        if not is_duplicate:
            result = self._results[key] = f"{action} {customer}"
            self.sent.append(result)
            append_line(self.setup.folder / "deliveries", [key, result])
        return self._results[key]

    def _look_up(self, _customer: str) -> str:
        key = current_attempt().idempotency_key
        if key not in self._results:
            raise NotPerformed("unknown key")
        return self._results[key]


def _split(orders: list[Order]) -> list[list[tuple[str, Order]]]:
    """Divide the orders among commits, so that the test's own commits do not grow with the family."""
    pairs = [(order.id, order) for order in orders]
    return [pairs[start : start + ORDERS_PER_COMMIT] for start in range(0, len(pairs), ORDERS_PER_COMMIT)]
