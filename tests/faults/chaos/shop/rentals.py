"""Rentals, whose hold gives up and whose confirmation is a command, and the checks of their outcome.

A rental that gives up its hold gets a *regret*. Otherwise it's confirmed and shipped, or refused, closed and repaid.
"""

import math
import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Final, Literal

from journal import Committed, Reducer, Refused, Transaction
from tests.faults.chaos.provider import Entry, Outcome
from tests.faults.chaos.shop.conditions import HOLD

Ending = Literal["cancellation", "deadline", "none"]

PATHS: Final = [[HOLD, "ship"], [HOLD, "repay"], ["regret"]]
SCENARIOS: Final[tuple[tuple[Outcome, Ending], ...]] = (
    ("answered", "none"),
    ("answered", "cancellation"),  # This races with the confirmation.
    ("reply lost", "cancellation"),
    ("request lost", "cancellation"),
    ("rejected", "deadline"),
    ("rejected", "none"),
)
DEADLINE_SECONDS: Final = 1
BUSY: Final = "the till is busy"
"""The text of a refusal that has no handler, and passes."""


@dataclass
class Rented:
    """A new rental. The provider gives each request for its hold the `outcome`."""

    id: str
    outcome: Outcome
    ending: Ending
    is_idempotent: bool

    @property
    def patience(self) -> timedelta:
        """The hold's `give_up_after`, which leaves time for a cancellation or a deadline to come first."""
        return timedelta(seconds=1 if self.ending == "none" else 10)


@dataclass
class RentalChanged:
    """A later event of a rental. Its `id` is the rental's name, a slash and the `change`."""

    id: str
    change: Literal["ended", "confirmed", "closed"]


def _note_end(has_ended: bool, event: Rented | RentalChanged) -> bool:
    return has_ended or (isinstance(event, RentalChanged) and event.change == "ended")


HAS_ENDED: Final = Reducer(bool, _note_end, bool, prefix="rental-")


def rent(tx: Transaction, rented: Rented) -> None:
    name = rented.id
    tx.append(name, rented)
    if rented.ending == "deadline":
        tx.schedule(name, RentalChanged(f"{name}/ended", "ended"), after=timedelta(seconds=DEADLINE_SECONDS))


def cancel(tx: Transaction, name: str) -> None:
    tx.append(name, RentalChanged(f"{name}/ended", "ended"))


def confirm(tx: Transaction, name: str) -> None:
    if tx.load(name):
        raise Refused("the rental has ended")
    if random.random() < 0.2:  # If the journal asked again, it would probably get another answer.
        raise Refused("out of stock")
    tx.append(name, RentalChanged(f"{name}/confirmed", "confirmed"))


def close(tx: Transaction, name: str) -> None:
    if random.random() < 0.5:
        raise Refused(BUSY)
    tx.append(name, RentalChanged(f"{name}/closed", "closed"))


@dataclass
class Rental:
    """What the client knows about a rental. It has certainly ended by `ended_at`, in seconds since the epoch."""

    rented: Rented
    ended_at: float = math.inf

    def violations(self, entries: list[Entry], events: list[Committed], *, is_final: bool) -> Iterator[str]:
        """Check the provider's `entries` for this rental, and the events of its commands."""
        name = self.rented.id
        holds = _of_action(entries, HOLD)
        regrets = _of_action(entries, "regret")
        given_up_by = min((entry.request.started_at for entry in regrets), default=math.inf)
        if any(entry.request.started_at > given_up_by for entry in holds):
            yield f"{name} was sent after it was given up: {entries}"
        # One attempt may have passed its condition just before the end.
        if sum(entry.request.started_at > self.ended_at for entry in holds) > 1:
            yield f"{name} was sent after it had ended: {entries}"
        if regrets and any(entry.receipt for entry in holds):
            yield f"{name} was compensated as if its hold had not happened: {entries}"
        causes = {entry.request.text for entry in regrets}
        if len(causes) > 1 or ("Unwanted" in causes and self.rented.ending == "none"):
            yield f"{name} was given up as {causes}"

        is_shipped = bool(_of_action(entries, "ship"))
        is_repaid = bool(_of_action(entries, "repay"))
        if is_shipped and is_repaid:
            yield f"{name} was both shipped and repaid"
        if is_final:
            stored = Counter(event.data.id for event in events if event.stream == name)
            for change, is_expected in [("confirmed", is_shipped), ("closed", is_repaid)]:
                count = stored[f"{name}/{change}"]
                if count != is_expected:
                    yield f"{name} was {change} {count} times: {entries}"

    def situations(self, entries: list[Entry]) -> dict[str, bool]:
        """Return which of the situations that a long run must include have occurred to this rental."""
        outcomes = {entry.outcome for entry in _of_action(entries, HOLD)}
        causes = {entry.request.text for entry in _of_action(entries, "regret")}
        is_repaid = bool(_of_action(entries, "repay"))
        return {
            "shipped": bool(_of_action(entries, "ship")),
            "repaid": is_repaid,
            "repaid after a lost reply": is_repaid and "reply lost" in outcomes,
            "cancelled": "Unwanted" in causes and self.rented.ending == "cancellation",
            "past the deadline": "Unwanted" in causes and self.rented.ending == "deadline",
            "out of time": "GivenUp" in causes,
            "given up after a lost request": bool(causes) and "request lost" in outcomes,
        }


def _of_action(entries: list[Entry], action: str) -> list[Entry]:
    return [entry for entry in entries if entry.request.action == action]
