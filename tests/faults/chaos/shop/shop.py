"""The events, commands and effects of the consumer that each worker runs for its whole life.

The key of an effect is the `id` in its event, a slash and the action. The provider's record uses the same key.
"""

import random
import secrets
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Final

from journal import Committed, EffectFailedError, Execute, Intent, Journal, Reducer, Refused, Transaction
from tests.faults.chaos.provider import DeclinedError
from tests.faults.chaos.shop import ledger, rentals
from tests.faults.chaos.shop.conditions import DEBIT, HOLD
from tests.faults.chaos.shop.site import PassingError, ShopSite

CURSOR: Final = "shop"
CONCURRENCY: Final = 8
MAIL: Final = "mail"
"""The action that has neither a lookup nor deduplication. An operator has to resolve an interrupted attempt."""
APPROVAL_SECONDS: Final = 1
PAYMENTS: Final = "payments"
PROVIDERS: Final = {
    **dict.fromkeys(["charge", DEBIT, HOLD, "repay"], PAYMENTS),
    **dict.fromkeys(["reserve", "ship"], "warehouse"),
    **dict.fromkeys(["book", "tickets", "undo"], "airline"),
    **dict.fromkeys([MAIL, "announce", "apologize", "regret", "thank"], "mail"),
}
"""The provider of each action. The payout has none, so that the consumer also runs intents without a name."""


@dataclass
class Ordered:
    id: str


@dataclass
class Billed:
    id: str


@dataclass
class TripBooked:
    id: str


@dataclass
class Decided:
    id: str
    decision: str


def _decide_once(decision: str, event: Decided) -> str:
    if decision:
        raise Refused(f"the expense is already {decision}")
    return event.decision


EXPENSES: Final = Reducer(str, _decide_once, str, prefix="expense-")


def claim_expense(tx: Transaction, name: str) -> None:
    tx.schedule(name, Decided(name, "expired"), name="expiry", after=timedelta(seconds=APPROVAL_SECONDS))


def approve_expense(tx: Transaction, name: str) -> None:
    tx.append(name, Decided(name, "approved"))
    tx.cancel_timers(name, "expiry")


class Shop:
    def __init__(self, site: ShopSite, journal: Journal) -> None:
        self._site = site
        self._journal = journal

    def intents(self, event: Committed) -> Iterable[Intent | Execute]:
        match event.data:
            case Ordered(name):
                return self._fulfil(name)
            case Billed(name):
                return [self._intent(name, "charge")]
            case Decided(name, decision):
                return [self._intent(name, "announce", decision)]
            case TripBooked(name):
                return self._book_trip(name)
            case rentals.Rented() as rented:
                return self._rent(rented)
            case ledger.Placed(name):
                lets_ledger_go_first = self._site.is_long and name.endswith("-1")  # One order of each pair.
                if lets_ledger_go_first:
                    self._fail_until_posted(event)
                # Compete with the ledger for the same effect.
                send = partial(self._site.send, ledger.PAYOUT, ledger.key_of(event, ledger.PAYOUT), CURSOR)
                return [
                    Intent(event.effect_key(ledger.PAYOUT), send, reconcile=self._site.look_up, shared=True),
                    self._intent(name, "thank"),
                ]
        return []

    def _fail_until_posted(self, event: Committed) -> None:
        """Fail until the ledger has reached the order's payout. Otherwise, the shop would win every race."""
        posted = self._journal.get_effect(ledger.key_of(event, ledger.POST))
        if posted is None or posted.phase != "accepted":
            raise PassingError

    def _fulfil(self, name: str) -> Iterator[Intent]:
        token = self._journal.step(f"{name}/token", _draw_token)
        yield self._intent(name, "reserve", token, reconcile=None, idempotent="forever")
        yield self._intent(name, "charge", token)
        _fail_sometimes()
        yield self._intent(name, MAIL, token, reconcile=None, idempotent=False)

    def _book_trip(self, name: str) -> list[Intent]:
        undo = partial(self._undo_trip, name)
        return [
            self._intent(name, "book"),
            self._intent(name, DEBIT, idempotent="forever", permanent=DeclinedError, on_permanent_failure=undo),
            self._intent(name, "tickets"),
        ]

    def _undo_trip(self, name: str, _error: EffectFailedError) -> Iterator[Intent]:
        yield self._intent(name, "undo", self._journal.result(f"{name}/book"))
        _fail_sometimes()
        yield self._intent(name, "apologize")

    def _rent(self, rented: rentals.Rented) -> Iterator[Intent | Execute]:
        name = rented.id

        def regret(error: EffectFailedError) -> list[Intent]:
            return [self._intent(name, "regret", str(error.error_type))]

        def repay(_error: Refused) -> list[Intent | Execute]:
            return [Execute(rentals.close, name, name="close"), self._intent(name, "repay")]

        yield self._intent(
            name,
            HOLD,
            rented.outcome,
            idempotent="forever" if rented.is_idempotent else False,
            give_up_if=lambda: self._journal.load(name).state,
            give_up_after=rented.patience,
            on_permanent_failure=regret,
        )
        yield Execute(rentals.confirm, name, name="confirm", on_refused=repay)
        _fail_sometimes()
        yield self._intent(name, "ship")

    def _intent(self, name: str, action: str, text: str = "", **options: Any) -> Intent:
        key = f"{name}/{action}"
        provider = PROVIDERS[action]
        is_idempotent = bool(options.get("idempotent"))
        send = partial(self._site.send, action, key, text, is_idempotent=is_idempotent, provider=provider)
        options.setdefault("reconcile", partial(self._site.look_up, provider))
        return Intent(key, send, provider=provider, **options)


def _draw_token() -> str:
    _fail_sometimes()
    return secrets.token_hex(4)


def _fail_sometimes() -> None:
    if random.random() < 0.05:
        raise PassingError
