"""The background work: a reaction that takes payments, and a read model."""

import asyncio
from datetime import UTC, datetime

import payments
from database import JOURNAL_LOCATION, ReadModelSession, Sale
from domain import Booked, Declined, Event, Paid, bookings, settle
from sqlalchemy.ext.asyncio import AsyncSession

from journal import (
    App,
    Committed,
    EffectFailedError,
    NotPerformed,
    current_attempt,
)

app = App(JOURNAL_LOCATION, create=False, state=bookings)


def same_booking(booking: str) -> str:
    return booking


@app.effect(
    once_per=same_booking, permanent=payments.CardDeclinedError, run_timeout=30
)
async def charge(booking: str, card: str, cents: int) -> str:
    attempt = current_attempt()
    seconds = attempt.remaining
    if seconds is not None and seconds <= 0:
        raise NotPerformed(f"too late to charge for {booking}")
    async with asyncio.timeout(seconds):
        return await payments.create_charge(
            attempt.idempotency_key, card, cents
        )


@charge.reconcile
async def find_charge() -> str | None:
    return await payments.find_charge(current_attempt().idempotency_key)


@app.reaction(Booked, name="take_payment", start="beginning")
async def take_payment(event: Committed[Booked]) -> None:
    try:
        receipt = await charge(event.stream, event.data.card, event.data.cents)
    except EffectFailedError:
        await app.journal_async.execute(settle, event.stream, Declined())
    else:
        await app.journal_async.execute(
            settle, event.stream, Paid(receipt=receipt)
        )


@app.read_model(ReadModelSession, reset=[Sale], version=2)
async def sales(db: AsyncSession, event: Committed[Event]) -> None:
    match event.data:
        case Booked(seats=seats):
            sale = Sale(booking=event.stream, seats=seats, status="booked")
            # `at` is in nanoseconds.
            sale.booked_at = datetime.fromtimestamp(event.at / 1e9, UTC)
            db.add(sale)
        case Paid() | Declined():
            sale = await db.get_one(Sale, event.stream)
            sale.status = event.data.type
