"""A service that reaches each kind of effect by each route, and the operator who decides held and uncertain calls."""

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
from typing import Any

from journal import Accepted, App, Committed, Intent, NotPerformed, Retry, Transaction
from journal.admin import Admin
from journal.errors import EffectFailedError, EffectInFlightError, EffectUnresolvedError, Key
from journal.values import EffectRecord, JobInfo
from tests.faults.restores.provider import (
    CHAIN_ROUTES,
    LOOKUP_KINDS,
    REFUND_ROUTES,
    Order,
    Provider,
    SoldOutError,
    opposite,
)
from tests.support.lines import append_line
from tests.support.processes import TIMEOUT_SECONDS

RETRY = Retry(initial=0.001)
POLL_SECONDS = 0.25


@dataclass
class Queued:
    order: Order


@dataclass
class Placed:
    order: Order
    stamp: str = ""


@dataclass
class Chained:
    order: Order


def place(tx: Transaction, order: Order) -> None:
    tx.append(order.name, Chained(order) if order.route in CHAIN_ROUTES else Placed(order))


def follow_up(tx: Transaction, order: Order, stamp: str) -> None:
    tx.append(order.name, Placed(order.then("follow"), stamp))


def declare_effects(app: App, provider: Provider, action: str) -> Callable[[Order], None]:
    """Declare an action's effect of each kind, and return a function that calls the right one for an order."""
    options: dict[str, Any] = {"retry": RETRY, "permanent": SoldOutError}

    @app.step(name=f"{action}_reference")
    def new_reference() -> str:
        return uuid.uuid4().hex

    @app.effect(name=f"{action}_idempotent", idempotent="forever", **options)
    def idempotent(order: Order, _reference: str) -> str:
        return provider.send(order)

    @app.effect(name=f"{action}_blind", **options)
    def blind(order: Order) -> str:
        return provider.send(order)

    @app.effect(name=f"{action}_once", once_per=lambda order: order.id, **options)
    def once(order: Order) -> str:
        return provider.send(order)

    @app.effect(name=f"{action}_queryable", **options)
    def queryable(order: Order) -> str:
        return provider.send(order)

    queryable.reconcile(provider.look_up)

    def deliver(order: Order) -> None:
        order = order.then(action)
        provider.reach(order, "kill-handler")
        if order.kind in LOOKUP_KINDS:
            queryable(order)
        elif order.kind == "blind":
            blind(order)
        elif order.kind == "once":
            once(order)
        else:
            idempotent(order, new_reference() if order.kind == "random" else "")

    return deliver


def effect_name(key: Key) -> str:
    """Return the provider's name for an effect. A job's key has the order's ID and the function's name."""
    if isinstance(key, str):
        return key
    order_id = re.findall(r"order-\d+", str(key))[0]
    action = re.findall(r"(send|follow|ship|refund)_(?:idempotent|blind|once|queryable)", str(key))[0]
    return f"{order_id}-{action}"


class Service:
    def __init__(self, location: str, directory: Path) -> None:
        self._location = location
        self.provider = provider = Provider(directory)
        self.app = app = App(location, events=Queued | Placed | Chained, grace=0, concurrency=1)
        send = declare_effects(app, provider, "send")
        follow = declare_effects(app, provider, "follow")
        ship = declare_effects(app, provider, "ship")
        refund = declare_effects(app, provider, "refund")

        @app.step
        def new_stamp() -> str:
            return uuid.uuid4().hex

        @app.step
        def has_stock(order: Order) -> bool:
            return provider.has_stock(order)

        @app.handler
        def fulfil(order: Order) -> None:
            send(order)
            if order.route == "saga":
                try:
                    ship(order)
                except EffectFailedError:
                    refund(order)
            elif order.route == "stock":
                if has_stock(order):
                    ship(order)
                else:
                    refund(order)

        @app.reaction(Chained, name="forward", start="beginning")
        def forward(event: Committed[Chained]) -> None:
            order = event.data.order
            send(order)
            stamp = ""
            if order.route == "chain-time":
                stamp = str(event.at)
            elif order.route == "chain-step":
                stamp = new_stamp()
            app.journal.execute(follow_up, order, stamp)
            provider.reach(order.then("follow"), "kill-handler")

        @app.reaction(Placed, name="finish", start="beginning")
        def finish(event: Committed[Placed]) -> None:
            order = event.data.order
            deliver = follow if order.action == "follow" else send
            deliver(order)

        self._fulfil = fulfil

    def request(self, order: Order) -> None:
        if order.route == "direct":
            self._call(order)
        elif order.route in {"job", *REFUND_ROUTES}:
            self._fulfil.submit(order, id=order.id)
        elif order.route in {"recover", "consume"}:
            self.app.journal.append(order.route, Queued(order), op_id=order.name)
        else:
            self.app.journal.execute(place, order, key=order.name)

    def recover(self) -> bool:
        """Run the effects of the route `recover`, and return whether it has reached the end."""
        return not self.app.journal.recover(intents=self._intents, stream="recover", on_uncertain="continue").stopped

    def consume(self) -> None:
        """Start the consumer, and wait until it has caught up. It ends when the app is closed."""
        j = self.app.journal
        options = {"stream": "consume", "start": "beginning", "on_uncertain": "continue", "retry": RETRY}
        threading.Thread(target=j.consume, args=["orders"], kwargs={"intents": self._intents, **options}).start()
        events = list(j.read("consume"))
        j.wait_for_cursor("orders", events[-1].position if events else 0, TIMEOUT_SECONDS)
        for event in events:  # A consumer does not return to an effect that was uncertain when it passed.
            record = j.record(event.op_id)
            if record and record.phase in {"failed", "intent"}:
                self._call(event.data.order)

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
        """Act as an operator who checks each held call and each uncertain effect with the provider."""
        for job in list(self.app.jobs(status="parked")):
            if job.is_held:
                self._answer_hold(job)
        delivered = self.provider.counts()
        for record in list(self.app.journal.effects(phase="uncertain")):
            name = effect_name(record.key)
            if name in delivered:
                choice = "accepted"
                self._resolve(record, Accepted(name))
            elif opposite(name) in delivered:
                choice = "cancelled"
                job_id = name.rpartition("-")[0]
                if not Admin(self.app.journal).cancel("fulfil", job_id, actor="operator", reason="checked"):
                    continue  # An earlier round has cancelled it.
            else:
                choice = "not performed"
                self._resolve(record, NotPerformed("not delivered"))
            append_line(self.provider.directory / "decisions", [name, record.reason or "interrupted", choice])

    def count_unfinished(self) -> int:
        """Count the unfinished jobs and effects. Only a shipment or a refund may end without being accepted."""
        jobs = [job for job in self.app.jobs() if job.status not in {"completed", "cancelled"}]
        names = [effect_name(record.key) for record in self.app.journal.effects() if record.phase != "accepted"]
        return len(jobs) + sum(opposite(name) is None for name in names)

    def _answer_hold(self, job: JobInfo) -> None:
        """Give one of the three answers, from the job's details and the provider's record."""
        admin = Admin(self.app.journal)
        hold = admin.job(job.handler, job.id).hold
        if hold is None or hold.accepting == "resumes":  # It needs no answer any more.
            return
        assert job.key is not None
        name = effect_name(job.key)
        delivered = self.provider.counts()
        if opposite(name) in delivered:
            choice = "cancelled"
            admin.cancel(job.handler, job.id, force=True, actor="operator", reason="checked")
        elif name in delivered:
            choice = "accepted"
            assert admin.retry(job.handler, job.id, accept_changes=True, actor="operator", reason="checked"), hold
        else:
            choice = "as new"
            admin.retry(job.handler, job.id, accept_changes="as-new", actor="operator", reason="checked")
        append_line(self.provider.directory / "decisions", [name, "held", choice])

    def _resolve(self, record: EffectRecord, outcome: Accepted[str] | NotPerformed) -> None:
        resolve = partial(
            Admin(self.app.journal).resolve,
            record.key,
            outcome,
            expected_position=record.position,
            actor="operator",
            reason="checked",
        )
        try:
            resolve()
        except EffectInFlightError as error:  # A restored database cannot know that the backup's processes ended.
            assert error.silent_owner
            command = ["journal", "store", "owners", "retire", self._location, error.silent_owner]
            subprocess.run([sys.executable, "-m", *command], check=True)
            resolve()

    def _intents(self, event: Committed[Queued]) -> list[Intent]:
        return [self._intent(event.data.order)]

    def _intent(self, order: Order) -> Intent:
        return Intent(
            order.name,
            run=partial(self.provider.send, order),
            reconcile=(lambda: self.provider.look_up(order)) if order.kind in LOOKUP_KINDS else None,
            idempotent="forever" if order.kind == "idempotent" else False,
        )

    def _call(self, order: Order) -> None:
        intent = self._intent(order)
        with contextlib.suppress(EffectFailedError, EffectUnresolvedError, NotPerformed):  # The client retries later.
            if intent.idempotent:
                self.app.journal.run_effect(intent.key, run=intent.run)
            else:
                self.app.journal.effect(intent.key, run=intent.run, reconcile=intent.reconcile)


def serve(location: str, directory: Path, orders: list[Order], *, has_operator: bool, has_workers: bool) -> int:
    """Take the orders, do all work that can be done, and return the number of unfinished jobs and effects."""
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
            continue  # The provider refuses only once for each planted fault.
        busy = {"pending", "running"} if is_held else {"pending", "running", "waiting"}
        service.wait_for_jobs(busy, partial(time.sleep, POLL_SECONDS) if has_workers else app.recover)
        if not is_held:
            service.consume()
        return service.count_unfinished()
