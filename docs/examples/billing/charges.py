"""Charges a customer's card whenever their timer fires."""

from collections.abc import Iterator
from functools import partial
from os import environ

import stripe

from journal import (
    Committed,
    EffectFailedError,
    Intent,
    Journal,
    NotPerformed,
    current_attempt,
)

from .domain import ChargeDue, Paid, record_failure, record_payment

REQUEST_SECONDS = 20


class InvoiceClosedError(Exception):
    pass


def intents(j: Journal, event: Committed) -> Iterator[Intent]:
    if not isinstance(event.data, ChargeDue):
        return
    customer, due = event.stream, event.data
    # Unlike the event's ID, these numbers don't depend on which command set the
    # timer. That keeps the key the same if a restore loses that command.
    key = ("charge", customer, due.invoice, due.attempt)
    name = f"{customer}/invoices/{due.invoice}/{due.attempt}"

    def start_dunning(_error: EffectFailedError) -> list[Intent]:
        j.execute(record_failure, customer, due, key=f"{name}/failed")
        return []

    yield Intent(
        key,
        run=partial(create_charge, j, customer, due),
        reconcile=partial(find_charge, customer),
        run_timeout=60,
        not_performed=(stripe.AuthenticationError, stripe.RateLimitError),
        permanent=(stripe.CardError, InvoiceClosedError),
        on_permanent_failure=start_dunning,
    )
    paid = Paid(due.invoice, j.result(key, returns=str))
    j.execute(record_payment, customer, paid, key=f"{name}/paid")


def create_charge(j: Journal, customer: str, due: ChargeDue) -> str:
    # If Stripe was down, the customer may have left since the timer fired.
    if not j.load(customer).state.is_invoice_open:
        raise InvoiceClosedError(f"invoice {due.invoice} is no longer owed")

    attempt = current_attempt()
    if attempt.remaining is not None and attempt.remaining < REQUEST_SECONDS:
        raise NotPerformed("too late to send the request")
    charge = stripe.Charge.create(
        customer=customer,
        amount=due.cents,
        currency="eur",
        metadata={
            "invoice": f"{customer}/{due.invoice}",
            "key": attempt.idempotency_key,
        },
    )
    return charge.id


def find_charge(customer: str) -> str:
    key = current_attempt().idempotency_key
    for charge in stripe.Charge.list(customer=customer).auto_paging_iter():
        is_from_this_effect = getattr(charge.metadata, "key", None) == key
        if is_from_this_effect and charge.status != "failed":
            return charge.id
    raise NotPerformed("Stripe has no such charge")


def configure_stripe() -> None:
    stripe.api_key = environ["STRIPE_KEY"]
    stripe.api_base = environ["STRIPE_URL"]
    stripe.max_network_retries = 0  # The journal decides when a retry is safe.
    stripe.default_http_client = stripe.RequestsClient(timeout=REQUEST_SECONDS)
