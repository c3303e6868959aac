import smtplib
from dataclasses import dataclass
from datetime import datetime, timedelta
from email.message import EmailMessage
from os import environ

import stripe
from fastapi import FastAPI, Request
from sqlalchemy import create_engine, text

from journal import App, EffectFailedError, NotPerformed, current_attempt
from journal.contrib import smtp, sql

app = App(environ.get("JOURNAL_URL", "billing.journal"), create=False)
api = FastAPI(lifespan=app.lifespan)
engine = create_engine(environ["DATABASE_URL"])
webhook_secret = environ["STRIPE_WEBHOOK_SECRET"]
stripe.api_key = environ["STRIPE_KEY"]
stripe.api_base = environ["STRIPE_URL"]
stripe.max_network_retries = 0
provider = app.limit("stripe", rate=(20, 1))
per_customer = app.limit("customer", concurrency=1).by(
    lambda invoice: invoice.customer
)


@dataclass
class Invoice:
    id: str
    customer: str
    email: str
    cents: int


@app.effect(idempotent="forever")
def issue_invoices() -> list[Invoice]:
    issue = text(
        "UPDATE invoices SET issued = true WHERE NOT issued"
        " RETURNING id, customer, email, cents"
    )
    with engine.connect() as db:
        return sql.once(
            db,
            lambda: [Invoice(*row) for row in db.execute(issue)],
            returns=list[Invoice],
        )


@app.effect(
    match=["invoice", "number"],
    permanent=stripe.CardError,
    limit=[provider, per_customer],
)
def charge(invoice: Invoice, number: int) -> str:
    tags = {
        "invoice": invoice.id,
        "try": str(number),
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


@app.effect(idempotent="forever")
def mark_paid(invoice: Invoice) -> int:
    pay = text(
        "UPDATE invoices SET paid_cents = paid_cents + cents WHERE id = :id"
    )
    with engine.connect() as db:
        return sql.once(
            db, lambda: db.execute(pay, {"id": invoice.id}).rowcount
        )


@app.effect(match=["to"], on_uncertain="continue")
def mail(to: str, subject: str) -> str:
    message = EmailMessage()
    message["From"] = "billing@example.org"
    message["To"] = to
    message["Subject"] = subject
    return smtp.send(
        lambda: smtplib.SMTP(environ["SMTP_HOST"], timeout=30), message
    )


def try_card(invoice: Invoice, number: int) -> bool:
    try:
        charge(invoice, number)
    except EffectFailedError:
        mail(
            invoice.email, f"Try {number} for invoice {invoice.id} was declined"
        )
        return False
    mark_paid(invoice)
    mail(invoice.email, f"Invoice {invoice.id} is paid")
    return True


@app.handler(labels=lambda invoice: {"customer": invoice.customer})
def collect(invoice: Invoice) -> bool:
    if not (is_paid := try_card(invoice, 1)):
        dun.submit(invoice, id=invoice.id)
    return is_paid


@app.handler(labels=lambda invoice: {"customer": invoice.customer})
def dun(invoice: Invoice) -> bool:
    for number, days in enumerate((1, 3, 7), 2):
        app.wait_for("card-updated", timeout=timedelta(days=days), default=None)
        if try_card(invoice, number):
            return True
    return False


@app.schedule("0 2 * * *", timezone="Europe/Berlin")
def nightly(at: datetime) -> None:
    jobs = app.wait_all(
        "first-tries",
        collect.submit_all(
            (invoice.id, invoice) for invoice in issue_invoices()
        ),
    )
    paid = sum(job.info().result is True for job in jobs)
    mail(
        "finance@example.org",
        f"{at:%F}: {paid} of {len(jobs)} invoices were paid at once",
    )


@api.post("/stripe", status_code=204)
async def card_updated(request: Request) -> None:
    event = stripe.Webhook.construct_event(
        await request.body(),
        request.headers["Stripe-Signature"],
        webhook_secret,
    )
    async for job in app.jobs_async(
        handler=dun, labels={"customer": event.data.object.id}
    ):
        await dun.job(job.id).deliver_async("card-updated", id=event.id)
