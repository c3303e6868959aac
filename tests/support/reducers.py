"""Reducers as people write them, over one stream of sales."""

import dataclasses
import enum
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import cached_property
from typing import Any, NamedTuple, TypedDict
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic

import journal

BERLIN = ZoneInfo("Europe/Berlin")


class Sold(msgspec.Struct):
    sku: str
    quantity: int
    price: Decimal
    at: datetime
    customer: int
    labels: list[str]


SALES = [
    Sold(
        sku=("tea", "jam", "oil")[number % 3],
        quantity=number % 4,
        price=Decimal(150 + 25 * number) / 100,
        at=datetime(2026, 3, 28, tzinfo=UTC) + timedelta(hours=2 * number),
        customer=(24, 8, 16, 40, 32)[number % 5],
        labels=["new", "gift"][: number % 3],
    )
    for number in range(35)
]
"""More than a replay copies between two comparisons. Daylight saving time starts meanwhile. A quantity of 0 cancels."""


class Case(NamedTuple):
    """A reducer. With `copy=False`, it raises an error that matches `refusal`, or breaks `limit`, or else works."""

    initial: Callable[[], Any]
    apply: Callable[[Any, Sold], Any]
    type: Any
    refusal: str
    limit: str

    def reducer(self, **options: Any) -> journal.Reducer[Any]:
        return journal.Reducer(self.initial, self.apply, self.type, events=Sold, **options)


CASES: dict[str, Case] = {}


def case(state_type: Any, initial: Any = None, *, refusal: str = "", limit: str = "") -> Callable[[Any], Any]:
    def register(apply: Any) -> Any:
        CASES[apply.__name__] = Case(initial or (lambda: state_type()), apply, state_type, refusal, limit)  # noqa: PLW0108 - hides the optional arguments
        return apply

    return register


def describe(value: Any) -> str:
    """Return a text with the content and types of a state, which does not depend on the process's hashes."""
    if isinstance(value, set | frozenset):
        return f"{type(value).__name__}({sorted(map(describe, value))})"
    return repr(value)


class Size(enum.Enum):
    SMALL = "small"
    LARGE = "large"


# Built-in types


@case(int)
def counter(count: int, _: Sold) -> int:
    return count + 1


@case(Decimal)
def running_total(total: Decimal, sale: Sold) -> Decimal:
    return total + sale.price * sale.quantity


@case(float, refusal=r"'int' at \$ would read back as 'float'")
def float_reset_to_zero(total: float, sale: Sold) -> float:
    return total + float(sale.price) if sale.quantity else 0


@case(dict[str, int])
def stock_by_sku(stock: dict[str, int], sale: Sold) -> dict[str, int]:
    stock[sale.sku] = stock.get(sale.sku, 0) + sale.quantity
    return stock


@case(dict[str, int])
def counted_labels(counts: dict[str, int], sale: Sold) -> dict[str, int]:
    return dict(Counter(counts) + Counter(sale.labels))


@case(dict[str, Any])
def json_document(document: dict[str, Any], sale: Sold) -> dict[str, Any]:
    section = document.setdefault(sale.sku, {"revisions": 0})
    section["revisions"] += 1
    section["labels"] = sale.labels
    return document


@case(list[Sold])
def recent_events(recent: list[Sold], sale: Sold) -> list[Sold]:
    return [*recent[-2:], sale]


@case(set[str])
def skus_on_order(skus: set[str], sale: Sold) -> set[str]:
    return skus | {sale.sku} if sale.quantity else skus - {sale.sku}


@case(set[Size])
def set_of_enums(sizes: set[Size], sale: Sold) -> set[Size]:
    return sizes ^ {Size.LARGE if sale.quantity > 1 else Size.SMALL}


@case(frozenset[tuple[str, int]])
def set_of_pairs(pairs: frozenset[tuple[str, int]], sale: Sold) -> frozenset[tuple[str, int]]:
    return pairs | {(sale.sku, sale.quantity % 2)}


@case(dict[date, Decimal])
def totals_by_local_day(totals: dict[date, Decimal], sale: Sold) -> dict[date, Decimal]:
    day = sale.at.astimezone(BERLIN).date()
    totals[day] = totals.get(day, 0) + sale.price
    return totals


@case(tuple[int, ...], refusal=r"'list' at \$ would read back as 'tuple'")
def sorted_tuple(best: tuple[int, ...], sale: Sold) -> Any:
    return sorted((*best, sale.customer))[-3:]


@case(dict[str, list[int]], refusal=r"at \$.jam is the same object as at \$.tea")
def lists_from_keys(buyers: dict[str, list[int]], sale: Sold) -> dict[str, list[int]]:
    if not sale.quantity:
        return dict.fromkeys(["tea", "jam", "oil"], [])  # noqa: RUF024 - the mistake under test
    buyers[sale.sku].append(sale.customer)
    return buyers


class Range(NamedTuple):
    low: Decimal = Decimal(100)
    high: Decimal = Decimal(0)


@case(Range)
def named_tuple(prices: Range, sale: Sold) -> Range:
    return Range(min(prices.low, sale.price), max(prices.high, sale.price))


class Summary(TypedDict):
    count: int
    skus: list[str]


EMPTY_SUMMARY: Summary = {"count": 0, "skus": []}


@case(Summary, lambda: EMPTY_SUMMARY)
def constant_as_initial_state(summary: Summary, sale: Sold) -> Summary:
    summary["count"] += 1
    summary["skus"].append(sale.sku)
    return summary


@case(Summary, lambda: EMPTY_SUMMARY, refusal=r"at \$.skus is a constant")
def shallow_copy_of_a_constant(summary: Summary, sale: Sold) -> Summary:
    if not sale.quantity:
        return EMPTY_SUMMARY.copy()
    summary["skus"].append(sale.sku)
    return summary


# The same cart in each library. The functions below use only what these classes have in common.


class StructLine(msgspec.Struct):
    price: Decimal
    quantity: int = 0


class StructCart(msgspec.Struct, dict=True):
    lines: dict[str, StructLine] = {}
    total: Decimal = Decimal(0)
    customers: set[int] = set()
    size: Size = Size.SMALL
    due: datetime | None = None
    last: StructLine | None = None

    @cached_property
    def quantity(self) -> int:
        return sum(line.quantity for line in self.lines.values())


@dataclass
class DataclassLine:
    price: Decimal
    quantity: int = 0


@dataclass
class DataclassCart:
    lines: dict[str, DataclassLine] = field(default_factory=dict)
    total: Decimal = Decimal(0)
    size: Size = Size.SMALL
    due: datetime | None = None
    last: DataclassLine | None = None

    @cached_property
    def quantity(self) -> int:
        return sum(line.quantity for line in self.lines.values())


@attrs.define
class AttrsLine:
    price: Decimal
    quantity: int = 0


@attrs.define
class AttrsCart:
    lines: dict[str, AttrsLine] = attrs.Factory(dict)
    total: Decimal = Decimal(0)
    size: Size = Size.SMALL
    due: datetime | None = None
    last: AttrsLine | None = None

    @cached_property
    def quantity(self) -> int:
        return sum(line.quantity for line in self.lines.values())


class PydanticLine(pydantic.BaseModel):
    price: Decimal
    quantity: int = 0


class PydanticCart(pydantic.BaseModel):
    lines: dict[str, PydanticLine] = {}
    total: Decimal = Decimal(0)
    size: Size = Size.SMALL
    due: datetime | None = None
    last: PydanticLine | None = None

    @cached_property
    def quantity(self) -> int:
        return sum(line.quantity for line in self.lines.values())


def add_carts(library: str, cart_type: Any, line_type: Any) -> None:
    def cart(state: Any, sale: Sold) -> Any:
        if sale.quantity:
            state.lines.setdefault(sale.sku, line_type(price=sale.price)).quantity += sale.quantity
        else:
            state.lines.pop(sale.sku, None)
        state.total = sum((line.price * line.quantity for line in state.lines.values()), Decimal(0))
        state.size = Size.LARGE if state.total > 20 else Size.SMALL
        state.due = sale.at + timedelta(days=1)
        return state

    def sum_without_a_start(state: Any, sale: Sold) -> Any:
        cart(state, sale)
        state.total = sum(line.price for line in state.lines.values())
        return state

    def local_deadline(state: Any, sale: Sold) -> Any:
        state.due = state.due + timedelta(hours=2) if state.due else sale.at.astimezone(BERLIN)
        return state

    def shared_last_line(state: Any, sale: Sold) -> Any:
        cart(state, sale)
        state.last = state.lines.get(sale.sku, state.last)
        return state

    def cached_quantity(state: Any, sale: Sold) -> Any:
        cart(state, sale)
        state.size = Size.LARGE if state.quantity > 5 else Size.SMALL
        return state

    refusals = {
        cart: "",
        sum_without_a_start: r"'int' at \$.total would read back as 'Decimal'; convert it",
        local_deadline: r"at \$.due would read back without its time zone; convert it to UTC",
        shared_last_line: r"at \$.lines.jam is the same object as at \$.last; copy it",
        cached_quantity: r"at \$ would read back without its attribute 'quantity'; declare it as a field",
    }
    for apply, refusal in refusals.items():
        CASES[f"{library}_{apply.__name__}"] = Case(lambda: cart_type(), apply, cart_type, refusal, "")  # noqa: PLW0108 - hides the optional arguments


add_carts("struct", StructCart, StructLine)
add_carts("dataclass", DataclassCart, DataclassLine)
add_carts("attrs", AttrsCart, AttrsLine)
add_carts("pydantic", PydanticCart, PydanticLine)

# Structs


class Open(msgspec.Struct, frozen=True, tag=True):
    quantity: int


class Closed(msgspec.Struct, frozen=True, tag=True):
    pass


CLOSED = Closed()


@case(Open | Closed, lambda: CLOSED)
def struct_union_with_a_frozen_constant(state: Open | Closed, sale: Sold) -> Open | Closed:
    if not sale.quantity:
        return CLOSED
    return Open(sale.quantity + (state.quantity if isinstance(state, Open) else 0))


@case(StructCart, refusal=r"'str' at \$.size would read back as 'Size'")
def struct_with_the_value_of_an_enum(cart: Any, _: Sold) -> Any:
    cart.size = "large" if cart.size is Size.SMALL else "small"
    return cart


@case(StructCart, limit="a set's order")
def struct_with_the_first_of_a_set(cart: StructCart, sale: Sold) -> StructCart:
    cart.total += next(iter(cart.customers), 0)
    cart.customers.add(sale.customer)
    return cart


class Fee(msgspec.Struct):
    count: int = 0
    amount: Decimal = 0
    text: str = ""


@case(Fee, refusal=r"'dict' at \$ would read back as 'Fee'")
def struct_from_a_dict_with_a_mistyped_default(fee: Fee, _: Sold) -> Any:
    return {"count": fee.count + 1, "text": fee.text[-20:] + f"{fee.amount / 2},"}


class Tally(msgspec.Struct):
    text: str = ""
    rates: tuple[float, ...] = msgspec.field(default_factory=list)


@case(Tally, refusal=r"'dict' at \$ would read back as 'Tally'")
def struct_from_a_dict_with_a_mistyped_factory(tally: Tally, _: Sold) -> Any:
    return {"text": f"{tally.text[-20:]}{tally.rates}"}


# Dataclasses


@dataclass(frozen=True)
class Money:
    amount: Decimal = Decimal(0)
    currency: str = "EUR"


@dataclass(frozen=True)
class Prices:
    first: Money | None = None
    history: tuple[Money, ...] = ()


@case(Prices)
def dataclass_with_a_shared_frozen_item(prices: Prices, sale: Sold) -> Prices:
    money = Money(sale.price)
    return dataclasses.replace(prices, first=prices.first or money, history=(*prices.history[-2:], money))


NO_LINE = DataclassLine(Decimal(0))


@case(DataclassCart, refusal=r"at \$.last is a constant")
def dataclass_with_a_mutable_constant(cart: DataclassCart, sale: Sold) -> DataclassCart:
    if cart.last and sale.quantity:
        cart.last.quantity += sale.quantity
    else:
        cart.last = NO_LINE
    return cart


@dataclass
class Ledger:
    amounts: list[int] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.balance = sum(self.amounts)


@case(Ledger)
def dataclass_with_a_derived_attribute(ledger: Ledger, sale: Sold) -> Ledger:
    return Ledger([*ledger.amounts[-2:], ledger.balance % 7 + sale.quantity])


@case(Ledger, refusal="its attribute 'balance'")
def dataclass_with_a_stale_attribute(ledger: Ledger, sale: Sold) -> Ledger:
    ledger.amounts.append(ledger.balance % 7 + sale.quantity)
    return ledger


# attrs


@attrs.define
class Meter:
    _reading: int = 0

    def add(self, quantity: int) -> "Meter":
        self._reading += quantity
        return self


@case(Meter)
def attrs_with_a_private_field(meter: Meter, sale: Sold) -> Meter:
    return meter.add(sale.quantity)


@attrs.frozen
class Streak:
    length: int = 0


NO_STREAK = Streak()


@case(Streak)
def attrs_with_a_frozen_constant(streak: Streak, sale: Sold) -> Streak:
    return attrs.evolve(streak, length=streak.length + 1) if sale.quantity else NO_STREAK


# pydantic


class Profile(pydantic.BaseModel, frozen=True):
    sku: str = "none"
    orders: int = 0
    changed_fields: int = 0


NO_PROFILE = Profile()


@case(Profile)
def pydantic_with_a_frozen_constant(profile: Profile, sale: Sold) -> Profile:
    return profile.model_copy(update={"sku": sale.sku, "orders": profile.orders + 1}) if sale.quantity else NO_PROFILE


@case(Profile, limit="`model_fields_set`")
def pydantic_with_fields_set(profile: Profile, _: Sold) -> Profile:
    return Profile(changed_fields=len(profile.model_fields_set))


class Window(pydantic.BaseModel):
    quantities: deque[int] = deque()


@case(Window, limit="a deque's `maxlen`")
def pydantic_with_a_bounded_deque(window: Window, sale: Sold) -> Window:
    if not window.quantities:
        window.quantities = deque(maxlen=3)
    window.quantities.append(sale.quantity)
    return window
