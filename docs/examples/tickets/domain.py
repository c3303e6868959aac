"""The events of a seat, its state, and the commands that change it.

Each seat has one stream, which holds all of its bookings, one after another.
"""

from datetime import timedelta
from typing import Literal

from pydantic import BaseModel

from journal import Reducer, Refused, Transaction

PRICE_CENTS = 1500
HOLD_TIME = timedelta(minutes=15)
PAYMENT_TIME = timedelta(minutes=10)
RECHECK_DELAYS = (timedelta(hours=1), timedelta(days=1), timedelta(days=6))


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


class Overdue(BookingEvent, frozen=True):
    type: Literal["overdue"] = "overdue"


class Paid(BookingEvent, frozen=True):
    type: Literal["paid"] = "paid"
    charge: str


class Declined(BookingEvent, frozen=True):
    type: Literal["declined"] = "declined"


class RecheckDue(BookingEvent, frozen=True):
    """It's time to ask Stripe again about a charge that has given up."""

    type: Literal["recheck_due"] = "recheck_due"
    customer: str
    number: int = 0  # the index in RECHECK_DELAYS


class Cancelled(BookingEvent, frozen=True):
    type: Literal["cancelled"] = "cancelled"


class Refunded(BookingEvent, frozen=True):
    type: Literal["refunded"] = "refunded"
    charge: str
    refund: str


Outcome = Paid | Declined | Refunded
Event = Held | Expired | CheckedOut | Overdue | RecheckDue | Cancelled | Outcome


class Seat(BaseModel, frozen=True):
    status: Literal["free", "held", "charging", "sold", "refunding"] = "free"
    booking: str | None = None


def apply(seat: Seat, event: Event) -> Seat:
    """Return the seat's next state, or refuse an event that isn't allowed."""
    has_seat = seat.booking == event.booking
    if not has_seat and isinstance(event, Declined | RecheckDue | Refunded):
        return seat  # The booking was overdue, and has already lost the seat.
    if seat.booking not in (None, event.booking):
        raise Refused("another booking has this seat")

    match seat.status, event:
        case "free", Held():
            return Seat(status="held", booking=event.booking)
        case "held", Expired():
            return Seat(status="free")
        case "held", CheckedOut():
            return Seat(status="charging", booking=event.booking)
        case "charging" | "free", Paid():
            return Seat(status="sold", booking=event.booking)
        case "charging", Declined() | Overdue():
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
    tx.schedule(seat, Expired(booking=booking), name=booking, after=HOLD_TIME)


def check_out(tx: Transaction, seat: str, booking: str, customer: str) -> None:
    event = CheckedOut(booking=booking, customer=customer, cents=PRICE_CENTS)
    tx.append(seat, event)  # The reducer refuses this if the hold has expired.
    # This timer has the same name as the expiry, and so replaces it.
    overdue = Overdue(booking=booking)
    tx.schedule(seat, overdue, name=booking, after=PAYMENT_TIME)


def cancel(tx: Transaction, seat: str, booking: str) -> None:
    tx.append(seat, Cancelled(booking=booking))


def record(tx: Transaction, seat: str, outcome: Outcome) -> None:
    tx.append(seat, outcome)
    tx.cancel_timers(seat, outcome.booking)


def schedule_recheck(tx: Transaction, seat: str, due: RecheckDue) -> None:
    delay = RECHECK_DELAYS[due.number]
    tx.schedule(seat, due, name=f"{due.booking}/recheck", after=delay)
