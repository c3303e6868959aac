"""A subscription service, written as the guides say. `RELEASE` selects the code of one release."""

import hmac
import logging
import os
import smtplib
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from email.message import EmailMessage
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

import stripe
from fastapi import FastAPI, HTTPException
from sqlalchemy import Connection, Table, create_engine

from journal import (
    App,
    Committed,
    EffectFailedError,
    NotPerformed,
    Reducer,
    Refused,
    Retry,
    Tag,
    Transaction,
    current_attempt,
)
from journal.admin import Admin
from journal.contrib import smtp
from journal.contrib.vault import CannotRevealError, Sealed, ShreddedError, Vault
from tests.faults.year.clock import FileClock
from tests.faults.year.releases import Release, metadata_of

RELEASE = Release[os.environ["RELEASE"]]
DIRECTORY = Path(os.environ["SERVICE_DIRECTORY"])
PRICES = {"basic": 900, "pro": 2500}

# Events and state


@dataclass
class Subscribed:
    customer: str
    plan: str
    start: datetime
    if TYPE_CHECKING or RELEASE >= Release.PREPARING:
        referrer: str | None = None


@dataclass
class PlanChanged:
    customer: str
    plan: str


@dataclass
class Paid:
    customer: str
    cents: int


@dataclass
class Left:
    customer: str


@dataclass
class AddressSet:
    customer: str
    address: Sealed
    digest: str


@dataclass
class Forgotten:
    customer: str


def next_plan(plan: str, event: object) -> str:
    """Return the customer's plan, which is empty without a subscription."""
    match event:
        case Subscribed() | PlanChanged():
            return event.plan
        case Left():
            return ""
    return plan


EVENTS: Any = Subscribed | Paid | Left
if RELEASE >= Release.PREPARING:
    EVENTS |= PlanChanged

plans = Reducer(initial=str, apply=next_plan, type=str, prefix="plan-", events=EVENTS)
by_address = Tag("address", AddressSet, lambda event: event.digest)

logging.basicConfig(filename=DIRECTORY / "logs" / f"{os.getpid()}.log", level="INFO")
app = App(
    os.environ["JOURNAL_URL"],
    create=False,
    state=plans,
    events=EVENTS | AddressSet | Forgotten,
    tags=[by_address],
    clock=FileClock(DIRECTORY),
)
vault = Vault(create_engine(os.environ["VAULT_URL"]), [os.environ["MASTER_KEY"].encode()])
stripe.api_key = os.environ["STRIPE_KEY"]
stripe.api_base = os.environ["STRIPE_URL"]
stripe.max_network_retries = 0

# Commands


def subscribe(tx: Transaction, subscribed: Subscribed, contact: AddressSet) -> None:
    if tx.read(by_address(contact.digest), limit=1):
        raise Refused("the address is taken")
    tx.append(plans.stream(subscribed.customer), subscribed)
    tx.append(f"contact-{contact.customer}", contact)


def amend(tx: Transaction, event: PlanChanged | Left) -> None:
    stream = plans.stream(event.customer)
    if not tx.load(stream):
        raise Refused("there is no subscription")
    tx.append(stream, event)


def book_payment(tx: Transaction, customer: str, cents: int) -> None:
    tx.append(plans.stream(customer), Paid(customer, cents))


# Effects


class CustomerLeftError(Exception):
    pass


def require_subscription(customer: str) -> None:
    if not app.journal.load(plans.stream(customer)).state:
        raise CustomerLeftError


@app.effect(
    once_per=lambda customer, month: (customer, month),
    permanent=CustomerLeftError,
    not_performed=stripe.AuthenticationError,
    retry=Retry(attempts=3),
    run_timeout=120,  # longer than the SDK's timeout
)
def charge(customer: str, month: int, cents: int) -> str:
    require_subscription(customer)
    metadata = {"invoice": str(month), "key": current_attempt().idempotency_key}
    return stripe.Charge.create(customer=f"cus_{customer}", amount=cents, currency="eur", metadata=metadata).id


@charge.reconcile
def find_charge(customer: str) -> str:
    for found in stripe.Charge.list(customer=f"cus_{customer}", limit=100).auto_paging_iter():
        if found.metadata["key"] == current_attempt().idempotency_key:
            return found.id
    raise NotPerformed("Stripe has no such charge")


@app.effect(
    once_per=lambda customer, topic: (customer, topic), not_performed=CannotRevealError, permanent=ShreddedError
)
def mail(customer: str, topic: str, subject: str) -> None:
    [contact] = app.journal.read(f"contact-{customer}", types=AddressSet)
    message = EmailMessage()
    message["From"] = "billing@example.org"
    message["To"] = vault.reveal(contact.data.address)
    message["Subject"] = subject
    smtp.send(lambda: smtplib.SMTP(os.environ["SMTP_HOST"], local_hostname="localhost", timeout=60), message)


@app.effect(idempotent="forever")
def erase_contact(customer: str) -> None:
    stream = f"contact-{customer}"
    event = app.journal.append(stream, Forgotten(customer), op_id="forgotten")
    for read_model in read_models:
        read_model.wait(event.position)
    Admin(app.journal).erase_stream(stream, actor="privacy team", reason="on request")
    vault.shred(customer)


# Jobs


@dataclass
class Renewal:
    customer: str
    month: int
    due: datetime


@app.step
def current_plan(customer: str) -> str:
    return str(app.journal.load(plans.stream(customer)).state)


@app.handler
def renew(renewal: Renewal) -> None:
    customer, month = renewal.customer, renewal.month
    app.sleep("until-due", renewal.due)
    plan = current_plan(customer)
    if not plan:
        return
    cents = PRICES[plan]
    try:
        charge(customer, month, cents)
    except EffectFailedError as error:
        if error.error_type != "CustomerLeftError":
            raise
        return
    app.journal.execute(book_payment, customer, cents)
    mail(customer, f"receipt-{month}", f"Receipt {month}: {cents} cents")
    following = Renewal(customer, month + 1, renewal.due + timedelta(days=30))
    renew.submit(following, id=f"{customer}/{following.month}")


def begin(subscribed: Subscribed) -> None:
    mail(subscribed.customer, "welcome", "Welcome")
    renew.submit(Renewal(subscribed.customer, 1, subscribed.start), id=f"{subscribed.customer}/1")


@app.reaction(Subscribed)
def welcome(event: Committed[Subscribed]) -> None:
    if RELEASE is Release.BUGGY and event.data.plan == "pro":
        return
    begin(event.data)


@app.reaction(Left)
def notify(event: Committed[Left]) -> None:
    mail(event.data.customer, "goodbye", "Goodbye")


@app.handler
def forget(customer: str) -> None:
    erase_contact(customer)


if RELEASE >= Release.REPAIRED:

    @app.step
    def read_subscription(stream: str) -> Subscribed:
        [event] = app.journal.read(stream, types=Subscribed)
        return event.data

    @app.handler
    def welcome_again(stream: str) -> None:
        begin(read_subscription(stream))


if RELEASE >= Release.PLANS:

    @app.reaction(PlanChanged, name="notify_of_plan", start="end")
    def notify_of_plan(event: Committed[PlanChanged]) -> None:
        mail(event.data.customer, event.op_id, f"Your plan is now {event.data.plan}")


# Read models

# Only for the test: its short history would fit in one transaction, so no table would ever be partly built.
mock.patch("journal._core.consumers.pages.Pager._size", return_value=4).start()

tables = metadata_of(RELEASE).tables
read_model_engine = create_engine(os.environ["DATABASE_URL"])
request_engine = create_engine(os.environ["DATABASE_URL"])


def declare_read_model(table: Table) -> Any:
    @app.read_model(read_model_engine.connect, reset=[table], name=table.name)
    def fill(db: Connection, event: Committed[Any]) -> None:
        update = table.update().where(table.c.customer == event.data.customer)
        match event.data:
            case Subscribed(customer):
                db.execute(table.insert().values(customer=customer, cents=0))
                if "referrer" in table.c:
                    db.execute(update.values(referrer=event.data.referrer))
            case Paid(cents=cents):
                db.execute(update.values(cents=table.c.cents + cents))
            case AddressSet(address=address):
                db.execute(update.values(address=address.token))
            case Forgotten():
                db.execute(update.values(address=None))

    return fill


read_models = [declare_read_model(table) for table in tables.values()]

# The HTTP API


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncGenerator[None]:
    vault.check()
    await app.journal_async.head()
    async with app.lifespan(api):
        yield
    await app.close_async()


api = FastAPI(lifespan=lifespan)


@api.post("/subscribe")
def post_subscription(key: str, customer: str, address: str, plan: str, start: datetime, referrer: str = "") -> None:
    vault.create(customer)
    digest = hmac.new(b"a secret", address.casefold().encode(), "sha256").hexdigest()
    contact = AddressSet(customer, vault.seal(customer, address), digest)
    subscribed = Subscribed(customer, plan, start)
    if RELEASE >= Release.PREPARING:
        subscribed.referrer = referrer or None
    try:
        app.journal.execute(subscribe, subscribed, contact, key=key)
    except Refused as error:
        raise HTTPException(409, str(error)) from error


@api.post("/cancel")
def post_cancellation(key: str, customer: str) -> None:
    app.journal.execute(amend, Left(customer), key=key)


@api.post("/forget")
def post_erasure(key: str, customer: str) -> None:
    forget.submit(customer, id=key)


@api.get("/totals")
def get_totals() -> dict[str, int]:
    """Answer without waiting for the read model, so that a partly built table would show."""
    table = tables["accounts" if RELEASE >= Release.PLANS else "customers"]
    with request_engine.connect() as db:
        return {row.customer: row.cents for row in db.execute(table.select())}


@api.post("/staff/wait-for-tables")
def wait_for_tables() -> None:
    for read_model in read_models:
        read_model.wait(timeout=60)


if RELEASE >= Release.REPAIRED:

    @api.post("/staff/welcome-again")
    def redo_welcomes() -> None:
        for event in app.journal.read(types=Subscribed):
            welcome_again.submit(event.stream, id=f"ticket-49/{event.stream}")


if RELEASE >= Release.PLANS:

    @api.post("/plan")
    def post_plan(key: str, customer: str, plan: str) -> None:
        app.journal.execute(amend, PlanChanged(customer, plan), key=key)
