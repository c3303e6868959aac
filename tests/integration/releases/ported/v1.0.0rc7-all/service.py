"""Commands, aggregates, metadata, imported events, a backlog and held outbox entries."""

from dataclasses import dataclass
from typing import Literal

import msgspec
from common import LOCATION, OPTIONS, error_of, find, perform

import journal
from journal import Reducer, Refused, Transaction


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


def open_journal():
    return journal.open(LOCATION, authorize=lambda actor, event, state: actor != "eve", grace=0, **TYPED, **OPTIONS)


def fulfil(j):
    def try_to_reserve(event):
        try:
            events = j.execute(reserve, event.stream, event.data.count, key=f"reserve {event.stream}")
        except SoldOut as refusal:
            return f"only {refusal.left} left"
        return " ".join(each.op_id for each in events)

    def intents(event):
        if isinstance(event.data, Order.Created):
            outcome = j.step(event.effect_key("reserve"), lambda: try_to_reserve(event))
            yield journal.Intent(
                event.effect_key("mail"), lambda: perform(f"{outcome}: {event.stream}"), reconcile=find
            )
            # In a step, the command keeps its stored key, which it wouldn't as an `Execute`.
            j.step(
                event.effect_key("close"),
                lambda: len(j.execute(close, event.stream, outcome, key=f"close {event.stream}")),
            )

    j.recover("fulfil", intents=intents, start="beginning")


def request(j, name, count=1):
    metadata = {"correlation_id": f"trace {name}", "via": "web"}
    return j.execute(place, name, count, key=f"request {name}", actor="ann", metadata=metadata)


def finish():
    with journal.open(LOCATION, **TYPED, **OPTIONS) as reader:
        # An automatic drain holds the entries that it can't check, whereas `drain` would store them.
        reader.recover(reader.head(), intents=lambda event: [])
        seen = {"held": reader.admin.status().unchecked}
        reader.load("stock-tea")
        seen["events_after_snapshot"] = len(applied)

    j = open_journal()
    seen["imported_again"] = j.store.import_events(HISTORY)
    seen["imported_at"] = j.find("order-old", "1").at_ns
    seen["repeated"] = [event.repeated for event in request(j, "completed") + request(j, "backlog 1")]
    seen["other_arguments"] = error_of(lambda: request(j, "completed", 2))
    j.append("stock-tea", Stock.Created(100), op_id="2")  # The recorded refusal must outlast this.
    request(j, "new")
    j.drain()
    fulfil(j)

    seen["states"] = {stream: j.load(stream).state for stream in j.streams()}
    seen["metadata"] = {event.stream: dict(event.metadata) for event in j.read(types=Order.Created)}
    seen["findings"] = [str(finding) for finding in j.store.verify(deep=True)]
    j.close()
    return seen
