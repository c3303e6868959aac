"""Commands and requests with values of many types. If the digest of one changes, its repeat becomes a conflict."""

import dataclasses
import enum
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any, Generic, NamedTuple, TypedDict, TypeVar
from collections.abc import Mapping, Sequence
from uuid import UUID

import attrs
import msgspec
import pydantic

import journal
from common import LOCATION, OPTIONS, kill, send

T = TypeVar("T")
EAST = timezone(timedelta(hours=2))


class Colour(enum.Enum):
    RED = "red"


class Size(enum.StrEnum):
    LARGE = "large"


class Level(enum.IntEnum):
    HIGH = 3


class Point(NamedTuple):
    x: int
    y: float


class Row(TypedDict):
    day: date


@dataclasses.dataclass
class Line:
    item: str
    price: Decimal = Decimal("1.10")
    remark: str = dataclasses.field(default="", compare=False)


@attrs.define
class Address:
    city: str


class Plain(msgspec.Struct, rename="camel"):
    first_name: str
    age: int | msgspec.UnsetType = msgspec.UNSET


class Tagged(msgspec.Struct, tag="tagged"):
    lines: list[Line]


class Invoice(pydantic.BaseModel):
    total: Decimal
    file: PurePosixPath
    due: date | None = None


class Box(pydantic.BaseModel, Generic[T]):
    content: T


def enc_hook(value):
    if isinstance(value, complex):
        return [value.real, value.imag]
    raise NotImplementedError


def dec_hook(kind, value):
    if kind is complex:
        return complex(*value)
    raise NotImplementedError


STORED = {
    "json": (Any, {"b": [None, True, 1, 2.0, -0.0, 0.1, 1e22, 1e-7, -(2**63)], "a": {}, "\xe9": '"\n\U0001f600'}),
    "float": (float, 3),
    "long": (str, "x" * 17_000),
    "bytes": (tuple[bytes, bytearray], (b"\0\xff", bytearray(b"a"))),
    "decimals": (list[Decimal], [Decimal(text) for text in ("1.00", "0.5", "-0.10", "1e30")]),
    "uuid": (UUID, UUID(int=7)),
    "date": (date, date(2026, 2, 3)),
    "datetimes": (list[datetime], [datetime(2026, 2, 3, 4, 5, 6, 7, zone) for zone in (None, UTC, EAST)]),
    "times": (list[time], [time(4, 5), time(4, 5, tzinfo=EAST)]),
    "timedelta": (timedelta, timedelta(days=1, microseconds=5)),
    "sets": (tuple[set[str], frozenset[int]], ({"b", "a"}, frozenset({10, 9}))),
    "map": (dict[int, str], {9: "a", 10: "b"}),
    "abstract": (Mapping[str, Sequence[int]], {"a": [1, 2]}),
    "enums": (tuple[Colour, Size, Level], (Colour.RED, Size.LARGE, Level.HIGH)),
    "named_tuple": (Point, Point(1, 2.5)),
    "typed_dict": (Row, {"day": date(2026, 2, 3)}),
    "dataclass": (Line, Line("tea", remark="loose")),
    "dict_for_model": (Line, {"item": "tea"}),
    "attrs": (Address, Address("Oslo")),
    "struct": (Plain, Plain("Ann")),
    "tagged": (Tagged, Tagged([Line("tea")])),
    "pydantic": (Invoice, Invoice(total="12.10", file="a/b")),
    "generic": (Box[int], Box[int](content=1)),
    "union": (list[Line | Address | None], [Line("tea"), Address("Oslo"), None]),
    "hook": (complex, 1 + 2j),
}


def store(tx, name, value):
    tx.append("values", name)


def call_with(j, name, value):
    j.effect(name, run=lambda: send(name), request=value)
    (event,) = j.execute(store, name, value, key=name)
    return event.repeated


def call_all():
    with journal.open(LOCATION, enc_hook=enc_hook, dec_hook=dec_hook, **OPTIONS) as j:
        return {name: call_with(j, name, value) for name, (_, value) in STORED.items()}


def start():
    call_all()
    kill()


def finish():
    return call_all()
