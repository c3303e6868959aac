"""The HTTP API. Each process also runs the consumers, which fire the timers."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from functools import partial
from os import environ
from typing import Annotated

import stripe
from fastapi import Body, Depends, FastAPI, Header, HTTPException, Path, Request
from fastapi.responses import JSONResponse
from pydantic import AwareDatetime, BaseModel, Field

import journal
from journal import IdentityConflictError, Journal, Refused

from . import charges, mails, payments
from .audit import AuditDue, schedule_audit
from .domain import (
    CustomerUpdated,
    Event,
    cancel,
    prepay,
    subscribe,
    subscriptions,
)

Customer = Annotated[str, Path(pattern=r"^cus_[A-Za-z0-9]{1,50}$")]
Days = Annotated[int, Body(embed=True, ge=1, le=3660)]


class Signup(BaseModel):
    email: str = Field(pattern=r"^[\w.+-]+@[\w.-]+$", max_length=254)
    start: AwareDatetime


def request_key(
    customer: Customer, idempotency_key: Annotated[str, Header(max_length=100)]
) -> str:
    return f"{customer}/requests/{idempotency_key}"


async def verify_webhook(
    request: Request, stripe_signature: Annotated[str, Header()]
) -> stripe.Event:
    secret = environ["STRIPE_WEBHOOK_SECRET"]
    body = await request.body()
    try:
        event: stripe.Event = stripe.Webhook.construct_event(
            body, stripe_signature, secret
        )
    except stripe.SignatureVerificationError:
        raise HTTPException(400, "invalid signature") from None
    return event


Key = Annotated[str, Depends(request_key)]
Webhook = Annotated[stripe.Event, Depends(verify_webhook)]


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncGenerator[None]:
    payments.configure_stripe()
    with journal.open(
        environ["JOURNAL_URL"],
        state=subscriptions,
        events=Event | AuditDue | payments.RecheckDue,
    ) as j:
        schedule_audit(j)
        consumer = partial(j.consumer, start="beginning")
        # With two consumers, an outage of the mail server can't delay a charge.
        with (
            consumer(
                "charges", intents=partial(charges.intents, j), concurrency=8
            ),
            # A crash makes every mail in progress uncertain, so keep them few.
            consumer("mails", intents=partial(mails.intents, j), concurrency=2),
        ):
            api.state.journal = j
            try:
                yield
            finally:
                j.close()  # stops both consumers at once


api = FastAPI(lifespan=lifespan)


@api.post("/customers/{customer}/subscribe", status_code=204)
def post_subscribe(customer: Customer, signup: Signup, key: Key) -> None:
    j: Journal = api.state.journal
    j.execute(subscribe, customer, signup.email, signup.start, key=key)


@api.post("/customers/{customer}/prepay", status_code=204)
def post_prepay(customer: Customer, days: Days, key: Key) -> None:
    """Credit time that was paid for in another way, such as a bank transfer."""
    j: Journal = api.state.journal
    j.execute(prepay, customer, days, key=key)


@api.post("/customers/{customer}/cancel", status_code=204)
def post_cancel(customer: Customer, key: Key) -> None:
    j: Journal = api.state.journal
    j.execute(cancel, customer, key=key)


@api.post("/stripe", status_code=204)
def post_webhook(event: Webhook) -> None:
    if event.type != "customer.updated":
        return
    j: Journal = api.state.journal
    customer = event.data.object["id"]
    j.append(customer, CustomerUpdated(), op_id=f"stripe/{event.id}")


@api.exception_handler(Refused)
def refuse(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 409)


@api.exception_handler(IdentityConflictError)
def refuse_reused_key(_request: Request, _error: Exception) -> JSONResponse:
    return JSONResponse({"detail": "another request has used this key"}, 409)
