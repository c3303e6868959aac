"""An event-sourced bank: two commands, a consumer and a read model."""

import smtplib
import sqlite3
from collections.abc import AsyncGenerator, Iterator
from contextlib import asynccontextmanager, closing
from email.message import EmailMessage
from functools import partial
from os import environ
from typing import Annotated

from accounts import Account, Credited, Debited, Event, Opened, evolve
from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field, NonNegativeInt

import journal
from journal import (
    AsyncJournal,
    Committed,
    Intent,
    Reducer,
    Refused,
    Transaction,
)
from journal.contrib import smtp, sql
from journal.errors import (
    IdentityConflictError,
    InvalidCursorError,
    SequenceConflictError,
)

accounts = Reducer(Account, evolve, Account, prefix="account-", events=Event)

# Commands

# A read model must apply every event, so accept only what SQLite can store.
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


# Mail


def mails(event: Committed[Event]) -> Iterator[Intent]:
    match event.data:
        case Opened(email=address):
            name = event.stream.removeprefix(accounts.prefix)
            text = "Your account is open."
            yield mail(event, address, f"Welcome {name}", text)
        case Debited(cents, target, receipt_to):
            text = f"You sent {-cents} cents to {target}."
            yield mail(event, receipt_to, f"Receipt {event.op_id}", text)


def mail(event: Committed, address: str, subject: str, text: str) -> Intent:
    message = EmailMessage()
    message["From"] = "bank@example.org"
    message["To"] = address
    message["Subject"] = subject
    message.set_content(text)
    # A server may take ten minutes to confirm a message (RFC 5321).
    open_smtp = partial(smtplib.SMTP, environ["SMTP_HOST"], timeout=600)
    return Intent(
        event.effect_key("mail"),
        run=partial(smtp.send, open_smtp, message),
        idempotent=False,
        permanent=(smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError),
        on_uncertain="continue",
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


def add_line(db: sqlite3.Connection, event: Committed[Event]) -> None:
    line = (event.stream, event.position, event.op_id, event.data.cents)
    db.execute("INSERT INTO lines VALUES (?, ?, ?, ?)", line)


statements = sql.ReadModel("statements", connect, add_line, reset=TABLES)

# HTTP


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncGenerator[None]:
    location = environ.get("JOURNAL_URL", "bank.journal")
    async with (
        journal.open_async(location, state=accounts) as j,
        j.consumer(
            "mails",
            intents=mails,
            start="beginning",
            concurrency=8,
        ),
        statements.running(j),
    ):
        api.state.journal = j
        yield


api = FastAPI(lifespan=lifespan)


@api.post("/accounts")
async def post_account(customer: Customer) -> dict[str, int]:
    j: AsyncJournal = api.state.journal
    (opened,) = await j.execute(
        open_account, customer, key=f"open:{customer.name}"
    )
    return {"position": opened.position}


@api.post("/transfers")
async def post_transfer(transfer: Transfer) -> dict[str, int]:
    j: AsyncJournal = api.state.journal
    # With authentication, put the user's ID in front of the key.
    _, credited = await j.execute(move_money, transfer, key=transfer.id)
    return {"position": credited.position}


async def wait_for_statements(position: NonNegativeInt | None = None) -> None:
    j: AsyncJournal = api.state.journal
    if position is None:
        position = await j.head()
    await j.wait_for_cursor("statements", position, timeout=30)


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
