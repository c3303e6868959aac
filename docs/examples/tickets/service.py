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
    Seat,
    record,
)
from read_model import sales

from journal import AsyncJournal, Committed, Execute, Intent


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
    )
    async with consumer, sales.running(j):
        yield


async def intents(
    j: AsyncJournal, event: Committed[Event]
) -> AsyncIterator[Intent | Execute]:
    if isinstance(event.data, CheckedOut):
        async for step in take_payment(j, event.stream, event.data):
            yield step
    elif isinstance(event.data, Cancelled):
        async for step in give_refund(j, event.stream, event.data.booking):
            yield step


async def take_payment(
    j: AsyncJournal, seat: str, checkout: CheckedOut
) -> AsyncIterator[Intent | Execute]:
    booking = checkout.booking

    async def has_lost_seat() -> bool:
        current: Seat = (await j.load(seat)).state
        return current.booking != booking

    decline = Execute(record, seat, Declined(booking=booking), name="decline")
    yield Intent(
        ("charge", booking),
        run=partial(payments.create_charge, checkout.customer, checkout.cents),
        reconcile=partial(payments.find_charge, checkout.customer),
        run_timeout=30,
        not_performed=payments.TRY_AGAIN,
        permanent=payments.CANNOT_PAY,
        give_up_if=has_lost_seat,
        on_permanent_failure=lambda _: [decline],
    )
    charge = await j.result(("charge", booking), returns=str)
    yield Execute(
        record,
        seat,
        Paid(booking=booking, charge=charge),
        name="sell",
        # This is the charge's only refund, because a booking that never got
        # the seat can't be cancelled.
        on_refused=lambda _: give_refund(j, seat, booking),
    )


async def give_refund(
    j: AsyncJournal, seat: str, booking: str
) -> AsyncIterator[Intent | Execute]:
    charge = await j.result(("charge", booking), returns=str)
    # This effect never gives up, because we owe the customer this money.
    yield Intent(
        ("refund", booking),
        run=partial(payments.create_refund, charge),
        reconcile=partial(payments.find_refund, charge),
        run_timeout=30,
        not_performed=payments.TRY_AGAIN,
    )
    refund = await j.result(("refund", booking), returns=str)
    refunded = Refunded(booking=booking, charge=charge, refund=refund)
    yield Execute(record, seat, refunded, name="refund")
