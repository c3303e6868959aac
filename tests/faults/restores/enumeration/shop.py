"""A shop that ships one order, or refunds it if the shipment fails, and the shop's operator."""

import contextlib
import itertools
import logging
from pathlib import Path
from typing import Any, NamedTuple

import journal
from journal import Accepted, App, Intent, NotPerformed, Retry, current_attempt
from journal.admin import Admin
from journal.errors import EffectFailedError, EffectUncertainError, EffectUnresolvedError
from journal.testing import ManualClock
from tests.faults.restores.enumeration.provider import RECEIPT, WINDOW_SECONDS, Answer, DeclinedError, Provider
from tests.support.restores import confirm_despite_gaps

ORDER = "order-7"
CALL_INTERVAL_SECONDS = 60
_IDEMPOTENT: dict[str, Any] = {"plain": False, "idempotent": "forever", "expiring": WINDOW_SECONDS}
_LENIENT = {"on_uncertain": "continue", "on_exhausted": "raise", "retry": Retry(attempts=2, jitter=False)}
_ONCE = {"once_per": lambda order: order}
ROUTES: dict[str, dict[str, Any]] = {
    "job": {},
    "lenient-job": _LENIENT | _ONCE,
    "direct": _ONCE,
    "intent": {},
}
"""The ways to call the effect, and its options for each."""


class Kind(NamedTuple):
    route: str
    guarantee: str
    lookup: str

    def __str__(self) -> str:
        return "/".join(self)


class Shop:
    """Starts with a backup from before the order, and keeps complete logs."""

    def __init__(self, kind: Kind, directory: Path, stack: contextlib.ExitStack) -> None:
        self.kind = kind
        self.is_confirmed = True
        self.has_finished = False
        self.has_resent = False
        self.has_called_early = False  # The shipment was sent or looked up before a confirmation.
        self.address = "home"
        self.shipped_to: set[str] = set()  # the addresses of all requests, whatever has become of them
        self.has_mixed_addresses = False  # The shipment to one address was sent or looked up for another.
        self.is_refused = False
        self.decisions = 0
        self._stack = stack
        self._paths = (directory / str(number) for number in itertools.count())
        self._clock = ManualClock()
        self.provider = Provider(kind.guarantee, kind.lookup, self._clock)
        self._log = directory / "shop.log"
        logger = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - not shared with other histories
        logger.addHandler(stack.enter_context(contextlib.closing(logging.FileHandler(self._log))))
        self._app = App(next(self._paths), grace=0, concurrency=1, clock=self._clock, logger=logger)
        stack.callback(self._app.close)
        self._declare()
        self.j = self._app.journal
        self.j.append("shop", "opened", op_id="opened")  # This gives the backup a time, and the log a line.
        self.back_up()

    def call(self, answer: Answer) -> None:
        """Repeat the client's request, and run the work that is due."""
        self._clock.advance(CALL_INTERVAL_SECONDS)
        self.provider.answer = answer
        self.has_finished = self._request()

    def change(self) -> None:
        """Let the client send the order with another address, under the same ID."""
        self.address = "office" if self.address == "home" else "home"

    def can_change(self) -> bool:
        return self.kind.route == "intent" and not self.is_confirmed and not any(self.j.read("orders"))

    def back_up(self) -> None:
        self._backup = next(self._paths)
        self.j.backup(self._backup)
        self.backup_head = self.j.head()

    def restore(self) -> None:
        self._clock.advance(1)
        location = next(self._paths)
        journal.restore(self._backup, location, clock=self._clock)
        self._stack.enter_context(self._app.override(location))
        self.is_confirmed = False

    def confirm(self) -> None:
        confirm_despite_gaps(self.j, [self._log])  # The jump between two restores in one second looks like a gap.
        self.is_confirmed = True

    def needs_operator(self) -> bool:
        return any(self.j.effects(phase="uncertain")) or any(self._app.jobs(status="parked"))

    def decide(self) -> None:
        """Answer from the provider's ledger, and retry a job that is parked for another reason."""
        self.decisions += 1
        admin = Admin(self.j)
        if any(job.is_held for job in self._app.jobs()):
            self._answer_hold(admin)
            return
        if self.provider.is_refunded:  # `NotPerformed` would ship the order.
            for job in list(self._app.jobs(status="parked")):
                admin.cancel(job.handler, job.id, actor="operator", reason="refunded")
            return
        has_continued = any(self._app.jobs(status="completed"))
        for record in list(self.j.effects(phase="uncertain")):
            self.has_resent = has_continued and not self.provider.shipments
            admin.resolve(
                record.key,
                Accepted(RECEIPT) if self.provider.shipments else NotPerformed("not in the ledger"),
                resend=self.has_resent,
                expected_position=record.position,
                actor="operator",
                reason="checked",
            )
        for job in list(self._app.jobs(status="parked")):
            admin.retry(job.handler, job.id, actor="operator", reason="the provider is back")

    def _answer_hold(self, admin: Admin) -> None:
        """Give one of the three answers, from the job's details and the provider's ledger."""
        hold = admin.job("fulfil", ORDER).hold
        assert hold is not None
        has_done_opposite = self.provider.is_refunded if hold.call.name == "ship" else self.provider.shipments > 0
        if has_done_opposite:
            admin.cancel("fulfil", ORDER, force=True, actor="operator", reason="the order has taken the other path")
        elif hold.accepting == "stays-parked":
            admin.retry("fulfil", ORDER, accept_changes="as-new", actor="operator", reason="not in the ledger")
        else:
            admin.retry("fulfil", ORDER, accept_changes=True, actor="operator", reason="it is the logged call")

    def _declare(self) -> None:
        app = self._app

        @app.effect(idempotent=_IDEMPOTENT[self.kind.guarantee], permanent=DeclinedError, **ROUTES[self.kind.route])
        def ship(order: str) -> str:
            return self._send()

        if self.kind.lookup != "none":
            ship.reconcile(self._look_up)

        @app.effect(idempotent="forever")
        def refund() -> None:
            self.provider.refund()

        @app.handler
        def fulfil(order: str) -> None:
            try:
                ship(order)
            except EffectFailedError:
                refund()

        self._ship = ship
        self._fulfil = fulfil

    def _request(self) -> bool:
        if self.kind.route == "intent":
            self.address = next((event.data for event in self.j.read("orders")), self.address)
            self.j.append("orders", self.address, op_id=ORDER)
            stop = self.j.recover(intents=self._intents, stream="orders").stopped
            self.is_refused = stop is not None and stop.reason == "conflict"
            return stop is None or self.is_refused
        if self.kind.route == "direct":
            return self._call_directly()
        job = self._fulfil.submit(ORDER, id=ORDER)
        self._app.recover()
        return job.info().status in {"completed", "cancelled"}

    def _call_directly(self) -> bool:
        try:
            self._ship(ORDER)
        except EffectFailedError:
            self.provider.refund()
        except (EffectUncertainError, EffectUnresolvedError, NotPerformed, TimeoutError):
            return False
        return True

    def _intents(self, _event: object) -> list[Intent]:
        intent = Intent(
            ORDER,
            run=self._send,
            reconcile=None if self.kind.lookup == "none" else self._look_up,
            idempotent=_IDEMPOTENT[self.kind.guarantee],
        )
        return [intent]

    def _send(self) -> str:
        self._note_call()
        self.shipped_to.add(self.address)
        return self.provider.ship(current_attempt().idempotency_key)

    def _look_up(self) -> str | None:
        self._note_call()
        return self.provider.look_up(current_attempt().idempotency_key)

    def _note_call(self) -> None:
        self.has_called_early |= not self.is_confirmed
        self.has_mixed_addresses |= bool(self.shipped_to - {self.address})
