"""A shop that charges and ships each order, written once as a consumer's intents and once as a reaction."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Protocol

from journal import App, Committed, EffectFailedError, Intent

SHIPPING_WINDOW = timedelta(days=7)


@dataclass
class Placed:
    cents: int


class DeclinedError(Exception):
    pass


class Providers(Protocol):
    """A bank with a lookup, and a courier that ignores a repeated idempotency key."""

    def charge(self, order: str) -> str: ...

    def find_charge(self, order: str) -> str | None: ...

    def ship(self, order: str) -> str: ...


def intents_for(providers: Providers) -> Callable[[Committed], list[Intent]]:
    def intents(event: Committed) -> list[Intent]:
        order = event.op_id
        charge = Intent(
            event.effect_key("charge"),
            run=partial(providers.charge, order),
            reconcile=lambda: providers.find_charge(order),
            request={"cents": event.data.cents},
            permanent=DeclinedError,
        )
        ship = Intent(event.effect_key("ship"), run=partial(providers.ship, order), idempotent=SHIPPING_WINDOW)
        return [charge, ship]

    return intents


def declare_reaction(app: App, providers: Providers) -> None:
    @app.effect(key=lambda event: event.effect_key("charge"), permanent=DeclinedError)
    def charge(event: Committed[Placed]) -> str:
        return providers.charge(event.op_id)

    @charge.reconcile
    def find_charge(event: Committed[Placed]) -> str | None:
        return providers.find_charge(event.op_id)

    @app.effect(key=lambda event: event.effect_key("ship"), idempotent=SHIPPING_WINDOW)
    def ship(event: Committed[Placed]) -> str:
        return providers.ship(event.op_id)

    @app.reaction(Placed, name="orders", permanent=EffectFailedError)
    def fulfil(event: Committed[Placed]) -> None:
        charge(event)
        ship(event)
