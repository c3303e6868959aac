"""A shop that ships one order, or refunds it if the shipment fails, and the shop's operator."""

import contextlib
import itertools
import logging
import math
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import journal
from journal import Accepted, Intent, NotPerformed, current_attempt
from journal.errors import EffectFailedError, EffectUnresolvedError
from journal.testing import ManualClock
from tests.faults.operations.provider import DELIVERED, Fate, Lookup, PermanentError, Provider
from tests.support.restores import confirm_despite_gaps

ORDER = "order-7"
CALL_INTERVAL_SECONDS = 60
WINDOW_SECONDS = 150
_MEMORY_SECONDS = {"plain": 0, "idempotent": math.inf, "expiring": WINDOW_SECONDS}
"""How long the provider ignores a repeated key, for each guarantee."""
_IDEMPOTENT: dict[str, Any] = {"plain": False, "idempotent": "forever", "expiring": WINDOW_SECONDS}


ROUTES = ("saga", "consumer", "direct", "intent")
"""The ways to call the effect.

A `saga` refunds with `on_permanent_failure`. A `consumer` continues past an uncertain shipment, which the operator may
resend. A `direct` call uses `effect` or `run_effect`. A plain `intent` is never declined, but its order can change.
"""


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
        self.is_held = False
        self.has_finished = False
        self.has_called_early = False  # The provider was called before a confirmation, or got a new request in a hold.
        self.was_wrongly_green = False
        self.address = "home"
        self.shipped_to: set[str] = set()  # the addresses of all requests, whatever has become of them
        self.has_mixed_addresses = False  # The shipment to one address was sent or looked up for another.
        self.has_conflict = False
        self.is_refunded = False
        self.decisions = 0
        self._has_succeeded = False  # The logs show a success of the shipment.
        self._stack = stack
        self._paths = (directory / str(number) for number in itertools.count())
        self._clock = ManualClock()
        self.provider = Provider(self._clock, _MEMORY_SECONDS[kind.guarantee])
        self._fate = Fate.SUCCEED
        self._log = directory / "shop.log"
        logger = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - not shared with other histories
        logger.addHandler(stack.enter_context(contextlib.closing(logging.FileHandler(self._log))))
        self._open = partial(journal.open, create=True, grace=0, clock=self._clock, logger=logger)
        self.j = stack.enter_context(self._open(next(self._paths)))
        self.j.append("shop", "opened", op_id="opened")  # This gives the backup a time, and the log a line.
        self.back_up()

    def call(self, fate: Fate) -> None:
        """Repeat the client's request, and run the work that is due."""
        self._clock.advance(CALL_INTERVAL_SECONDS)
        self._fate = fate
        self.has_finished = self._request()
        self._note_success()

    def change(self) -> None:
        """Let the client send the order with another address, under the same ID."""
        self.address = "office" if self.address == "home" else "home"

    def can_change(self) -> bool:
        is_restoring = self.is_held or not self.is_confirmed
        return self.kind.route == "intent" and is_restoring and not self._has_order()

    def back_up(self) -> None:
        self._backup = next(self._paths)
        self.j.store.backup(self._backup)
        self.backup_head = self.j.head()

    def restore(self) -> None:
        self._clock.advance(1)
        location = next(self._paths)
        journal.restore(self._backup, location, clock=self._clock)
        self.j.close()
        self.j = self._stack.enter_context(self._open(location))
        self.is_confirmed = False
        self.is_held = False

    def confirm(self) -> None:
        # The logs are complete, but the jump between two restores in one second looks like a gap.
        confirm_despite_gaps(self.j, [self._log])
        self.is_confirmed = True
        status = self.j.admin.status()
        self.is_held = status.held_streams > 0
        is_unaccounted_for = self._has_succeeded and self.j.get_effect(ORDER) is None
        if self.is_held or is_unaccounted_for:
            self.was_wrongly_green |= not status.needs_operator

    def can_release(self) -> bool:
        return self.is_held and self._has_order()

    def release(self) -> None:
        """Release the order's stream, by its name if the order has changed or a decision about it was lost."""
        release = partial(self.j.admin.release, actor="operator", reason="resubmitted")
        if release().still_held:
            assert release(["orders"]).still_held == 0
        self.is_held = False

    def needs_operator(self) -> bool:
        return any(self.j.effects(phase="uncertain"))

    def decide(self) -> None:
        """Resolve the uncertain shipment from the provider's ledger."""
        self.decisions += 1
        if self.is_refunded:  # `NotPerformed` would ship the order.
            return
        record = self.j.get_effect(ORDER)
        assert record is not None
        is_shipped = self.provider.count_deliveries() > 0
        self.j.admin.resolve(
            ORDER,
            Accepted(DELIVERED) if is_shipped else NotPerformed("not in the ledger"),
            resend=self.kind.route == "consumer" and not is_shipped,
            expected_position=record.position,
            actor="operator",
            reason="checked",
        )
        self._note_success()

    def _has_order(self) -> bool:
        return any(self.j.read("orders"))

    def _note_success(self) -> None:
        record = self.j.get_effect(ORDER)
        self._has_succeeded |= record is not None and record.phase == "accepted"

    def _request(self) -> bool:
        """Take the order, and return whether its work has ended."""
        if self.kind.route == "direct":
            return self._call_directly()
        self.address = next((event.data for event in self.j.read("orders")), self.address)
        self.j.append("orders", self.address, op_id=ORDER)
        if self.kind.route == "consumer":
            self.j.recover("orders", intents=self._intents, stream="orders", start="beginning")
            return self._act_on_result()
        stop = self.j.recover(0, intents=self._intents, stream="orders").stopped
        self.has_conflict = stop is not None and stop.reason == "conflict"
        return stop is None or self.has_conflict

    def _call_directly(self) -> bool:
        lookup = None if self.kind.lookup == "none" else self._look_up
        with contextlib.suppress(EffectFailedError, EffectUnresolvedError, NotPerformed, TimeoutError, PermanentError):
            if idempotent := _IDEMPOTENT[self.kind.guarantee]:
                self.j.run_effect(ORDER, self._send, idempotent=idempotent, permanent=PermanentError)
            else:
                self.j.effect(ORDER, run=self._send, reconcile=lookup, permanent=PermanentError)
        return self._act_on_result()

    def _act_on_result(self) -> bool:
        """Refund the order if its shipment has failed permanently. Return whether the shipment has an outcome."""
        record = self.j.get_effect(ORDER)
        if record is None:
            return False
        if record.reason == "permanent":
            self._refund()
            return True
        return record.phase == "accepted"

    def _intents(self, _event: object) -> list[Intent]:
        intent = Intent(
            ORDER,
            run=self._send,
            reconcile=None if self.kind.lookup == "none" else self._look_up,
            idempotent=_IDEMPOTENT[self.kind.guarantee],
            permanent=() if self.kind.route == "intent" else PermanentError,
            on_uncertain="continue" if self.kind.route == "consumer" else None,
            on_permanent_failure=self._compensate if self.kind.route == "saga" else None,
        )
        return [intent]

    def _compensate(self, _error: EffectFailedError) -> list[Intent]:
        return [Intent("refund", run=self._refund, idempotent="forever")]

    def _refund(self) -> None:
        self.is_refunded = True

    def _send(self) -> str:
        self._note_call()
        only_fetches_result = self._has_succeeded and self.kind.guarantee != "plain"
        self.has_called_early |= self.is_held and not only_fetches_result
        self.shipped_to.add(self.address)
        return self.provider.send(current_attempt().idempotency_key, self._fate)

    def _look_up(self) -> str | None:
        self._note_call()
        return self.provider.look_up(current_attempt().idempotency_key, Lookup(self.kind.lookup))

    def _note_call(self) -> None:
        self.has_called_early |= not self.is_confirmed
        self.has_mixed_addresses |= bool(self.shipped_to - {self.address})
