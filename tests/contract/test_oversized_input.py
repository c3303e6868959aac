"""Input that would exhaust the memory, or never end, is refused before that happens."""

import dataclasses
import itertools
from collections import OrderedDict
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import msgspec
import pydantic
import pytest

from journal import Journal, Transaction
from journal.errors import InvalidOperationError
from tests.support.stubs import unused

pytestmark = pytest.mark.lmdb

MEGABYTE = "x" * 10**6


class StructPair(msgspec.Struct):
    left: Any
    right: Any


@dataclasses.dataclass
class DataclassPair:
    left: Any
    right: Any


class PydanticPair(pydantic.BaseModel):
    left: Any
    right: Any


PAIRS: dict[str, Callable[[Any], Any]] = {
    "list": lambda part: [part, part],
    "tuple": lambda part: (part, part),
    "dict": lambda part: {"left": part, "right": part},
    "dict subclass": lambda part: OrderedDict(left=part, right=part),
    "struct": lambda part: StructPair(part, part),
    "dataclass": lambda part: DataclassPair(part, part),
    "pydantic": lambda part: PydanticPair(left=part, right=part),
}


def nested_pairs(kind: str, levels: int) -> Any:
    value = 1
    for _ in range(levels):
        value = PAIRS[kind](value)
    return value


def ignore(tx: Transaction, value: Any) -> None:
    pass


@pytest.mark.parametrize("kind", PAIRS)
def test_forty_nested_pairs_of_one_part_are_refused(j: Journal, kind: str) -> None:
    value = nested_pairs(kind, 40)

    with pytest.raises(InvalidOperationError, match="over 16,777,216 parts"):
        j.append("s", value, op_id="1")
    with pytest.raises(TypeError, match="over 16,777,216 parts"):
        j.execute(ignore, value, key="1")
    with pytest.raises(TypeError, match="over 16,777,216 parts"):
        j.effect("k", run=unused(), request=value)

    assert j.head() == 0


def test_long_text_that_is_shared_a_million_times_is_refused_before_it_is_hashed(j: Journal) -> None:
    value: list[Any] = ["x" * 10_000]
    for _ in range(20):
        value = [value, value]

    with pytest.raises(TypeError, match="bytes of text"):
        j.execute(ignore, value, key="1")


def test_value_with_shared_parts_is_stored_in_full(j: Journal) -> None:
    value = nested_pairs("dict", 8)

    j.append("s", value, op_id="1")

    assert [event.data for event in j.read("s")] == [value]


@dataclasses.dataclass
class Node:
    children: list["Node"]
    parent: "Node | None" = dataclasses.field(default=None, compare=False)


def test_request_may_have_cycles_through_fields_that_are_not_compared(j: Journal) -> None:
    root = Node([])
    root.children += [Node([], root), Node([], root)]

    assert j.run_effect("k", lambda: "sent", request=root, idempotent="forever") == "sent"


@pytest.mark.parametrize(
    "value",
    [[MEGABYTE] * 900, dict.fromkeys(map(str, range(900)), MEGABYTE), [{MEGABYTE: 1}] * 900],
    ids=["items", "values", "keys"],
)
def test_event_of_900_megabytes_is_refused_without_being_encoded(j: Journal, value: Any) -> None:
    with pytest.raises(InvalidOperationError, match="over 100,000,000 bytes of text"):
        j.append("s", value, op_id="1")


def append_900_megabytes(tx: Transaction) -> None:
    for _ in range(900):
        tx.append("s", MEGABYTE)


def schedule_900_megabytes(tx: Transaction) -> None:
    for _ in range(900):
        tx.schedule("s", MEGABYTE, after=timedelta(days=1))


def events(count: int, data: Any) -> Iterator[tuple[str, Any]]:
    return ((str(number), data) for number in range(count))


WRITES: dict[str, Callable[[Journal], object]] = {
    "append_all": lambda j: j.append_all("s", events(900, MEGABYTE)),
    "append_across": lambda j: j.append_across(("s", *event) for event in events(900, MEGABYTE)),
    "command": lambda j: j.execute(append_900_megabytes, key="1"),
    "timers": lambda j: j.execute(schedule_900_megabytes, key="1"),
}


@pytest.mark.slow
@pytest.mark.parametrize("write", WRITES)
def test_write_of_900_megabytes_is_refused_at_the_event_that_passes_the_limit(j: Journal, write: str) -> None:
    with pytest.raises(ValueError, match=r"limited to 100 MB.* at event 100\. Split it"):
        WRITES[write](j)

    assert j.head() == 0


@pytest.mark.slow
def test_actor_counts_for_each_event_of_a_write(j: Journal) -> None:
    with pytest.raises(ValueError, match="limited to 100 MB"):
        j.append_all("s", events(25_000, 1), actor="a" * 4_000)


@pytest.mark.slow
def test_endless_batch_is_refused(j: Journal) -> None:
    with pytest.raises(ValueError, match=r"250,000 events.* at event 250,001"):
        j.append_all("s", itertools.repeat(("1", 1)))
