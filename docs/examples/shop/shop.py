"""A small shop: a charge, a receipt, and a reminder three days later."""

import smtplib
from collections.abc import AsyncGenerator, Iterator
from contextlib import asynccontextmanager
from datetime import timedelta
from email import message_from_string
from functools import partial
from os import environ

import stripe
from fastapi import FastAPI
from pydantic import BaseModel

import journal
from journal import (
    Committed,
    Execute,
    Intent,
    Journal,
    NotPerformed,
    Transaction,
    current_attempt,
)
from journal.contrib import smtp

from . import payments

payments.configure_stripe()


class Order(BaseModel):
    id: str
    customer: str
    email: str
    cents: int


class Declined(BaseModel):
    order: Order


class ReminderDue(BaseModel):
    order: Order


Event = Order | Declined | ReminderDue | payments.RecheckDue


def decline(tx: Transaction, stream: str, order: Order) -> None:
    tx.append(stream, Declined(order=order))


def intents(j: Journal, event: Committed) -> Iterator[Intent | Execute]:
    match event.data:
        case Order() as order:
            ending = Execute(decline, event.stream, order, name="decline")
            key = ("charge", event.stream)
            rechecks = partial(payments.plan_rechecks, j, order.customer, key)
            yield Intent(
                key,
                run=partial(charge, order, payments.label_of(j, key)),
                provider="stripe",
                reconcile=partial(find_charge, order),
                not_performed=stripe.InvalidRequestError,
                permanent=stripe.CardError,
                on_permanent_failure=lambda _: [*rechecks(), ending],
            )
            yield from rechecks()
            reminder = ReminderDue(order=order)
            delay = timedelta(days=3)
            j.schedule(event.stream, reminder, op_id="reminder", after=delay)
            # This comes last, because nothing runs after a permanent failure.
            yield mail(event, order, "receipt")
        case Declined(order=order):
            yield mail(event, order, "declined")
        case ReminderDue(order=order):
            yield mail(event, order, "reminder")
        case payments.RecheckDue():
            yield from payments.recheck(j, event)


def charge(order: Order, label: str) -> str:
    created = stripe.Charge.create(
        customer=order.customer,
        amount=order.cents,
        currency="eur",
        description=order.id,
        metadata={"effect": label},
        # After a 500, Stripe may complete a charge that the lookup has missed.
        # The key keeps the retry from making a second one.
        idempotency_key=current_attempt().idempotency_key,
    )
    return payments.id_if_succeeded(created)


def find_charge(order: Order) -> str:
    for found in stripe.Charge.list(customer=order.customer).auto_paging_iter():
        if found.description == order.id and found.status != "failed":
            return payments.id_if_succeeded(found)
    raise NotPerformed("Stripe has no such charge")


def mail(event: Committed, order: Order, kind: str) -> Intent:
    message = message_from_string(f"Subject: {kind}\n\n{order.id}")
    message["From"] = "shop@example.org"
    message["To"] = order.email
    # A server may take ten minutes to confirm a message (RFC 5321).
    connect = partial(smtplib.SMTP, environ["SMTP_HOST"], timeout=600)
    return Intent(
        (kind, event.stream),
        run=partial(smtp.send, connect, message),
        provider="mail",
        idempotent=False,
        permanent=(smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError),
        on_uncertain="continue",
    )


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncGenerator[None]:
    location = environ.get("JOURNAL_URL", "shop.journal")
    with (
        journal.open(location, events=Event) as j,
        j.consumer(
            "orders",
            intents=partial(intents, j),
            start="beginning",
            concurrency=8,
        ),
    ):
        api.state.journal = j
        yield


api = FastAPI(lifespan=lifespan)


@api.post("/orders", status_code=202)
def place(order: Order) -> None:
    j: Journal = api.state.journal
    j.append(f"order-{order.id}", order, op_id="placed")
