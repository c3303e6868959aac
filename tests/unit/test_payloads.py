"""Round trips, conversions, rejections, fingerprints and schema hashes."""

import dataclasses
import datetime as dt
import enum
import hashlib
from collections import OrderedDict, defaultdict
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

from journal._base.codec.errors import TypeMismatchError, ValueRejectedError
from journal._base.codec.payloads import Codec

T = TypeVar("T")
SECRET = "ann@example.com"
NOON = dt.datetime(2024, 1, 1, 12, tzinfo=dt.UTC)
CET = dt.timezone(dt.timedelta(hours=1))
CODEC = Codec()


class Suit(enum.StrEnum):
    HEARTS = "hearts"
    SPADES = "spades"


@dataclasses.dataclass(frozen=True)
class Deposit:
    cents: int


@attrs.frozen
class Withdrawal:
    cents: int


class Fee(pydantic.BaseModel, frozen=True, extra="forbid"):
    cents: int


class LateFee(Fee, frozen=True):
    pass


class Box(msgspec.Struct, Generic[T], rename="camel", frozen=True):
    the_item: T


class Row(msgspec.Struct, array_like=True, tag=True):
    fee: Fee


class Pair(NamedTuple):
    fee: Fee
    note: str = ""


class Bill(TypedDict):
    fee: Fee


@dataclasses.dataclass
class Tree:
    children: "list[Tree | Fee]"
    size: int = dataclasses.field(init=False, default=0)


@dataclasses.dataclass
class Traced:
    trace: Any = dataclasses.field(compare=False)


@attrs.define
class Private:
    _cents: int


class Sparse(msgspec.Struct, frozen=True, omit_defaults=True):
    items: tuple[int, ...] = (1, 2)


class Account(pydantic.BaseModel):
    user_id: int = pydantic.Field(default=0, alias="userId")
    keys: dict[str, list[str]] = {}
    files: set[Path] = set()
    site: pydantic.HttpUrl | None = None
    balance: Decimal = Decimal(0)
    hidden: int = pydantic.Field(default=0, exclude=True)


class Asymmetric(pydantic.BaseModel):
    name: str = pydantic.Field(validation_alias="in", serialization_alias="out")


class Message(pydantic.BaseModel, extra="allow"):
    role: Literal["assistant"] = "assistant"
    refusal: str | None = None


class Prompt(pydantic.BaseModel):
    role: Literal["user"] = "user"


@pydantic.dataclasses.dataclass
class Positive:
    number: pydantic.PositiveInt


class Validated(msgspec.Struct):
    email: str

    def __post_init__(self) -> None:
        raise ValueError(f"Expected `{self.email}`")


class Money:
    """Has no `__eq__`."""

    def __init__(self, cents: int) -> None:
        self.cents = cents


class Wallet(pydantic.BaseModel):
    money: Annotated[Money, pydantic.PlainValidator(Money), pydantic.PlainSerializer(lambda money: money.cents)]


Entry = Deposit | Withdrawal | Fee
FeeId = NewType("FeeId", Fee)
Numbers = pydantic.RootModel[list[int]]
FEE = Fee(cents=1)
ACCOUNT_JSON = {"userId": 1, "keys": {"a": [SECRET]}, "files": ["a"], "site": "https://a.example/", "balance": "1.50"}
ACCOUNT = Account.model_validate(ACCOUNT_JSON)


def dump(annotation: Any, value: Any, codec: Codec = CODEC) -> tuple[bytes, Any]:
    return codec.of(annotation, "returns").dump(value, 10_000)


@pytest.mark.parametrize(
    "annotation, value",
    [
        (Any, {"z": [1, 1.0, True, -0.0, 2**80], "a": None}),
        (dict[int, Decimal], {7: Decimal("1.50"), 2: Decimal(1)}),
        (list[Entry], [Deposit(1), Withdrawal(1), FEE]),
        (list[Fee | LateFee | dict[str, int] | None], [FEE, LateFee(cents=1), {"cents": 1}, None]),
        (Box[dict[UUID, Entry]], Box({UUID(int=1): Withdrawal(1)})),
        (tuple[frozenset[Entry], tuple[Fee, ...]], (frozenset({FEE}), (FEE, FEE))),
        (tuple[Row, Pair, Bill, FeeId], (Row(FEE), Pair(FEE), {"fee": FEE}, FEE)),
        (list[Fee | int | float], [1, 1.0]),
        (Tree, Tree([Tree([FEE])])),
        (Private, Private(1)),
        (Account, ACCOUNT),
        (Asymmetric, Asymmetric.model_validate({"in": "a"})),
        (Message | Fee, Message.model_validate({"usage": {"tokens": 1}})),
        (Numbers | Fee, Numbers([1])),
        (Box[pydantic.HttpUrl], Box(pydantic.HttpUrl("https://a.example/"))),
        (Positive, Positive(1)),
        (Annotated[int, []], 1),
    ],
)
def test_value_reads_back_identical(annotation: Any, value: Any) -> None:
    data, decoded = dump(annotation, value)

    assert decoded == CODEC.of(annotation, "returns").load(data) == value
    assert repr(decoded) == repr(value)
    assert CODEC.fingerprint(decoded) == CODEC.fingerprint(value)


@pytest.mark.parametrize(
    "annotation, value, expected",
    [
        (Box[float], Box(1), Box(1.0)),
        (Box[Decimal], {"theItem": 0.1}, Box(Decimal("0.1"))),
        (dict[int, Suit], {"7": "hearts"}, {7: Suit.HEARTS}),
        (set[float], [1], {1.0}),
        (dt.datetime, "2024-01-01T12:00:00.000+00:00", NOON),
        (Account, ACCOUNT_JSON, ACCOUNT),
        (Asymmetric, {"in": "a"}, Asymmetric.model_validate({"in": "a"})),
        (Numbers, [1], Numbers([1])),
        (Row, ["Row", {"cents": 1}], Row(FEE)),
        (Sparse | Deposit, {"cents": 1}, Deposit(1)),
        (Entry, {"$type": "Withdrawal", "cents": 1}, Withdrawal(1)),
    ],
)
def test_plain_json_is_converted(annotation: Any, value: Any, expected: Any) -> None:
    assert repr(dump(annotation, value)[1]) == repr(expected)


@pytest.mark.parametrize(
    "annotation, value, message",
    [
        (Any, {"total": Decimal(1)}, "'Decimal' at $.total would read back as 'str'; declare"),
        (Any, {SECRET: [object()]}, "'object' at $[...][0] is not JSON serializable"),
        (Any, [Suit.HEARTS], "'Suit' at $[0]"),
        (Any, {Suit.HEARTS: 1}, "key of type 'Suit'"),
        (Any, {(1, 2): 1}, "key of type 'tuple'"),
        (Any, [SECRET + "\ud800"], "$[0] contains a lone surrogate"),
        (Any, SECRET * 1_000, "the limit is 10000"),
        (dict, {7: 900}, "such as dict[int, int]"),
        (dict[int, int], {7: 1, "7": 1}, "keys that would be merged"),
        (dict[str, int], defaultdict(int), "'defaultdict' at $"),
        (Box[Any], Box([(1, 2)]), "'tuple' at $.the_item[0]"),
        (Box[str], Box(Suit.HEARTS), "'Suit' at $.the_item"),
        (Box[bytes], Box(bytearray(b"a")), "'bytearray' at $.the_item"),
        (Traced, Traced(NOON), "'datetime' at $.trace"),
        (set[str], {Suit.HEARTS}, "'Suit' at $[...]"),
        (set[int], [1, 1], "different number of items"),
        (float, 2**53 + 1, "different content"),
        (dt.datetime, "2024-01-01T12:00:00.123456789Z", "different content"),
        (Deposit, {"cents": 1, "email": SECRET}, "$.email would be lost"),
        (Deposit, Withdrawal(1), "would read back as 'Deposit'"),
        (Fee, LateFee(cents=1), "would read back as 'Fee'"),
        (Fee, {"cents": True}, "'bool' at $.cents"),
        (list[Fee], [{"cents": SECRET}], "(int_parsing) at $[0].cents"),
        (Account, Account(hidden=1), "$.hidden would not read back equal"),
        (Positive, {"number": 0}, "(greater_than) at $.number"),
        (Annotated[list[Fee], msgspec.Meta(min_length=1)], [], "length >= 1"),
        (Bill, {}, "fields of Bill"),
        (Row, ["Column", {"cents": 1}], "fields of Row"),
        (Entry, {"cents": 1}, "ambiguous"),
        (Entry, {"$type": SECRET, "cents": 1}, "unknown class"),
        (list[Suit], [SECRET], "Invalid enum value at $[0]"),
        (Validated, {"email": SECRET}, "validation raised ValueError"),
        (msgspec.Raw, msgspec.Raw(b"1e999"), "'Raw'"),
    ],
    ids=lambda value: value[:30].encode() if isinstance(value, str) else "",
)
def test_rejection_gives_the_path_but_no_content(annotation: Any, value: Any, message: str) -> None:
    with pytest.raises(ValueRejectedError) as caught:
        dump(annotation, value)

    assert message in str(caught.value)
    assert SECRET not in repr(caught.value)


@pytest.mark.parametrize(
    "annotation, value, stored",
    [
        (set[frozenset[str]], {frozenset({x, "z"}) for x in "dbac"}, b'[["a","z"],["b","z"],["c","z"],["d","z"]]'),
        (Box[set[Suit]], Box(set(Suit)), b'{"theItem":["hearts","spades"]}'),
        (pydantic.RootModel[set[str]], list("edcba"), b'["a","b","c","d","e"]'),
    ],
)
def test_set_order_does_not_depend_on_the_hash_seed(annotation: Any, value: Any, stored: bytes) -> None:
    assert dump(annotation, value)[0] == stored


def test_class_name_is_stored_only_if_the_union_needs_it() -> None:
    assert dump(Entry, FEE)[0] == b'{"$type":"Fee","cents":1}'
    assert dump(Fee | None, FEE)[0] == b'{"cents":1}'
    assert dump(Message | Prompt, Prompt())[0] == b'{"role":"user"}'


def test_generated_default_is_stored() -> None:
    order = msgspec.defstruct("Order", [("id", UUID, msgspec.field(default_factory=uuid4))])

    data, decoded = dump(order, {})

    assert CODEC.of(order, "returns").load(data) == decoded


def test_optional_pydantic_field_stays_unset() -> None:
    assert "refusal" not in dump(Message, Message())[1].model_fields_set
    assert "refusal" in dump(Message, Message(refusal=None))[1].model_fields_set


def test_local_time_in_the_repeated_hour_keeps_its_instant() -> None:
    value = dt.datetime(2024, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))

    assert dump(dt.datetime, value)[1].isoformat() == "2024-10-27T02:30:00+01:00"


def test_hooked_class_without_equality_is_compared_by_its_encoding() -> None:
    codec = Codec(lambda money: money.cents, lambda cls, cents: cls(abs(cents)))

    assert dump(list[Money], [Money(1)], codec)[1][0].cents == 1
    with pytest.raises(ValueRejectedError, match=r"\$\[0\] would not read back equal"):
        dump(list[Money], [Money(-1)], codec)


def test_lossy_hook_is_rejected() -> None:
    with pytest.raises(ValueRejectedError, match="would not read back equal"):
        dump(Fraction, Fraction(1, 3), Codec(float, lambda cls, number: cls(number)))


@pytest.mark.parametrize("annotation", [Money, Box[list[Money]], Fee | Money, 7, "Fee"])
def test_unsupported_type_raises_type_error(annotation: Any) -> None:
    with pytest.raises(TypeError, match=r"^events=.* cannot be stored"):
        CODEC.of(annotation, "events")


@pytest.mark.parametrize("annotation", [Deposit, Fee, Entry])
def test_load_distinguishes_a_mismatch_from_invalid_json(annotation: Any) -> None:
    codec = CODEC.of(annotation, "returns")

    with pytest.raises(TypeMismatchError):
        codec.load(b"[]")
    for data in (b"[", b'"\xff"'):
        with pytest.raises(msgspec.DecodeError):
            codec.load(data)


EQUAL_VALUES: list[list[Any]] = [
    [0, -0.0, Decimal("-0.00")],
    [1, 1.0, Decimal("1.00")],
    [10.5, Decimal("10.50")],
    [Decimal("0.1"), Decimal("0.10")],
    [10**22, 1e22],
    [10**40 + 1, Decimal(10**40 + 1)],
    [Decimal("1e999999999"), Decimal("10e999999998")],
    ["hearts", Suit.HEARTS],
    [b"1", bytearray(b"1")],
    [{"é": 1, "b": [2.0]}, OrderedDict(b=[Decimal(2)], é=1)],
    [{1: 1, "a": 2}, {"a": 2, 1.0: 1}],
    [{1, 9}, frozenset([9, 1.0])],
    [NOON, NOON.astimezone(CET)],
    [NOON.timetz(), NOON.astimezone(CET).timetz()],
    [Traced(1), Traced(2)],
    [Sparse(), Sparse(tuple(range(1, 3)))],
    [ACCOUNT, Account.model_validate(ACCOUNT_JSON | {"balance": "1.5"})],
    *([value] for value in (None, True, False, float("nan"), float("inf"), 0.1, "10.5", "1", "MQ==", [1, 9], (1, 9))),
    *([value] for value in (Deposit(1), Withdrawal(1), FEE, {"cents": 1}, {"1": 1, "a": 2}, NOON.replace(tzinfo=None))),
    *([Wallet.model_validate({"money": cents})] for cents in (1, 2)),
    [Account.model_validate(ACCOUNT_JSON | {"keys": {"a": ["other"]}})],
]


def test_fingerprints_match_only_for_equal_values() -> None:
    groups = [{CODEC.fingerprint({"field": [value]}) for value in values} for values in EQUAL_VALUES]

    assert [values for values, group in zip(EQUAL_VALUES, groups, strict=True) if len(group) > 1] == []
    assert [values for values, group in zip(EQUAL_VALUES, groups, strict=True) if groups.count(group) > 1] == []


def test_canonical_form_is_stable() -> None:
    value = [{"b": 1.0, "a": 1e-7}, set("cab"), Decimal("0.10"), Deposit(1), {1: (b"a", NOON)}]
    form = (
        b'[{"a":1e-7,"b":1},set("a","b","c"),decimal(0,1,-1),object("Deposit",{"cents":1}),'
        b'map(1:tuple(bytes("YQ=="),instant("P19723DT43200S")))]'
    )

    assert CODEC.fingerprint(value) == hashlib.sha256(form).digest()[:16]


def test_schema_hash_depends_on_structure_but_not_on_class_names() -> None:
    def schema_hash(annotation: Any) -> bytes:
        return Codec().of(annotation, "type").schema_hash

    other_default = msgspec.defstruct("Sparse", [("items", tuple[int, ...], (3,))], omit_defaults=True)
    different = [Any, dict, Fee, Box[int], Box[float], Tree, Row, Pair, Bill, Account, Sparse, other_default, Suit]

    assert schema_hash(Deposit | None) == schema_hash(None | Withdrawal) == schema_hash(Fee | None)
    assert len(set(map(schema_hash, different))) == len(different)


def test_missing_pydantic_field_is_named() -> None:
    class Upload(pydantic.BaseModel):
        sha256: str

    with pytest.raises(TypeMismatchError, match=r"failed validation \(missing\) for field 'sha256'"):
        CODEC.of(Upload, "returns").load(b"{}")
