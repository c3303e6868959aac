"""Generated types and values: each value reads back identical, is converted without loss, or is rejected."""

import dataclasses
import datetime as dt
import enum
import json
from collections import OrderedDict
from decimal import Decimal
from types import GenericAlias
from typing import Any, NamedTuple
from uuid import UUID

import attrs
import msgspec
import pydantic
import pytest
from hypothesis import event, example, given, strategies as st

from journal._base.codec.errors import TypeMismatchError, ValueRejectedError
from journal._base.codec.payloads import Codec
from journal._base.support.sizes import VALUE_BYTES_MAX, VALUE_DEPTH_MAX


class Suit(enum.StrEnum):
    HEARTS = "hearts"


class Level(enum.IntEnum):
    LOW = 1


class Declared(NamedTuple):
    """A type, its valid values, and similar values in which any part may be wrong."""

    annotation: Any
    valid: st.SearchStrategy[Any]
    similar: st.SearchStrategy[Any]


texts = st.text('[]{}"\\,:1aé', max_size=4)
SCALARS: dict[Any, st.SearchStrategy[Any]] = {
    bool: st.booleans(),
    int: st.integers(0, 2) | st.integers(),
    float: st.sampled_from([1.0, 0.5]) | st.floats(allow_nan=False, allow_infinity=False),
    str: texts,
    bytes: texts.map(str.encode),
    Decimal: st.decimals(-2, 2, places=1),
    UUID: st.uuids(),
    dt.datetime: st.datetimes(timezones=st.sampled_from([None, dt.UTC])),
    Suit: st.just(Suit.HEARTS),
    Level: st.just(Level.LOW),
}
scalars = st.one_of(st.none(), *SCALARS.values())
json_values = st.recursive(
    st.one_of(st.none(), *(SCALARS[cls] for cls in (bool, int, float, str))),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=6,
)
anything = st.recursive(
    scalars | st.sampled_from([float("inf"), "hearts", 2**53 + 1]) | st.sets(scalars, max_size=2),
    lambda inner: st.lists(inner, max_size=2) | st.tuples(inner) | st.dictionaries(scalars, inner, max_size=2),
    max_leaves=3,
)
leaves = {cls: Declared(cls, values, values | json_values | anything) for cls, values in SCALARS.items()}
FIELDS = ("a", "b")


def collection(cls: Any, item: Declared) -> Declared:
    annotation = GenericAlias(cls, (item.annotation, ...) if cls is tuple else item.annotation)
    similar = st.lists(scalars | item.valid if cls in (set, frozenset) else item.similar, max_size=2)
    return Declared(
        annotation, st.lists(item.valid, max_size=2).map(cls), similar | similar.map(cls) | similar.map(tuple)
    )


def mapping(key: Any, item: Declared) -> Declared:
    similar = st.dictionaries(SCALARS[key] | texts | SCALARS[int], item.similar, max_size=2)
    valid = st.dictionaries(SCALARS[key], item.valid, max_size=2)
    return Declared(GenericAlias(dict, (key, item.annotation)), valid, similar | similar.map(OrderedDict))


def model(library: str, name: str, items: list[Declared]) -> Declared:
    fields = dict(zip(FIELDS, items, strict=False))
    hints = {field: item.annotation for field, item in fields.items()}
    cls: Any
    if library == "pydantic":
        cls = pydantic.create_model(name, **hints)
    elif library == "msgspec":
        cls = msgspec.defstruct(name, list(hints.items()))
    else:
        decorate: Any = attrs.define if library == "attrs" else dataclasses.dataclass
        cls = decorate(type(name, (), {"__annotations__": hints}))
    create = getattr(cls, "model_construct", cls)
    valid = st.fixed_dictionaries({field: item.valid for field, item in fields.items()})
    similar = st.fixed_dictionaries({field: item.similar for field, item in fields.items()})
    return Declared(
        cls,
        valid.map(lambda values: create(**values)),
        similar | similar.map(lambda values: create(**values)) | valid.map(lambda values: {**values, "extra": 1}),
    )


def union(one: Declared, other: Declared) -> Declared:
    return Declared(
        one.annotation | other.annotation | None, one.valid | other.valid | st.none(), one.similar | other.similar
    )


def containers(inner: st.SearchStrategy[Declared]) -> st.SearchStrategy[Declared]:
    return st.builds(collection, st.sampled_from([list, tuple]), inner) | st.builds(
        mapping, st.sampled_from([str, int, UUID, Suit]), inner
    )


scalar_types = st.sampled_from(list(leaves)).map(lambda cls: leaves[cls])
simple_types = st.one_of(
    scalar_types,
    st.just(Declared(Any, json_values, anything)),
    st.builds(collection, st.sampled_from([set, frozenset]), scalar_types),
)


def models(name: str, inner: st.SearchStrategy[Declared]) -> st.SearchStrategy[Declared]:
    def of(libraries: list[str], items: st.SearchStrategy[Declared]) -> st.SearchStrategy[Declared]:
        return st.builds(model, st.sampled_from(libraries), st.just(name), st.lists(items, min_size=1, max_size=2))

    # A pydantic model cannot contain a Struct or an attrs class.
    return of(["msgspec", "dataclasses", "attrs"], inner) | of(["pydantic"], simple_types | containers(simple_types))


types = st.recursive(
    simple_types,
    lambda inner: (
        containers(inner) | models("Model", inner) | st.builds(union, models("One", inner), models("Other", inner))
    ),
    max_leaves=5,
)


def children(value: Any) -> dict[Any, Any] | None:
    if isinstance(value, list | tuple):
        return dict(enumerate(value))
    if isinstance(value, dict):
        return value
    return {name: getattr(value, name) for name in FIELDS if hasattr(value, name)} or None


def exact(value: Any) -> Any:
    """Describe a value with its types, number spellings and map order."""
    if isinstance(value, set | frozenset):
        return type(value), set(map(exact, value))
    parts = children(value)
    return type(value), str(value) if parts is None else [(repr(key), exact(item)) for key, item in parts.items()]


def is_lossless(value: Any, decoded: Any) -> bool:
    """Judge a round trip independently of the codec."""
    if type(value) not in (type(decoded), int, float, str, list, dict):
        return False
    if isinstance(decoded, set | frozenset):
        return len(value) == len(decoded) and all(any(is_lossless(x, y) for y in decoded) for x in value)
    before, after = children(value), children(decoded)
    if before is not None and after is not None:
        return len(before) == len(after) and all(
            any(is_lossless(key, other) and is_lossless(before[key], after[other]) for other in after) for key in before
        )
    if type(value) is type(decoded):
        return str(value) == str(decoded)
    if isinstance(decoded, Decimal):
        return Decimal(str(value)) == decoded
    if isinstance(value, str):
        return value == str(msgspec.to_builtins(decoded)) or value.encode() == decoded
    return not isinstance(decoded, bool) and bool(value == decoded)


@given(types, st.data())
def test_value_of_the_declared_type_reads_back_identical(declared: Declared, data: st.DataObject) -> None:
    value, codec = data.draw(declared.valid), Codec()
    typed = codec.of(declared.annotation, "returns")

    stored, decoded = typed.dump(value, VALUE_BYTES_MAX)

    assert exact(decoded) == exact(typed.load(stored)) == exact(value)
    assert codec.fingerprint(decoded) == codec.fingerprint(value)
    assert codec.json.load(stored) == json.loads(stored)


@given(types | st.builds(union, types, types), st.data())
def test_any_value_is_preserved_or_rejected(declared: Declared, data: st.DataObject) -> None:
    value = data.draw(declared.similar)
    original = exact(value)
    typed = Codec().of(declared.annotation, "returns")

    try:
        stored, decoded = typed.dump(value, VALUE_BYTES_MAX)
    except ValueRejectedError as error:
        event("rejected")
        assert "$" in str(error)
    else:
        event("identical" if exact(decoded) == original else "converted")
        assert is_lossless(value, decoded)
        assert exact(typed.load(stored)) == exact(decoded)
    assert exact(value) == original


def with_decimals(value: Any) -> Any:
    """Return an equal value with its maps reversed and its numbers as decimals."""
    if isinstance(value, dict):
        return {key: with_decimals(value[key]) for key in reversed(value)}
    if isinstance(value, list):
        return list(map(with_decimals, value))
    return Decimal(value) if type(value) in (int, float) else value


@given(json_values | anything, anything)
def test_fingerprint_follows_equality(value: Any, other: Any) -> None:
    fingerprint = Codec().fingerprint

    assert fingerprint([1, value]) == fingerprint(with_decimals([1, value]))
    assert value == other or fingerprint(value) != fingerprint(other)


@given(texts, st.integers(VALUE_DEPTH_MAX - 2, VALUE_DEPTH_MAX + 2), st.booleans())
@example('"[[' * 20, VALUE_DEPTH_MAX, False)
@example("]\\", VALUE_DEPTH_MAX + 1, True)
def test_depth_limit_ignores_brackets_in_strings(text: str, depth: int, in_maps: bool) -> None:
    value: Any = text
    for _ in range(depth):
        value = {text: value} if in_maps else [text, value]

    if depth <= VALUE_DEPTH_MAX:
        assert Codec().json.dump(value, VALUE_BYTES_MAX)[1] == value
    else:
        with pytest.raises(ValueRejectedError, match="nested deeper"):
            Codec().json.dump(value, VALUE_BYTES_MAX)


@given(types, json_values.map(msgspec.json.encode) | texts.map(str.encode) | st.binary(max_size=20))
def test_load_raises_only_documented_errors(declared: Declared, stored: bytes) -> None:
    try:
        Codec().of(declared.annotation, "returns").load(stored)
    except TypeMismatchError:
        json.loads(stored)
    except msgspec.DecodeError:
        with pytest.raises((msgspec.DecodeError, UnicodeDecodeError)):
            msgspec.json.decode(stored)
