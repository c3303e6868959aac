"""The first release of a small shop. `changes.py` edits this text to make the later ones.

Every order is worth the same in every release, so a misread field shows as another amount.
"""

import enum
import os
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from msgspec import Struct

import journal
from journal import Committed, Intent, Journal, Reducer, Transaction
from journal.contrib import sql
from tests.faults.operations.deployments.provider import provider

EXPECTED_CALLS = ["invoice 750", "reserve", "charge 130"]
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


class Depot(enum.Enum):
    NORTH = "north"


@dataclass
class Booking:
    depot: Depot
    surcharge: int = 0


def total(placed: Placed) -> int:
    return placed.cents - placed.discount + placed.delivery.postage


def owed(state: int, event: Any) -> int:
    if isinstance(event, Paid):
        return state - event.deposit
    return state + total(event)


orders = Reducer(initial=int, apply=owed, type=int, events=Placed | Paid, snapshot_every=1)


def sell(tx: Transaction, stream: str) -> None:
    tx.append(stream, Placed(1000, Delivery(50), Channel.WEB, discount=300))


def settle(tx: Transaction, stream: str) -> None:
    if tx.load(stream) > 0:
        tx.append(stream, Paid(100))


def reserve(stream: str) -> Booking:
    provider(stream, "reserve")
    return Booking(Depot.NORTH, surcharge=30)


def account(event: Committed, entry: str, amount: int) -> Intent:
    return Intent(event.effect_key(entry), partial(provider, event.stream, f"{entry} {amount}"))


def fulfil(j: Journal, event: Committed) -> Iterator[Intent]:
    reservation = ("reserve", event.stream)
    if isinstance(event.data, Placed):
        yield account(event, "invoice", total(event.data))
        yield Intent(reservation, partial(reserve, event.stream), returns=Booking)
    elif isinstance(event.data, Paid):
        booking = j.result(reservation, returns=Booking)
        yield account(event, "charge", event.data.deposit + booking.surcharge)


def add_sale(db: sqlite3.Connection, event: Committed) -> None:
    if not isinstance(event.data, Paid):
        row = (event.stream, total(event.data))
        db.execute("INSERT INTO sales VALUES (?, ?)", row)


TABLES = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (stream TEXT, amount INTEGER)"]
sales = sql.ReadModel("sales", lambda: sqlite3.connect("sales.db"), add_sale, reset=TABLES)


def open_journal(**options: Any) -> Journal:
    return journal.open(os.environ["SHOP_JOURNAL"], create=True, state=orders, **options)


def request(j: Journal, stream: str) -> None:
    j.execute(sell, stream, key=stream)


def pay(j: Journal, stream: str) -> None:
    j.execute(settle, stream, key=f"pay-{stream}")
