"""Large containers are checked by columns, which must give the bytes and errors of a check of each item."""

import enum
import random
import sys
from collections import deque
from typing import Any

import msgspec
import pydantic
import pytest

from journal._base.codec import depth, encoding
from journal._base.codec.columns import MANY_ITEMS
from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.payloads import Codec
from journal._base.support.sizes import VALUE_BYTES_MAX, VALUE_DEPTH_MAX

CODEC = Codec()


class Item(pydantic.BaseModel, extra="allow"):
    content: Any = None


class Cart(pydantic.BaseModel):
    items: Any


class Hidden(pydantic.BaseModel):
    content: int = pydantic.Field(default=1, exclude=True)


class Line(msgspec.Struct):
    content: Any


class Corner(enum.Enum):
    ORIGIN = frozenset({0})


class SecretModel(pydantic.BaseModel):
    def get_secret_value(self) -> str:
        return "password"


class ListWithFields(list[Any]):
    __attrs_attrs__ = ()


def nested(value: Any, levels: int) -> Any:
    for _ in range(levels):
        value = [value]
    return value


def outcomes(items: Any) -> list[Any]:
    """Return what the codec makes of some items, alone and in a pydantic model."""
    results: list[Any] = []
    for annotation, value in (Any, items), (Cart, Cart(items=items)):
        try:
            results.append(depth.check_shape(value, is_stored=True))
            results.append(encoding.Encoder(None, is_stored=True).to_json(value))
            results.append(CODEC.of(annotation, "returns").dump(value, VALUE_BYTES_MAX)[0])
        except ValueRejectedError as error:
            results.append(str(error))
    return results


def assert_same_without_columns(items: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    by_columns = outcomes(items)
    for module in depth, encoding:
        monkeypatch.setattr(module, "MANY_ITEMS", sys.maxsize)
    assert by_columns == outcomes(items)


ODD_ITEMS = {
    "ordinary": {"name": "é", "sizes": [1, 2.5, None]},
    "NaN": [float("nan")],
    "surrogate": ["\ud800"],
    "surrogate in a key": {"\ud800": 1},
    "null key": {None: 1},
    "tuple key": {(1,): 1},
    "tuple": [(1, 2)],
    "set": {8, 1, 16},
    "enum of a set": Corner.ORIGIN,
    "unset field": Item(),
    "excluded field": Hidden(),
    "secret": Item(content=pydantic.SecretStr("password")),
    "secret in an extra field": Item.model_validate({"content": 1, "token": pydantic.SecretStr("password")}),
    "secret in a deque": deque([pydantic.SecretStr("password")]),
    "secret in a subclass of list": ListWithFields([pydantic.SecretStr("password")]),
    "secret with fields": SecretModel(),
    "too deep": nested(1, VALUE_DEPTH_MAX),
}


@pytest.mark.parametrize("container", [list, tuple, dict])
@pytest.mark.parametrize("name", ODD_ITEMS)
def test_one_odd_item_among_many_is_treated_as_it_is_without_columns(
    name: str, container: type, monkeypatch: pytest.MonkeyPatch
) -> None:
    items: list[Any] = [{"number": number} for number in range(MANY_ITEMS)]
    items.insert(random.Random(name).randrange(MANY_ITEMS), ODD_ITEMS[name])
    value = {str(index): item for index, item in enumerate(items)} if container is dict else container(items)
    assert_same_without_columns(value, monkeypatch)


@pytest.mark.parametrize("levels", range(VALUE_DEPTH_MAX - 4, VALUE_DEPTH_MAX + 1))
def test_many_items_near_the_depth_limit_are_treated_as_they_are_without_columns(
    levels: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert_same_without_columns(nested([[1]] * MANY_ITEMS, levels), monkeypatch)


@pytest.mark.parametrize(
    "item, problem",
    [
        (Line("x" * 100_000), "bytes of text"),
        ({"x" * 100_000: 1}, "bytes of text"),
        ([[0] * 2_000] * 2_000, "parts"),
    ],
    ids=["text", "key", "parts"],
)
def test_many_references_to_one_large_item_are_rejected_before_encoding(item: Any, problem: str) -> None:
    with pytest.raises(ValueRejectedError, match=f"too large: it has over [0-9,]+ {problem}"):
        CODEC.json.dump([item] * 2_000, VALUE_BYTES_MAX)


@pytest.mark.parametrize("prefix", [b"", b'"\\""'], ids=["alone", "after an escaped quote"])
def test_a_flat_object_counts_as_one_level_of_json_text(prefix: bytes) -> None:
    depth.check_json_depth(prefix + b"[" * (VALUE_DEPTH_MAX - 1) + b"{}" * MANY_ITEMS)
    with pytest.raises(ValueRejectedError, match="nested deeper"):
        depth.check_json_depth(prefix + b"[" * VALUE_DEPTH_MAX + b"{}")
