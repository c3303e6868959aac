"""A bank whose events, receipts and jobs share one journal."""

import smtplib
from asyncio import TaskGroup, to_thread
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from email.message import EmailMessage
from functools import partial
from os import environ
from typing import Annotated

from accounts import Account, Credited, Debited, Event, Opened, evolve
from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field
from statements import Statements

from journal import App, Committed, IdentityConflictError, Intent, Reducer, SequenceConflictError, Transaction
from journal.contrib import smtp

app = App(environ.get("JOURNAL_URL", "bank.journal"), operation=Event, state=Reducer(Account, evolve, Account))
j = app.journal_async
statements = Statements(environ.get("STATEMENTS_PATH", "bank.sqlite"))

# A consumer never skips an event, so accept only values that the mail server and SQLite can take.
Name = Annotated[str, Field(pattern=r"^[\w-]{1,40}$")]
Email = Annotated[
    str, Field(pattern=r"^[a-z0-9_+-]+(\.[a-z0-9_+-]+)*@([a-z0-9-]{1,63}\.)+[a-z]{2,63}$", max_length=254)
]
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


async def send_mail(address: str, subject: str, text: str) -> str:
    message = EmailMessage()
    message["From"] = "bank@example.org"
    message["To"] = address
    message["Subject"] = subject
    message.set_content(text)
    return await to_thread(smtp.send, lambda: smtplib.SMTP(environ["SMTP_HOST"], timeout=30), message)


@app.effect(on_uncertain="continue")
async def greet(customer: Customer) -> str:
    return await send_mail(customer.email, f"Welcome {customer.name}", "Your account is open.")


@app.handler
async def welcome(customer: Customer) -> None:
    await greet(customer)


def receipts(committed: Committed[Event]) -> list[Intent]:
    event = committed.operation
    if not isinstance(event, Debited):
        return []
    text = f"You sent {-event.cents} cents to {event.target}."
    send = partial(send_mail, event.receipt_to, f"Receipt {committed.op_id}", text)
    # SMTP has no lookup. With one that returns None, an interrupted mail becomes uncertain and is not sent again.
    return [Intent(committed.effect_key("receipt"), send, reconcile=lambda _signal: None, grace=0)]


@asynccontextmanager
async def lifespan(_api: FastAPI) -> AsyncIterator[None]:
    apply = partial(to_thread, statements.apply)
    checkpoint = partial(to_thread, statements.checkpoint)
    async with app.worker_async(), TaskGroup() as tasks:
        consumers = [
            tasks.create_task(j.consume("receipts", intents=receipts, start="beginning", on_uncertain="accept")),
            tasks.create_task(j.project("statements", apply=apply, checkpoint=checkpoint)),
        ]
        yield
        for consumer in consumers:
            consumer.cancel()


api = FastAPI(lifespan=lifespan)


@api.exception_handler(IdentityConflictError)
async def refuse_reused_id(_request: Request, _error: Exception) -> JSONResponse:
    return JSONResponse({"detail": "another request has used this name or ID"}, 409)


@api.post("/accounts")
async def open_account(customer: Customer) -> dict[str, int]:
    event = Opened(customer.cents, customer.email)
    opened, _ = await j.append_across([(f"account-{customer.name}", "open", event), (welcome, customer.name, customer)])
    return {"position": opened.position}


def move_money(tx: Transaction, transfer: Transfer) -> None:
    source = f"account-{transfer.source}"
    target = f"account-{transfer.target}"
    if source == target or not tx.load(target).email:
        raise HTTPException(422, "the target must be another open account")
    account = tx.load(source)
    if account.balance < transfer.cents:
        raise HTTPException(402, "insufficient funds")
    tx.append(source, Debited(-transfer.cents, transfer.target, account.email))
    tx.append(target, Credited(transfer.cents, transfer.source))


@api.post("/transfers")
async def make_transfer(transfer: Transfer) -> dict[str, int]:
    try:
        # With authentication, put the user's ID in front of the key.
        _, credited = await j.execute(move_money, transfer, key=transfer.id)
    except SequenceConflictError as error:
        raise HTTPException(503, "the account is busy; send the request again") from error
    return {"position": credited.position}


@api.get("/statements/{name}")
async def read_statement(name: str, position: int = 0) -> dict[str, object]:
    try:
        await j.wait_for_cursor("statements", position)
    except TimeoutError as error:
        raise HTTPException(503, "the statements are behind; send the request again") from error
    lines = await to_thread(statements.lines, f"account-{name}")
    return {"balance": sum(cents for _, cents in lines), "lines": lines}


@api.post("/rebuild", status_code=202)
async def rebuild_statements() -> None:
    if await j.floor():
        raise HTTPException(409, "events were compacted, so the statements cannot be rebuilt")
    await to_thread(statements.clear)
    await j.save_cursor("statements", 0)
