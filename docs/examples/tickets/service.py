"""The background work: a consumer that calls Stripe, and the read model."""

from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial

import payments
from domain import (
    RECHECK_DELAYS,
    Cancelled,
    CheckedOut,
    Declined,
    Event,
    Paid,
    RecheckDue,
    Refunded,
    Seat,
    record,
    schedule_recheck,
)
from read_model import sales

from journal import AsyncJournal, Committed, EffectFailedError, Execute, Intent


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
        booking = event.data.booking
        charge = await j.result(("charge", booking), returns=str)
        async for step in give_refund(j, event.stream, booking, charge):
            yield step
    elif isinstance(event.data, RecheckDue):
        async for step in recheck(j, event.stream, event.data):
            yield step


async def take_payment(
    j: AsyncJournal, seat: str, checkout: CheckedOut
) -> AsyncIterator[Intent | Execute]:
    booking = checkout.booking

    async def has_lost_seat() -> bool:
        current: Seat = (await j.load(seat)).state
        return current.booking != booking

    def decline(error: EffectFailedError) -> Iterator[Execute]:
        yield Execute(record, seat, Declined(booking=booking), name="decline")
        # Stripe can complete a charge long after it has answered with a 500.
        if error.record.gave_up:
            due = RecheckDue(booking=booking, customer=checkout.customer)
            yield Execute(schedule_recheck, seat, due, name="recheck")

    yield Intent(
        ("charge", booking),
        run=partial(
            payments.create_charge, checkout.customer, checkout.cents, booking
        ),
        reconcile=partial(payments.find_charge, checkout.customer),
        run_timeout=30,
        not_performed=payments.TRY_AGAIN,
        permanent=payments.CANNOT_PAY,
        give_up_if=has_lost_seat,
        on_permanent_failure=decline,
    )
    charge = await j.result(("charge", booking), returns=str)
    yield Execute(
        record,
        seat,
        Paid(booking=booking, charge=charge),
        name="sell",
        # This is the charge's only refund, because a booking that never got
        # the seat can't be cancelled.
        on_refused=lambda _: give_refund(j, seat, booking, charge),
    )


async def recheck(
    j: AsyncJournal, seat: str, due: RecheckDue
) -> AsyncIterator[Intent | Execute]:
    """Refund a charge that has appeared after its booking was declined."""
    find = partial(payments.find_late_charge, due.customer, due.booking)
    charge = await j.step(("recheck", due.booking, due.number), find)
    if charge is not None:
        async for step in give_refund(j, seat, due.booking, charge):
            yield step
    elif due.number + 1 < len(RECHECK_DELAYS):
        following = due.model_copy(update={"number": due.number + 1})
        yield Execute(schedule_recheck, seat, following, name="recheck")


async def give_refund(
    j: AsyncJournal, seat: str, booking: str, charge: str
) -> AsyncIterator[Intent | Execute]:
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
