"""The first release of a small shop. `changes.py` edits this text to make the later ones.

Every order is worth the same in every release, so a misread field shows as another amount.
"""

import enum
import os
import sqlite3
from dataclasses import dataclass
from typing import Any

from msgspec import Struct

from journal import App, Committed, Reducer, Transaction
from tests.faults.deployments.world import clock, provider

EXPECTED_CALLS = ["invoice 750", "reserve", "welcome", "pack", "charge 755", "thanks"]
EXPECTED_STATE = 650
EXPECTED_ROW = 750


class Channel(enum.Enum):
    WEB = "web"


class Delivery(Struct):
    postage: int = 0


class Placed(Struct, tag="placed"):
    cents: int
    delivery: Delivery
    channel: Channel
    discount: int = 0
    note: str = ""


class Paid(Struct, tag="paid"):
    deposit: int


class Method(enum.Enum):
    CARD = "card"


@dataclass
class Extras:
    wrapping: int = 0


@dataclass
class Order:
    stream: str
    price: int
    extras: Extras
    method: Method
    voucher: int = 0


class Depot(enum.Enum):
    NORTH = "north"


@dataclass
class Booking:
    depot: Depot
    surcharge: int = 0


class Role(enum.Enum):
    CLERK = "clerk"


class Approval(Struct):
    role: Role
    gratuity: int = 0


def total(placed: Placed) -> int:
    return placed.cents - placed.discount + placed.delivery.postage


def owed(state: int, event: Any) -> int:
    if isinstance(event, Paid):
        return state - event.deposit
    return state + total(event)


orders = Reducer(initial=int, apply=owed, type=int, events=Placed | Paid, snapshot_every=1)
app = App(os.environ["SHOP_JOURNAL"], state=orders, clock=clock, concurrency=1)
TABLES = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (stream TEXT, amount INTEGER)"]


def sell(tx: Transaction, stream: str) -> None:
    tx.append(stream, Placed(1000, Delivery(50), Channel.WEB, discount=300))


def settle(tx: Transaction, stream: str) -> None:
    if tx.load(stream) > 0:
        tx.append(stream, Paid(100))


@app.effect
def reserve(stream: str) -> Booking:
    provider(stream, "reserve")
    return Booking(Depot.NORTH, surcharge=30)


@app.effect(match=["stream"])
def mail(stream: str, text: str) -> None:
    provider(stream, text)


@app.effect
def instruct(stream: str, task: str) -> None:
    provider(stream, task)


@app.effect
def account(stream: str, entry: str, amount: int) -> None:
    provider(stream, f"{entry} {amount}")


@app.handler
def fulfil(order: Order) -> None:
    booking = reserve(order.stream)
    mail(order.stream, "welcome")
    instruct(order.stream, "pack")
    approval = app.wait_for("approval", returns=Approval)
    amount = order.price - order.voucher + order.extras.wrapping
    account(order.stream, "charge", amount + booking.surcharge + approval.gratuity)
    app.journal.execute(settle, order.stream)
    mail(order.stream, "thanks")


@app.reaction(Placed, name="invoice", start="beginning")
def invoice(event: Committed[Placed]) -> None:
    account(event.stream, "invoice", total(event.data))


@app.read_model(lambda: sqlite3.connect("sales.db"), reset=TABLES)
def sales(db: sqlite3.Connection, event: Committed[Any]) -> None:
    if not isinstance(event.data, Paid):
        row = (event.stream, total(event.data))
        db.execute("INSERT INTO sales VALUES (?, ?)", row)


HANDLERS = [fulfil, invoice]


def request(stream: str) -> None:
    app.journal.execute(sell, stream, key=stream)


def submit(stream: str) -> None:
    fulfil.submit(Order(stream, 900, Extras(20), Method.CARD, voucher=200), id=stream)


def approve(stream: str) -> None:
    fulfil.job(stream).deliver("approval", Approval(Role.CLERK, gratuity=5), id="click")
