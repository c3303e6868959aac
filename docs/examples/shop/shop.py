import smtplib
from datetime import timedelta
from email import message_from_string
from os import environ

import stripe
from fastapi import FastAPI
from pydantic import BaseModel

from journal import App, EffectFailedError, NotPerformed
from journal.contrib import smtp

app = App(environ.get("JOURNAL_URL", "shop.journal"), create=False)
api = FastAPI(lifespan=app.lifespan)
stripe.api_key = environ["STRIPE_KEY"]
stripe.api_base = environ["STRIPE_URL"]
stripe.max_network_retries = 0


class Order(BaseModel):
    id: str
    customer: str
    email: str
    cents: int


@app.effect(
    match=["order"],
    permanent=stripe.CardError,
    not_performed=stripe.InvalidRequestError,
)
def charge(order: Order) -> str:
    return stripe.Charge.create(
        customer=order.customer,
        amount=order.cents,
        currency="eur",
        description=order.id,
    ).id


@charge.reconcile
def find_charge(order: Order) -> str:
    for found in stripe.Charge.list(customer=order.customer).auto_paging_iter():
        if found.description == order.id and found.status != "failed":
            return found.id
    raise NotPerformed("Stripe has no such charge")


@app.effect(on_uncertain="continue")
def mail(order: Order, kind: str) -> None:
    message = message_from_string(f"Subject: {kind}\n\n{order.id}")
    message["From"] = "shop@example.org"
    message["To"] = order.email
    smtp.send(lambda: smtplib.SMTP(environ["SMTP_HOST"], timeout=30), message)


@app.handler
def fulfil(order: Order) -> None:
    try:
        charge(order)
    except EffectFailedError:
        return mail(order, "declined")
    mail(order, "receipt")
    app.sleep("before-reminder", timedelta(days=3))
    return mail(order, "reminder")


@api.post("/orders", status_code=202)
def place(order: Order) -> str:
    return fulfil.submit(order, id=order.id).info().status
