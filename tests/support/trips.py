"""A travel agency, whose saga books a flight and a hotel, charges a card and sends the tickets."""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from journal import Committed, EffectFailedError, Intent, Journal, NotPerformed, Settled
from journal.admin import Admin
from journal.values import EffectRecord

BY: dict[str, Any] = {"actor": "eve", "reason": "test"}
COMPLETED = ["flight", "hotel", "charge", "tickets"]
COMPENSATED = ["flight", "hotel", "charge", "cancel-hotel", "cancel-flight"]


class Declined(Exception):
    """A provider's final answer."""


def key(action: str, trip: str = "trip-1") -> tuple[str, int, str, str]:
    """Return the key of one of a trip's effects."""
    return (trip, 1, "order", action)


class Agency:
    """The service and its providers.

    Attributes:
        requests: The action of each request that was sent, even if it failed.
        errors: What the next requests for each action raise.
        handled: The argument of each call of the charge's handler.
        charge_options: Overrides the options of the charge, as a deployment would.
        is_shared: Whether every step is `shared`, as two consumers need for the same trip.
    """

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.requests: list[str] = []
        self.lookups: list[str] = []
        self.errors: dict[str, list[Exception]] = defaultdict(list)
        self.handled: list[EffectFailedError] = []
        self.charge_options: dict[str, Any] = {}
        self.is_shared = False
        self.intents: Callable[[Committed], Any] = self.trip
        self._active: set[tuple[str, str]] = set()

    @property
    def admin(self) -> Admin:
        return self.j.admin

    def trip(self, event: Committed) -> list[Intent]:
        return [self.step(event, "flight"), self.step(event, "hotel"), self.charge(event), self.step(event, "tickets")]

    def charge(self, event: Committed) -> Intent:
        options = {"on_permanent_failure": partial(self.undo, event)} | self.charge_options
        return self.step(event, "charge", **options)

    def undo(self, event: Committed, error: EffectFailedError) -> list[Intent]:
        self.handled.append(error)
        return [self.step(event, "cancel-hotel"), self.step(event, "cancel-flight")]

    def step(self, event: Committed, action: str, **options: Any) -> Intent:
        defaults: dict[str, Any] = {
            "key": event.effect_key(action),
            "run": partial(self._send, event.stream, action),
            "reconcile": partial(self._find, event.stream, action),
            "permanent": Declined,
            "shared": self.is_shared,
        }
        return Intent(**defaults | options)

    def order(self, trip: str = "trip-1") -> int:
        return self.j.append(trip, "ordered", op_id="order").position

    def decline(self, action: str = "charge") -> None:
        self.errors[action].append(Declined("no funds"))

    def fail_once(self, action: str) -> None:
        self.errors[action].append(NotPerformed("try again"))

    def recover(self, cursor: int | str = "trips", **options: Any) -> Settled:
        if isinstance(cursor, str):
            options["start"] = "beginning"
        return self.j.recover(cursor, intents=self.intents, **options)

    def stop_reason(self, cursor: int | str = "trips", **options: Any) -> str | None:
        stop = self.recover(cursor, **options).stopped
        return None if stop is None else stop.reason

    def get_effect(self, action: str) -> EffectRecord:
        record = self.j.get_effect(key(action))
        assert record is not None
        return record

    def _send(self, trip: str, action: str) -> str:
        self.requests.append(action)
        if self.errors[action]:
            raise self.errors[action].pop(0)
        self._active.discard((trip, action.removeprefix("cancel-")))
        self._active.add((trip, action))
        return action

    def _find(self, trip: str, action: str) -> str:
        """Look an effect up. Like many providers, this doesn't find a booking that was cancelled."""
        self.lookups.append(action)
        if (trip, action) not in self._active:
            raise NotPerformed("not found")
        return action
