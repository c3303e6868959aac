"""The background work: a consumer that calls Stripe, and the read model."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import payments
from domain import (
    Cancelled,
    CheckedOut,
    Declined,
    Event,
    Paid,
    Refunded,
    record,
)
from read_model import sales

from journal import AsyncJournal, Committed, EffectFailedError, Intent


@asynccontextmanager
async def running(j: AsyncJournal) -> AsyncGenerator[None]:
    """Do the background work, which includes firing the timers.

    Every process calls this. One of them does the work, and another takes over
    if that process dies.
    """
    consumer = j.consumer(
        "payments",
        intents=partial(intents, j),
        start="beginning",
        concurrency=16,
        stop_process=True,
    )
    async with consumer, sales.running(j, stop_process=True):
        yield


async def intents(
    j: AsyncJournal, event: Committed[Event]
) -> AsyncIterator[Intent]:
    if isinstance(event.data, CheckedOut):
        async for intent in take_payment(j, event.stream, event.data):
            yield intent
    elif isinstance(event.data, Cancelled):
        async for intent in give_refund(j, event.stream, event.data.booking):
            yield intent


async def take_payment(
    j: AsyncJournal, seat: str, checkout: CheckedOut
) -> AsyncIterator[Intent]:
    booking = checkout.booking

    async def release_seat(_error: EffectFailedError) -> list[Intent]:
        declined = Declined(booking=booking)
        await j.execute(record, seat, declined, key=f"{booking}/declined")
        return []

    yield Intent(
        ("charge", booking),
        run=partial(payments.create_charge, checkout.customer, checkout.cents),
        reconcile=partial(payments.find_charge, checkout.customer),
        run_timeout=30,
        not_performed=payments.TRY_AGAIN,
        permanent=payments.CANNOT_PAY,
        on_permanent_failure=release_seat,
    )
    charge = await j.result(("charge", booking), returns=str)
    paid = Paid(booking=booking, charge=charge)
    await j.execute(record, seat, paid, key=f"{booking}/paid")


async def give_refund(
    j: AsyncJournal, seat: str, booking: str
) -> AsyncIterator[Intent]:
    charge = await j.result(("charge", booking), returns=str)
    # No failure is permanent here, because we owe the customer this money.
    yield Intent(
        ("refund", booking),
        run=partial(payments.create_refund, charge),
        reconcile=partial(payments.find_refund, charge),
        run_timeout=30,
        not_performed=payments.TRY_AGAIN,
    )
    refund = await j.result(("refund", booking), returns=str)
    refunded = Refunded(booking=booking, refund=refund)
    await j.execute(record, seat, refunded, key=f"{booking}/refunded")
