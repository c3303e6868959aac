"""A shop's orders and states in each kind of model, and seeded inputs for them."""

import operator
import random
import string
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from uuid import UUID

import msgspec
import pydantic

import journal

ORDERS_PER_CUSTOMER = 5
_LETTERS = string.ascii_lowercase * 2 + '      äéñøж語"'


@dataclass
class DataclassLine:
    """One product in an order."""

    sku: str
    quantity: int
    price: float


@dataclass
class DataclassOrder:
    """The event."""

    coupon: str
    cents: int
    note: str | None
    lines: list[DataclassLine]


@dataclass
class DataclassBasket:
    """The state."""

    lines: list[DataclassLine]


class StructLine(msgspec.Struct):
    """One product in an order."""

    sku: str
    quantity: int
    price: float


class StructOrder(msgspec.Struct):
    """The event."""

    coupon: str
    cents: int
    note: str | None
    lines: list[StructLine]


class StructBasket(msgspec.Struct):
    """The state."""

    lines: list[StructLine]


class PydanticLine(pydantic.BaseModel):
    """One product in an order."""

    sku: str
    quantity: int
    price: float


class PydanticOrder(pydantic.BaseModel):
    """The event."""

    coupon: str
    cents: int
    note: str | None
    lines: list[PydanticLine]


class PydanticBasket(pydantic.BaseModel):
    """The state."""

    lines: list[PydanticLine]


@dataclass(frozen=True)
class Model:
    """The classes of one kind of model, and how to read a field of theirs."""

    name: str
    line: Any
    order: Any
    basket: Any
    field: Callable[[Any, str], Any] = getattr

    def reducers(self, version: int = 1) -> list[journal.Reducer[Any]]:
        """Return the reducers. A customer's state has the latest order's lines, and a wishlist grows by one line."""

        def replace_lines(_: Any, order: Any) -> Any:
            return self.basket(lines=self.field(order, "lines"))

        def add_line(basket: Any, order: Any) -> Any:
            return self.basket(lines=[*self.field(basket, "lines"), self.field(order, "lines")[0]])

        return [
            journal.Reducer(lambda: self.basket(lines=[]), apply, self.basket, prefix=prefix, version=version)
            for prefix, apply in (("customer-", replace_lines), ("wishlist-", add_line))
        ]


DATACLASS = Model("dataclass", DataclassLine, DataclassOrder, DataclassBasket)
PYDANTIC = Model("pydantic", PydanticLine, PydanticOrder, PydanticBasket)
MODELS = [
    Model("dict", dict, dict, dict, operator.getitem),
    DATACLASS,
    Model("struct", StructLine, StructOrder, StructBasket),
    PYDANTIC,
]


class Inputs:
    """Random orders of varied lengths. Their streams interleave, and some customers are busier than others."""

    def __init__(self, model: Model, seed: int) -> None:
        self.model = model
        self._random = random.Random(seed)

    def new_id(self) -> str:
        """Return a random UUID."""
        return str(UUID(int=self._random.getrandbits(128), version=4))

    def line(self) -> Any:
        """Return one line of an order."""
        sku, price = f"sku-{self._random.getrandbits(24):x}", round(self._random.lognormvariate(3, 1), 2)
        return self.model.line(sku=sku, quantity=self._random.randint(1, 9), price=price)

    def order(self, coupons: int = 10) -> Any:
        """Return an order with one of several coupons."""
        note = "".join(self._random.choices(_LETTERS, k=self._random.choice([0, 0, 12, 60, 400])))
        return self.model.order(
            coupon=f"coupon-{self._random.randrange(coupons)}",
            cents=self._random.randrange(100, 100_000),
            note=note or None,
            lines=[self.line() for _ in range(self._random.choice([1, 1, 2, 3, 8]))],
        )

    def noted_orders(self, notes: list[str]) -> dict[str, Any]:
        """Return an order with each note, by a new ID. The model must have attributes."""
        orders = {self.new_id(): self.order() for _ in notes}
        for order, note in zip(orders.values(), notes, strict=True):
            order.note = note
        return orders

    def operations(self, count: int, prefix: str = "customer-") -> list[tuple[str, str, Any]]:
        """Return the stream, ID and order of some events. The number of streams and coupons grows with `count`."""
        groups = max(count // ORDERS_PER_CUSTOMER, 1)
        streams = [f"{prefix}{int(self._random.triangular(0, groups, 0))}" for _ in range(count)]
        return [(stream, self.new_id(), self.order(groups)) for stream in streams]
