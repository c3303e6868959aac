"""A service that reaches each kind of effect by each route, and the operator who decides its uncertain effects."""

import contextlib
import logging
import re
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from journal import Accepted, App, Committed, Intent, NotPerformed, Retry, Transaction
from journal.admin import Admin
from journal.errors import EffectFailedError, EffectInFlightError, EffectUnresolvedError
from tests.faults.crash.support.processes import TIMEOUT_SECONDS
from tests.faults.restores.provider import LOOKUP_KINDS, Order, Provider
from tests.support.lines import append_line

RETRY = Retry(initial=0.001)
POLL_SECONDS = 0.25


@dataclass
class Queued:
    order: Order


@dataclass
class Placed:
    order: Order


@dataclass
class Chained:
    order: Order


def place(tx: Transaction, order: Order) -> None:
    tx.append(order.name, Chained(order) if order.route == "chain" else Placed(order))


class Service:
    def __init__(self, location: str, directory: Path) -> None:
        self._location = location
        self.provider = provider = Provider(directory)
        self.app = app = App(location, operation=Queued | Placed | Chained, grace=0, concurrency=1)

        @app.step
        def new_reference() -> str:
            return uuid.uuid4().hex

        @app.effect(idempotent=True, retry=RETRY)
        def pay(order: Order, _reference: str) -> str:
            return provider.send(order)

        @app.effect(retry=RETRY)
        def notify(order: Order) -> str:
            return provider.send(order)

        @app.effect(retry=RETRY)
        def mail(order: Order) -> str:
            return provider.send(order)

        mail.reconcile(provider.look_up)

        def deliver(order: Order) -> None:
            if order.kind in LOOKUP_KINDS:
                mail(order)
            elif order.kind == "blind":
                notify(order)
            else:
                pay(order, new_reference() if order.kind == "random" else "")

        @app.handler
        def fulfil(order: Order) -> None:
            deliver(order)

        @app.handler(on=Chained, name="forward", start="beginning")
        def forward(event: Committed[Chained]) -> None:
            deliver(event.operation.order)
            app.journal.execute(place, event.operation.order.follow_up())

        @app.handler(on=Placed, name="finish", start="beginning")
        def finish(event: Committed[Placed]) -> None:
            deliver(event.operation.order)

        self._fulfil = fulfil

    def request(self, order: Order) -> None:
        if order.route == "direct":
            self._call(order)
        elif order.route == "job":
            self._fulfil.submit(order, id=order.name)
        elif order.route in {"recover", "consume"}:
            self.app.journal.append(order.route, Queued(order), op_id=order.name)
        else:
            self.app.journal.execute(place, order, key=order.name)

    def recover(self) -> bool:
        """Run the effects of the route `recover`, and return whether it has reached the end."""
        return not self.app.journal.recover(intents=self._intents, stream="recover", on_uncertain="accept").stopped

    def consume(self) -> None:
        """Start the consumer, and wait until it has caught up. It ends when the app is closed."""
        j = self.app.journal
        options = {"stream": "consume", "start": "beginning", "on_uncertain": "accept", "retry": RETRY}
        threading.Thread(target=j.consume, args=["orders"], kwargs={"intents": self._intents, **options}).start()
        events = list(j.read("consume"))
        j.wait_for_cursor("orders", events[-1].position if events else 0, TIMEOUT_SECONDS)
        for event in events:  # A consumer does not return to an effect that was uncertain when it passed.
            record = j.record(event.op_id)
            if record and record.phase in {"failed", "intent"}:
                self._call(event.operation.order)

    def wait_for_jobs(self, busy: set[str], advance: Callable[[], object]) -> None:
        """Call `advance` until each event has its job, and no job has a `busy` status."""
        for handler, event_type in [("fulfil", None), ("forward", Chained), ("finish", Placed)]:  # Causes come first.
            expected = len(list(self.app.journal.read(types=event_type))) if event_type else 0
            while True:
                statuses = [job.status for job in self.app.jobs(handler=handler)]
                if len(statuses) >= expected and busy.isdisjoint(statuses):
                    break
                advance()

    def decide(self) -> None:
        """Act as an operator who checks each uncertain effect with the provider."""
        for record in list(self.app.journal.effects(phase="uncertain")):
            name = re.findall(r"order-\d+b?", str(record.key))[0]
            outcome = Accepted(name) if self.provider.counts()[name] else NotPerformed("not delivered")
            resolve = partial(Admin(self.app.journal).resolve, record.key, outcome, actor="operator", reason="checked")
            try:
                resolve()
            except EffectInFlightError as error:  # A restored database cannot know that the backup's processes ended.
                assert error.silent_owner
                command = ["journal", "store", "owners", "retire", self._location, error.silent_owner]
                subprocess.run([sys.executable, "-m", *command], check=True)
                resolve()
            append_line(self.provider.directory / "decisions", name)

    def _intents(self, event: Committed[Queued]) -> list[Intent]:
        return [self._intent(event.operation.order)]

    def _intent(self, order: Order) -> Intent:
        return Intent(
            order.name,
            run=partial(self.provider.send, order),
            reconcile=(lambda _: self.provider.look_up(order)) if order.kind in LOOKUP_KINDS else None,
            idempotent=order.kind == "idempotent",
        )

    def _call(self, order: Order) -> None:
        intent = self._intent(order)
        with contextlib.suppress(EffectFailedError, EffectUnresolvedError, NotPerformed):  # The client retries later.
            if intent.idempotent:
                self.app.journal.run_effect(intent.key, run=intent.run)
            else:
                self.app.journal.effect(intent.key, run=intent.run, reconcile=intent.reconcile)


def serve(location: str, directory: Path, orders: list[Order], *, has_operator: bool, has_workers: bool) -> int:
    """Take the orders, do all work that can be done, and return the number of effects that are not accepted."""
    logging.basicConfig(level="INFO", filename=directory / "service.log")
    service = Service(location, directory)
    with contextlib.closing(service.app) as app:
        restored = app.journal.restored()
        is_held = restored is not None and not restored.confirmed_at
        if has_operator:
            service.decide()
        for order in orders:
            service.request(order)
        while not service.recover() and not is_held:
            continue  # The provider refuses an order only once.
        busy = {"pending", "running"} if is_held else {"pending", "running", "waiting"}
        service.wait_for_jobs(busy, partial(time.sleep, POLL_SECONDS) if has_workers else app.recover)
        if not is_held:
            service.consume()
        return sum(record.phase != "accepted" for record in app.journal.effects())
