"""A shop whose orders expire unless they are paid within 15 minutes."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from journal import Journal, Reducer, Refused, Transaction

Opener = Callable[..., Journal]

START = datetime(2026, 1, 1, tzinfo=UTC)
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
BY_ANN: dict[str, Any] = {"actor": "ann", "reason": "checked"}


def apply(status: str, event: str) -> str:
    if event != "placed" and status != "placed":
        raise Refused(f"the order is {status}")
    return event


ORDERS = Reducer(str, apply, str, prefix="order-")


def place(tx: Transaction, order: str) -> None:
    tx.append(order, "placed")
    tx.schedule(order, "expired", name="expiry", after=15 * MINUTE)


def pay(tx: Transaction, order: str) -> None:
    tx.append(order, "paid")
    tx.cancel_timers(order, "expiry")


def note(tx: Transaction, stream: str) -> None:
    tx.append(stream, "noted")


def set_renewal(tx: Transaction, plan: str, at: datetime) -> None:
    tx.schedule(plan, "renew", name="renewal", at=at)


def events(j: Journal, stream: str | None = None) -> list[Any]:
    return [event.data for event in j.read(stream)]


def states(j: Journal) -> dict[str, str]:
    """Return the state of each stream's first timer."""
    return {timer.stream: timer.state for timer in reversed(j.timers())}
