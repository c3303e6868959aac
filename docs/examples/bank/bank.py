"""An event-sourced bank: two commands, two reactions and a read model."""

import smtplib
import sqlite3
from contextlib import closing
from email.message import EmailMessage
from os import environ
from typing import Annotated

from accounts import Account, Credited, Debited, Event, Opened, evolve
from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field, NonNegativeInt

from journal import App, Committed, Reducer, Refused, Transaction
from journal.contrib import smtp
from journal.errors import (
    EffectFailedError,
    IdentityConflictError,
    InvalidCursorError,
    SequenceConflictError,
)

accounts = Reducer(Account, evolve, Account, prefix="account-", events=Event)
app = App(
    environ.get("JOURNAL_URL", "bank.journal"), create=False, state=accounts
)

# Commands

# A read model never skips an event, so accept only what SQLite can store.
Name = Annotated[str, Field(pattern=r"^[\w-]{1,40}$")]
Email = Annotated[str, Field(pattern=r"^[\w.+-]+@[\w.-]+$", max_length=254)]
Cents = Annotated[int, Field(gt=0, lt=10**12)]


class Customer(BaseModel):
    name: Name
    email: Email
    cents: Cents


class Transfer(BaseModel):
    id: Name
    source: Name
    target: Name
    cents: Cents


def open_account(tx: Transaction, customer: Customer) -> None:
    stream = accounts.stream(customer.name)
    if tx.load(stream).email:
        raise Refused("this account exists")
    tx.append(stream, Opened(customer.cents, customer.email))


def move_money(tx: Transaction, transfer: Transfer) -> None:
    source = accounts.stream(transfer.source)
    target = accounts.stream(transfer.target)
    if source == target or not tx.load(target).email:
        raise Refused("the target must be another open account")
    account = tx.load(source)
    if account.balance < transfer.cents:
        raise Refused("insufficient funds")
    tx.append(source, Debited(-transfer.cents, transfer.target, account.email))
    tx.append(target, Credited(transfer.cents, transfer.source))


# Reactions


@app.effect(
    match=["address"],
    permanent=(smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError),
    on_uncertain="continue",
)
def mail(address: str, subject: str, text: str) -> str:
    message = EmailMessage()
    message["From"] = "bank@example.org"
    message["To"] = address
    message["Subject"] = subject
    message.set_content(text)
    return smtp.send(
        lambda: smtplib.SMTP(environ["SMTP_HOST"], timeout=30), message
    )


@app.reaction(Opened, permanent=EffectFailedError)
def welcome(event: Committed[Opened]) -> None:
    name = event.stream.removeprefix(accounts.prefix)
    mail(event.data.email, f"Welcome {name}", "Your account is open.")


@app.reaction(Debited, permanent=EffectFailedError)
def receipt(event: Committed[Debited]) -> None:
    debit = event.data
    mail(
        debit.receipt_to,
        f"Receipt {event.op_id}",
        f"You sent {-debit.cents} cents to {debit.target}.",
    )


# Read model

TABLES = [
    "DROP TABLE IF EXISTS lines",
    "CREATE TABLE lines (stream text, position bigint, id text, cents bigint)",
    "CREATE INDEX lines_by_stream ON lines (stream, position)",
]


def connect() -> sqlite3.Connection:
    return sqlite3.connect(
        environ.get("STATEMENTS_PATH", "bank.sqlite"), timeout=30
    )


@app.read_model(connect, reset=TABLES)
def statements(db: sqlite3.Connection, event: Committed[Event]) -> None:
    line = (event.stream, event.position, event.op_id, event.data.cents)
    db.execute("INSERT INTO lines VALUES (?, ?, ?, ?)", line)


# HTTP

api = FastAPI(lifespan=app.lifespan)


@api.post("/accounts")
async def post_account(customer: Customer) -> dict[str, int]:
    (opened,) = await app.journal_async.execute(
        open_account, customer, key=f"open:{customer.name}"
    )
    return {"position": opened.position}


@api.post("/transfers")
async def post_transfer(transfer: Transfer) -> dict[str, int]:
    # With authentication, put the user's ID in front of the key.
    _, credited = await app.journal_async.execute(
        move_money, transfer, key=transfer.id
    )
    return {"position": credited.position}


async def wait_for_statements(position: NonNegativeInt | None = None) -> None:
    await statements.wait_async(position)


@api.get("/statements/{name}", dependencies=[Depends(wait_for_statements)])
def get_statement(name: Name) -> dict[str, object]:
    query = "SELECT id, cents FROM lines WHERE stream = ? ORDER BY position"
    with closing(connect()) as db:
        lines = db.execute(query, [accounts.stream(name)]).fetchall()
    return {"balance": sum(cents for _, cents in lines), "lines": lines}


@api.exception_handler(Refused)
@api.exception_handler(InvalidCursorError)
async def refuse(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 422)


@api.exception_handler(IdentityConflictError)
async def refuse_reused_id(
    _request: Request, _error: Exception
) -> JSONResponse:
    return JSONResponse(
        {"detail": "another request has used this name or ID"}, 409
    )


@api.exception_handler(SequenceConflictError)
@api.exception_handler(TimeoutError)
async def ask_to_retry(_request: Request, _error: Exception) -> JSONResponse:
    return JSONResponse(
        {"detail": "the bank is busy; send the request again"}, 503
    )
