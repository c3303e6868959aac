"""A class that replaces a stored value when it is read is reported, and a replaced number has no effects."""

import dataclasses
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import attrs
import msgspec
import pydantic
import pytest

from journal import Committed, Intent, Journal
from journal._base.codec import replacements
from journal.errors import InvalidOperationError
from tests.support import models
from tests.support.threads import wait_until

Open = Callable[..., Journal]


def taxed(library: str, percent: int, *, only_if_missing: bool = False) -> Any:
    """Declare an event whose class computes `gross` from a tax rate."""

    def compute(event: Any) -> Any:
        if event.gross is None or not only_if_missing:
            event.gross = event.net + event.net * percent // 100
        return event

    fields: Any = [("net", int), ("gross", int | None, None)]
    if library == "struct":
        return msgspec.defstruct("Sold", fields, namespace={"__post_init__": compute})
    if library == "dataclass":
        return dataclasses.make_dataclass("Sold", fields, namespace={"__post_init__": compute})
    if library == "attrs":
        attributes = {"net": attrs.field(type=int), "gross": attrs.field(type=int | None, default=None)}
        return attrs.make_class("Sold", attributes, class_body={"__attrs_post_init__": compute})
    validators: Any = {"compute": pydantic.model_validator(mode="after")(compute)}
    return pydantic.create_model("Sold", net=int, gross=(int | None, None), __validators__=validators)


def store(open_journal: Open, *events: Any, **options: Any) -> None:
    with open_journal(**options) as j:
        for number, event in enumerate(events):
            j.append(f"order-{number}", event, op_id="sold")


def charging(charged: list[Any]) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("charge"), partial(charged.append, event.data))]


def findings(j: Journal) -> list[str | None]:
    return [finding.kind for finding in j.store.verify(deep=True)]


@pytest.mark.parametrize("library", ["struct", "dataclass", "attrs", "pydantic"])
def test_recomputed_amount_is_not_charged_until_the_class_keeps_the_stored_one(
    open_journal: Open, library: str
) -> None:
    old = taxed(library, 19)
    store(open_journal, old(net=0), old(net=100), events=old)
    charged: list[Any] = []

    with open_journal(events=taxed(library, 21)) as j:
        assert findings(j) == ["replaced"]
        with pytest.raises(InvalidOperationError, match=r"Sold replaces .* \$\.gross.* only compute the field if it"):
            j.recover("charges", intents=charging(charged), start="beginning")
        assert [event.data.net for event in j.read()] == [0, 100]
    assert [event.gross for event in charged] == [0]

    with open_journal(events=taxed(library, 21, only_if_missing=True)) as j:
        assert findings(j) == []
        j.recover("charges", intents=charging(charged))
    assert [event.gross for event in charged] == [0, 119]


def test_concurrent_consumer_passes_other_streams_and_a_later_recover_stops_at_the_number(open_journal: Open) -> None:
    store(open_journal, {"net": 100, "gross": 119}, {"net": 100, "gross": 121})
    charged: list[Any] = []

    with open_journal(events=taxed("struct", 21)) as j:
        with j.consumer("charges", intents=charging(charged), start="beginning", concurrency=2):
            wait_until(lambda: charged)
        with pytest.raises(InvalidOperationError, match="gross"):
            j.recover("charges", intents=charging(charged))
    assert [event.gross for event in charged] == [121]

    with open_journal(events=taxed("struct", 21, only_if_missing=True)) as j:
        j.recover("charges", intents=charging(charged))
    assert [event.gross for event in charged] == [121, 119]


@attrs.define
class Converted:
    """msgspec runs no converters, but it doesn't decode a class that contains a path."""

    invoice: Path
    value: int = attrs.field(converter=abs)


def validated(annotation: Any, function: Any) -> Any:
    return models.pydantic_model("Sold", value=Annotated[annotation, pydantic.BeforeValidator(function)])


@pytest.mark.parametrize(
    "stored, events",
    [
        ({"lines": [{"net": 100, "gross": 119}]}, models.struct("Cart", lines=list[taxed("dataclass", 21)])),
        ({"value": "1.19"}, validated(Decimal, lambda value: round(Decimal(value), 1))),
        ({"value": 1.5}, validated(int, round)),
        ({"value": 5}, validated(int | None, lambda _: None)),
        ({"value": -5, "invoice": "1.pdf"}, Converted),
    ],
    ids=["nested", "decimal", "rounded", "removed", "converter"],
)
def test_any_replaced_number_stops_its_event(open_journal: Open, stored: Any, events: Any) -> None:
    store(open_journal, stored)
    charged: list[Any] = []

    with pytest.raises(InvalidOperationError, match="replaces the stored number"):
        open_journal(events=events).recover(0, intents=charging(charged))
    assert charged == []


InCents = Annotated[
    float,
    pydantic.BeforeValidator(lambda value: value / 100 if type(value) is int else value),
    pydantic.PlainSerializer(lambda value: round(value * 100)),
]


@pytest.mark.parametrize(
    "stored, events, expected, kinds",
    [
        ({"net": 100}, taxed("dataclass", 21, only_if_missing=True), {"net": 100, "gross": 121}, []),
        ({"value": " Ann "}, validated(str, str.strip), {"value": "Ann"}, ["replaced"]),
        ({"value": 5}, validated(float, float), {"value": 5.0}, []),
        ({"value": [9, 1]}, validated(set[int], list), {"value": {1, 9}}, []),
        ({"value": 150}, models.pydantic_model("Sold", value=InCents), {"value": 1.5}, []),
    ],
    ids=["filled in", "stripped", "widened", "set", "own encoding"],
)
def test_event_whose_numbers_are_kept_has_its_effects(
    open_journal: Open, stored: Any, events: Any, expected: Any, kinds: list[str]
) -> None:
    store(open_journal, stored)
    charged: list[Any] = []
    j = open_journal(events=events)

    j.recover(0, intents=charging(charged))

    assert [vars(event) for event in charged] == [expected]
    assert findings(j) == kinds


def test_computed_field_is_not_stored(open_journal: Open) -> None:
    class Sold(pydantic.BaseModel):
        net: int

        @pydantic.computed_field
        def gross(self) -> int:
            return self.net + 19

    store(open_journal, Sold(net=100), events=Sold)

    assert [event.data for event in open_journal().read()] == [{"net": 100}]


def test_imported_event_with_a_replaced_number_blocks_nothing(open_journal: Open) -> None:
    with open_journal() as j:
        j.store.import_events(
            [{"stream": "old", "op_id": "1", "at": "2020-01-01T00:00:00Z", "data": {"net": 100, "gross": 116}}]
        )
    store(open_journal, {"net": 100, "gross": 121})
    charged: list[Any] = []

    open_journal(events=taxed("struct", 21)).recover(0, intents=charging(charged))

    assert [event.gross for event in charged] == [121]


def test_only_classes_with_hooks_are_compared(open_journal: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    sold, noted = taxed("dataclass", 19), models.pydantic_model("Noted", count=int)
    store(open_journal, noted(count=1), sold(net=100), events=sold | noted)
    compared: list[type] = []
    monkeypatch.setattr(replacements, "find_replaced", lambda _, __, event: compared.append(type(event)) or {})

    open_journal(events=sold | noted).recover(0, intents=lambda _: [])

    assert compared == [sold]
