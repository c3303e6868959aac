"""Commands, aggregates, metadata, imported events, reactions with a backlog, a read model and held outbox entries."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass
from typing import Literal

import msgspec

import journal
from common import *
from journal import Committed, Reducer, Refused, Transaction
from journal.admin import Admin
from journal.testing import fast_forward


# These classes have each kind of stored name: qualified names, a tag, a discriminator and a class name.
class Order:
    @dataclass
    class Created:
        count: int


class Stock:
    @dataclass
    class Created:
        count: int


class Reserved(msgspec.Struct, tag="reserved"):
    count: int


@dataclass
class Confirmed:
    kind: Literal["confirmed"] = "confirmed"


@dataclass
class Closed:
    outcome: str


class SoldOut(Refused):
    def __init__(self, left: int):
        super().__init__(left)
        self.left = left


applied = []


def count_stock(left, event):
    applied.append(event)
    return left - event.count if isinstance(event, Reserved) else left + event.count


def list_stages(stages, event):
    return [*stages, type(event).__qualname__]


stock = Reducer(int, count_stock, int, prefix="stock-", events=Stock.Created | Reserved, snapshot_every=3)
orders = Reducer(
    list, list_stages, list[str], prefix="order-", events=Order.Created | Confirmed | Closed, snapshot_every=2
)
TYPED = {"state": [stock, orders]}
app = journal.App(LOCATION, authorize=lambda actor, event, state: actor != "eve", grace=0, **TYPED, **OPTIONS)
HISTORY = [{"stream": "order-old", "op_id": "1", "at": "2019-05-15T15:20:40Z", "data": Order.Created(9)}]


def place(tx: Transaction, name: str, count: int) -> None:
    if tx.load(orders.stream(name)):
        raise Refused("the order exists")
    tx.append(orders.stream(name), Order.Created(count))


def reserve(tx: Transaction, order: str, count: int) -> None:
    left = tx.load("stock-tea")
    if left < count:
        raise SoldOut(left)
    tx.append("stock-tea", Reserved(count))
    tx.append(order, Confirmed())


def close(tx: Transaction, order: str, outcome: str) -> None:
    tx.append(order, Closed(outcome))


@app.effect
def mail(what: str, event: Committed[Order.Created | Confirmed | Closed]) -> str:
    return perform(what)


@app.reaction(Order.Created, name="fulfil", start="beginning")
def fulfil(event: Committed[Order.Created]) -> str:
    try:
        events = app.journal.execute(reserve, event.stream, event.data.count)
        outcome = " ".join(each.op_id for each in events)
    except SoldOut as refusal:
        outcome = f"only {refusal.left} left"
    mail(f"{outcome}: {event.stream}", event)
    app.sleep("pack", HOUR)
    app.journal.execute(close, event.stream, outcome)
    return outcome


@app.reaction(Confirmed | Closed, name="notify", start="beginning", ordered_by=lambda event: event.stream)
def notify(event: Committed[Confirmed | Closed]) -> dict[str, str]:
    mail(f"{event.stream} is {type(event.data).__name__}", event)
    return dict(event.metadata)


def connect():
    return sqlite3.connect("first.db" if IS_FIRST_RUN else "second.db")


@app.read_model(connect, reset=["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (id, is_from_first_run)"], version=2)
def sales(db, event):
    if isinstance(event.data, Order.Created):
        db.execute("INSERT INTO sales VALUES (?, ?)", (event.stream, IS_FIRST_RUN))


def request(name, count=1):
    metadata = {"correlation_id": f"trace {name}", "via": "web"}
    return app.journal.execute(place, name, count, key=f"request {name}", actor="ann", metadata=metadata)


def start():
    app.journal.import_events(HISTORY)
    app.journal.append("stock-tea", Stock.Created(10), op_id="1")
    request("completed")
    fast_forward(app, clock)
    for name, count in [("50%/sleeping", 1), ("mail refused", 1), ("sold out", 50)]:
        request(name, count)
        app.recover()
    request("backlog 1")
    request("backlog 2")
    with closing(connect()) as db:
        note("database", dump="\n".join(db.iterdump()))  # The fixture keeps no other file.
    if IS_POSTGRES:
        app.close()
        reader = journal.open(LOCATION, **TYPED, **OPTIONS)
        with transaction() as connection:
            for actor in ("ann", "eve"):
                options = {"op_id": "1", "actor": actor, "metadata": {"via": "outbox"}}
                reader.enqueue(connection, f"order-of {actor}", Order.Created(1), **options)
        reader.wait(0)
    kill()


def finish():
    with closing(connect()) as db:
        db.executescript(next(each["dump"] for each in requests() if each["what"] == "database"))
    with journal.open(LOCATION, **TYPED, **OPTIONS) as reader:
        reader.wait(0)
        seen = {"held": Admin(reader).status().unchecked}
        reader.load("stock-tea")
        seen["events_after_snapshot"] = len(applied)

    j = app.journal
    seen["imported_again"] = j.import_events(HISTORY)
    seen["imported_at"] = j.find("order-old", "1").at
    seen["repeated"] = [event.repeated for event in request("completed") + request("backlog 1")]
    seen["other_arguments"] = error_of(lambda: request("completed", 2))
    j.append("stock-tea", Stock.Created(100), op_id="2")  # The recorded refusal must outlast this.
    request("new")
    j.drain()
    fast_forward(app, clock)

    seen["states"] = {stream: j.load(stream).state for stream in j.streams()}
    seen["metadata"] = {event.stream: dict(event.metadata) for event in j.read(types=Order.Created)}
    seen["findings"] = [str(finding) for finding in j.verify(deep=True)]
    with closing(connect()) as db:
        seen["sales"] = sorted(db.execute("SELECT * FROM sales"))
    app.close()
    return seen
