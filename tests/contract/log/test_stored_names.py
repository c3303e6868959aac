"""A stored name identifies one declared type, for decoding and for `upcast`."""

from collections.abc import Callable
from dataclasses import dataclass, make_dataclass
from typing import Any, Literal, Union

import attrs
import msgspec
import pydantic
import pytest

from journal import IdentityConflictError, Journal
from journal.errors import InvalidOperationError

Open = Callable[..., Journal]


class Paid(msgspec.Struct, tag="paid"):
    cents: int


class Closed(msgspec.Struct, tag="closed"):
    pass


@dataclass
class Noted:
    cents: int = 0


def model(name: str, kind: str, **fields: Any) -> Any:
    discriminator: Any = (Literal[kind], kind)
    return pydantic.create_model(name, kind=discriminator, cents=int, **fields)


def struct(name: str, kind: str) -> Any:
    return msgspec.defstruct(name, [("cents", int)], tag=kind)


def write(open_journal: Open, operation: Any, event: Any) -> None:
    with open_journal(events=operation) as j:
        j.append("ann", event, op_id=str(j.head()))


def read(open_journal: Open, operation: Any, **options: Any) -> list[Any]:
    with open_journal(events=operation, **options) as j:
        return [each.data for each in j.read()]


def test_two_structs_with_one_tag_are_refused(open_journal: Open) -> None:
    class Refunded(Paid):
        pass

    class Batch(msgspec.Struct):
        entries: list[Refunded | Paid]

    for operation in (Paid | Closed | Refunded, Batch):
        with pytest.raises(TypeError, match=r"Paid and Refunded have the same tag.*upcast=\{'Refunded'"):
            open_journal(events=operation)


@pytest.mark.parametrize("other", [Closed, Noted])
def test_refund_with_the_tag_of_a_payment_needs_an_upcast(open_journal: Open, other: Any) -> None:
    class Refunded(Paid, tag="refunded"):
        pass

    write(open_journal, Paid, Paid(9))
    write(open_journal, Any, {"$type": "Refunded", "type": "paid", "cents": 500})  # when both classes had this tag

    with pytest.raises(InvalidOperationError, match="Refunded"):
        read(open_journal, Paid | Refunded | other)
    for convert in (lambda old: Refunded(old["cents"]), lambda old: old | {"type": "refunded"}):
        assert read(open_journal, Paid | Refunded | other, upcast={"Refunded": convert}) == [Paid(9), Refunded(500)]


def test_old_release_does_not_read_a_subclass_with_an_inherited_discriminator(open_journal: Open) -> None:
    paid, closed = model("Paid", "paid"), model("Closed", "closed")
    refunded = pydantic.create_model("Refunded", __base__=paid)
    write(open_journal, paid | closed | refunded, refunded(cents=500))

    assert read(open_journal, paid | closed | refunded) == [refunded(cents=500)]
    with pytest.raises(InvalidOperationError, match="'Refunded'"):
        read(open_journal, paid | closed)


@pytest.mark.slow
def test_only_the_named_class_validates_an_event(open_journal: Open) -> None:
    validated = []

    class Event(pydantic.BaseModel):
        @pydantic.model_validator(mode="before")
        @classmethod
        def note(cls, data: Any) -> Any:
            validated.append(cls.__name__)
            return data

    types = [model(f"E{number}", f"e{number}", __base__=Event) for number in range(60)]
    write(open_journal, Union[*types], types[7](cents=1))
    validated.clear()

    read(open_journal, Union[*types])
    assert validated == ["E7"]


@pytest.mark.parametrize("declare", [model, struct])
def test_invalid_or_unknown_event_is_not_read_as_a_lenient_class(open_journal: Open, declare: Any) -> None:
    paid = declare("Paid", "paid")
    write(open_journal, paid, paid(cents=5))
    stricter = model("Paid", "paid", to=str) if declare is model else msgspec.defstruct("Paid", ["to"], tag="paid")

    with pytest.raises(InvalidOperationError, match="Paid"):
        read(open_journal, stricter | Noted)
    with pytest.raises(InvalidOperationError, match="'paid' is in neither"):
        read(open_journal, declare("Sent", "sent") | Noted)


@pytest.mark.parametrize("declare, field", [(model, "kind"), (struct, "type")])
def test_upcast_selects_a_name_whatever_else_is_in_the_union(open_journal: Open, declare: Any, field: str) -> None:
    old, new = declare("Old", "old"), declare("New", "new")
    for operation in (old, old | new, old | Noted):
        write(open_journal, operation, old(cents=5))

    for operation in (new, new | Noted):
        assert read(open_journal, operation, upcast={"old": lambda old: old | {field: "new"}}) == [new(cents=5)] * 3


def test_upcast_still_selects_a_discriminator_that_a_new_class_shares(open_journal: Open) -> None:
    paid = model("Paid", "paid")
    write(open_journal, paid, paid(cents=5))
    refunded = pydantic.create_model("Refunded", __base__=paid)
    write(open_journal, paid | refunded, refunded(cents=7))

    upcast = {"paid": paid.model_validate}
    assert read(open_journal, paid | refunded, upcast=upcast) == [paid(cents=5), refunded(cents=7)]


@pytest.mark.parametrize("annotation", [str, Literal["old", "new"]])
def test_upcast_does_not_select_an_ordinary_field(open_journal: Open, annotation: Any) -> None:
    listed = make_dataclass("Listed", [("type", annotation)])
    write(open_journal, listed | Noted, listed("old"))

    assert read(open_journal, listed | Noted, upcast={"old": pytest.fail}) == [listed("old")]


def test_upcast_that_keeps_the_name_and_would_change_new_events_is_an_error(open_journal: Open) -> None:
    write(open_journal, Paid, Paid(5))

    with pytest.raises(InvalidOperationError, match="leave current events unchanged"):
        read(open_journal, Paid, upcast={"paid": lambda old: old | {"cents": old["cents"] * 100}})


def test_tagged_struct_can_be_renamed_in_a_mixed_union(open_journal: Open) -> None:
    write(open_journal, Paid | Noted, Paid(5))
    renamed = struct("PaymentReceived", "paid")

    assert read(open_journal, renamed | Noted) == [renamed(5)]


class Order:
    @dataclass
    class Created:
        id: int


class User:
    @dataclass
    class Created:
        id: int


def test_classes_with_one_name_are_stored_under_their_qualified_names(open_journal: Open) -> None:
    with open_journal(events=Order.Created | User.Created) as j:
        j.append_all("ann", [("1", Order.Created(7)), ("2", User.Created(7))])
        assert [each.data for each in j.read()] == [Order.Created(7), User.Created(7)]
        with pytest.raises(IdentityConflictError):
            j.append("ann", User.Created(7), op_id="1")

    upcast = {"User.Created": lambda _: Noted()}
    assert read(open_journal, Order.Created | Noted, upcast=upcast) == [Order.Created(7), Noted()]


def test_classes_with_one_qualified_name_are_refused(open_journal: Open) -> None:
    with pytest.raises(TypeError, match=r"Created. Rename one.*upcast"):
        open_journal(events=make_dataclass("Created", [("order", int)]) | make_dataclass("Created", [("user", int)]))


def created(kind: str, scope: str, **defaults: Any) -> Any:
    """Return a class `Created` that is nested in `scope`."""
    bases = {"struct": (msgspec.Struct,), "pydantic": (pydantic.BaseModel,)}.get(kind, ())
    annotations = {name: type(value) for name, value in defaults.items()}
    body = {"__module__": __name__, "__qualname__": f"{scope}.Created", "__annotations__": annotations, **defaults}
    metaclass: Any = type(bases[0]) if bases else type
    cls = metaclass("Created", bases, body)
    if bases:
        return cls
    return dataclass(cls) if kind == "dataclass" else attrs.define(cls)


@pytest.mark.parametrize("kind", ["struct", "dataclass", "attrs", "pydantic"])
def test_event_that_fits_an_added_class_of_its_name_needs_an_upcast(open_journal: Open, kind: str) -> None:
    old = created(kind, "Order", number=0)
    with open_journal(events=old | Noted) as j:
        j.append("ann", old(number=7), op_id="1")
    order = created(kind, "Order", number=0, note="")
    alike = created(kind, "User", number=0)
    different = created(kind, "Shop", city="")

    with pytest.raises(InvalidOperationError, match=r"ambiguous.*\{\*\*old, '\$type': NAME\}.*right for the event$"):
        read(open_journal, order | alike | Noted)

    advised = {"Created": lambda old: {**old, "$type": f"{__name__}.Order.Created"}}
    assert read(open_journal, order | alike | Noted, upcast=advised) == [order(number=7)]

    upcast = {"Created": lambda event: order(number=event["number"])}
    assert read(open_journal, order | alike | Noted, upcast=upcast) == [order(number=7)]
    assert read(open_journal, order | different | Noted) == [order(number=7)]


class Invoice:
    class Sent(msgspec.Struct, omit_defaults=True):
        number: int
        kind: Literal["invoice"] = "invoice"


class Parcel:
    class Sent(msgspec.Struct):
        number: int
        kind: Literal["parcel"] = "parcel"


def test_class_that_omits_its_discriminator_can_share_its_name(open_journal: Open) -> None:
    events = Invoice.Sent | Parcel.Sent | Noted
    with open_journal(events=events) as j:
        j.append("ann", Invoice.Sent(7), op_id="1")

    assert read(open_journal, events) == [Invoice.Sent(7)]


def test_event_without_a_class_name_is_read_as_the_closest_class(open_journal: Open) -> None:
    order = created("struct", "Order", number=0)
    with open_journal(events=order) as j:
        j.append("ann", order(7), op_id="1")

    assert read(open_journal, order | created("struct", "User", number=0, note=""), check_types="off") == [order(7)]


def test_error_for_an_ambiguous_result_does_not_advise_an_upcast(open_journal: Open) -> None:
    order = created("struct", "Order", number=0)
    j = open_journal()
    j.step("create", lambda: order(7), returns=order | Noted)
    results = created("struct", "Order", number=0, note="") | created("struct", "User", number=0, note="")

    with pytest.raises(TypeError, match="ambiguous") as raised:
        j.step("create", lambda: order(7), returns=results)
    assert "upcast" not in str(raised.value)


def test_event_from_before_its_namesakes_had_a_discriminator_needs_an_upcast(open_journal: Open) -> None:
    old = make_dataclass("Sent", [("number", int)])
    with open_journal(events=old | Noted) as j:
        j.append("ann", old(7), op_id="1")
    letter = make_dataclass("Sent", [("number", int), ("kind", Literal["letter"], "letter")])

    with pytest.raises(InvalidOperationError, match=r"ambiguous.*upcast=\{'Sent'"):
        read(open_journal, letter | Parcel.Sent | Noted)
