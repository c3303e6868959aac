"""The events of a seat, its state, and the commands that change it.

Each seat has one stream, which holds all of its bookings, one after another.
"""

from datetime import timedelta
from typing import Literal

from pydantic import BaseModel

from journal import Reducer, Refused, Transaction

PRICE_CENTS = 1500
HOLD_TIME = timedelta(minutes=15)


class BookingEvent(BaseModel, frozen=True):
    booking: str


class Held(BookingEvent, frozen=True):
    type: Literal["held"] = "held"  # The tag is stored, so never change it.


class Expired(BookingEvent, frozen=True):
    type: Literal["expired"] = "expired"


class CheckedOut(BookingEvent, frozen=True):
    type: Literal["checked_out"] = "checked_out"
    customer: str  # Stripe's ID for the customer
    cents: int


class Paid(BookingEvent, frozen=True):
    type: Literal["paid"] = "paid"
    charge: str


class Declined(BookingEvent, frozen=True):
    type: Literal["declined"] = "declined"


class Cancelled(BookingEvent, frozen=True):
    type: Literal["cancelled"] = "cancelled"


class Refunded(BookingEvent, frozen=True):
    type: Literal["refunded"] = "refunded"
    refund: str


Event = Held | Expired | CheckedOut | Paid | Declined | Cancelled | Refunded


class Seat(BaseModel, frozen=True):
    status: Literal["free", "held", "charging", "sold", "refunding"] = "free"
    booking: str | None = None


def apply(seat: Seat, event: Event) -> Seat:
    """Return the seat's next state, or refuse an event that isn't allowed."""
    if seat.booking not in (None, event.booking):
        raise Refused("another booking has this seat")

    match seat.status, event:
        case "free", Held():
            return Seat(status="held", booking=event.booking)
        case "held", Expired():
            return Seat(status="free")
        case "held", CheckedOut():
            return Seat(status="charging", booking=event.booking)
        case "charging", Paid():
            return Seat(status="sold", booking=event.booking)
        case "charging", Declined():
            return Seat(status="free")
        case "sold", Cancelled():
            return Seat(status="refunding", booking=event.booking)
        case "refunding", Refunded():
            return Seat(status="free")
        case "free", _:
            raise Refused("this booking doesn't have the seat")
        case _:
            raise Refused(f"not possible while the seat is {seat.status}")


seats = Reducer(
    initial=Seat, apply=apply, type=Seat, prefix="seat-", events=Event
)


def hold(tx: Transaction, seat: str, booking: str) -> None:
    tx.append(seat, Held(booking=booking))
    tx.schedule(seat, Expired(booking=booking), name="expiry", after=HOLD_TIME)


def check_out(tx: Transaction, seat: str, booking: str, customer: str) -> None:
    event = CheckedOut(booking=booking, customer=customer, cents=PRICE_CENTS)
    tx.append(seat, event)  # The reducer refuses this if the hold has expired.
    tx.cancel_timers(seat, "expiry")


def cancel(tx: Transaction, seat: str, booking: str) -> None:
    tx.append(seat, Cancelled(booking=booking))


def record(
    tx: Transaction, seat: str, outcome: Paid | Declined | Refunded
) -> None:
    tx.append(seat, outcome)
