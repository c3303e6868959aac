"""The events of a booking, its state, and the commands that change it."""

from typing import Literal

from pydantic import BaseModel

from journal import Reducer, Refused, Transaction

CENTS_PER_SEAT = 1500


class Booked(BaseModel, frozen=True):
    type: Literal["booked"] = "booked"  # The tag is stored, so never change it.
    seats: int
    cents: int
    card: str  # the provider's token, not the card's number


class Paid(BaseModel, frozen=True):
    type: Literal["paid"] = "paid"
    receipt: str


class Declined(BaseModel, frozen=True):
    type: Literal["declined"] = "declined"


Event = Booked | Paid | Declined


def next_status(_status: str, event: Event) -> str:
    return event.type


bookings = Reducer(
    initial=lambda: "new",
    apply=next_status,
    type=str,
    prefix="booking-",
    events=Event,
)


def book(tx: Transaction, booking: str, seats: int, card: str) -> None:
    if tx.load(booking) != "new":
        raise Refused("this booking exists")
    tx.append(
        booking, Booked(seats=seats, cents=seats * CENTS_PER_SEAT, card=card)
    )


def settle(tx: Transaction, booking: str, outcome: Paid | Declined) -> None:
    if tx.load(booking) == "booked":
        tx.append(booking, outcome)
