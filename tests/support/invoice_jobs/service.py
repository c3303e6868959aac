"""The service, which takes its settings from the environment."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from os import environ

import stripe
from fastapi import FastAPI
from sqlalchemy import create_engine, text

from journal import App, NotPerformed, current_attempt
from journal.contrib import sql

app = App(environ.get("JOURNAL_URL", "billing.journal"), create=False)
api = FastAPI(lifespan=app.lifespan)
engine = create_engine(environ["DATABASE_URL"])
stripe.api_key = environ["STRIPE_KEY"]
stripe.api_base = environ["STRIPE_URL"]
stripe.max_network_retries = 0
provider = app.limit("stripe", rate=(20, 1))
per_customer = app.limit("customer", concurrency=1).by(lambda invoice: invoice.customer)


@dataclass
class Invoice:
    id: str
    customer: str
    cents: int


@app.effect(idempotent="forever")
def issue_invoices() -> list[Invoice]:
    issue = text("UPDATE invoices SET issued = true WHERE NOT issued RETURNING id, customer, cents")
    with engine.connect() as db:
        return sql.once(
            db,
            lambda: [Invoice(*row) for row in db.execute(issue)],
            returns=list[Invoice],
        )


@app.effect(
    match=["invoice"],
    permanent=stripe.CardError,
    limit=[provider, per_customer],
)
def charge(invoice: Invoice) -> str:
    tags = {
        "invoice": invoice.id,
        "key": current_attempt().idempotency_key,
    }
    return stripe.Charge.create(
        customer=invoice.customer,
        amount=invoice.cents,
        currency="eur",
        metadata=tags,
    ).id


@charge.reconcile
def find_charge(invoice: Invoice) -> str:
    key = current_attempt().idempotency_key
    charges = stripe.Charge.list(customer=invoice.customer)
    for found in charges.auto_paging_iter():
        if found.paid and found.metadata.to_dict().get("key") == key:
            return found.id
    raise NotPerformed("Stripe has no such charge")


@charge.audit
def list_charges(since: datetime, until: datetime) -> Iterator[tuple[str | None, str]]:
    """Yield the key and the ID of each successful charge.

    localstripe can filter only by `gt`.
    """
    for found in stripe.Charge.list(created={"gt": int(since.timestamp())}, limit=100).auto_paging_iter():
        if found.paid and found.created < until.timestamp():
            yield found.metadata.to_dict().get("key"), found.id


@app.effect(idempotent="forever")
def mark_paid(invoice: Invoice) -> int:
    pay = text("UPDATE invoices SET paid_cents = paid_cents + cents WHERE id = :id")
    with engine.connect() as db:
        return sql.once(db, lambda: db.execute(pay, {"id": invoice.id}).rowcount)


@app.handler(labels=lambda invoice: {"customer": invoice.customer})
def collect(invoice: Invoice) -> None:
    charge(invoice)
    mark_paid(invoice)


@app.schedule("0 2 * * *", timezone="Europe/Berlin")
def nightly(at: datetime) -> None:
    jobs = collect.submit_all((invoice.id, invoice) for invoice in issue_invoices())
    app.wait_all("first-tries", jobs)
