"""An enqueued event keeps its own JSON, which another release may have written. All readers must agree about it."""

import contextlib
import dataclasses
import enum
import threading
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest

import journal
from journal import App, Committed, Journal
from journal._store import OUTBOX, Pending, Write, pack_u64
from tests.support.models import CONSTANT_FACTORIES, LIBRARIES, dataclass, factory, struct
from tests.support.outbox import stored_entry
from tests.support.postgres import connect

Open = Callable[..., Journal]


def enqueue(path: Any, *events: Any) -> None:
    """Enqueue plain JSON. A local journal has entries only if it was restored from one on PostgreSQL."""
    with journal.open(path) as j:
        for number, event in enumerate(events, 1):
            if isinstance(path, str):
                with connect(path) as connection:
                    j.enqueue(connection, "order-1", event, op_id=str(number))
            else:
                entry = stored_entry(stream="order-1", op_id=str(number), payload=msgspec.json.encode(event))
                j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(number), entry)]))])


class StructRefund(msgspec.Struct):
    id: UUID = msgspec.field(default_factory=uuid4)


@dataclasses.dataclass
class DataclassRefund:
    id: UUID = dataclasses.field(default_factory=uuid4)


class PydanticRefund(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)


@pytest.mark.parametrize("refund_type", [StructRefund, DataclassRefund, PydanticRefund])
def test_event_that_omits_a_random_default_is_refused(path: Any, refund_type: Any) -> None:
    given_id = uuid4()
    enqueue(path, {}, {"id": str(given_id)})
    paid = []
    with contextlib.closing(App(path, events=refund_type)) as app:

        @app.effect(once_per=lambda refund: refund.hex)
        def pay(refund: UUID) -> None:
            paid.append(refund)

        @app.reaction(refund_type, name="settle", start="beginning")
        def settle(event: Committed) -> None:
            pay(event.data.id)

        @app.reaction(refund_type, name="close_order", start="beginning")
        def close_order(event: Committed) -> None:
            pay(event.data.id)

        app.recover()

        assert paid == [given_id]
        (refused,) = app.journal.outbox()
        assert "$.id" in str(refused.reason)
        assert "validate_default" not in str(refused.reason)


@pytest.mark.parametrize("model", LIBRARIES)
def test_event_that_omits_todays_date_is_refused(open_journal: Open, path: Any, model: Any) -> None:
    line = model("Line", on=(date, factory(model, date.today)))
    enqueue(path, {"line": {}}, {"line": {"on": "2026-01-02"}}, {"line": None})
    j = open_journal(events=model("Sold", line=line | None))

    assert j.drain() == 2
    (refused,) = j.outbox()
    assert "lacks Line.on" in str(refused.reason)


@pytest.mark.parametrize("model", LIBRARIES)
def test_event_may_omit_fields_with_constant_factories(open_journal: Open, path: Any, model: Any) -> None:
    fields = {name: (hint, factory(model, function)) for name, (hint, function) in CONSTANT_FACTORIES.items()}
    enqueue(path, {})

    assert open_journal(events=model("Sold", **fields)).drain() == 1


def test_event_with_a_private_lock_is_refused_with_advice(open_journal: Open, path: Any) -> None:
    class Sold(pydantic.BaseModel):
        cents: int
        _lock: Any = pydantic.PrivateAttr(default_factory=threading.Lock)

    enqueue(path, {"cents": 1})
    j = open_journal(events=Sold)
    j.drain()

    (refused,) = j.outbox()
    assert "remove from its class any private attribute" in str(refused.reason)


def test_event_that_cannot_be_compared_is_refused_and_blocks_nothing(open_journal: Open, path: Any) -> None:
    enqueue(path, {"price": "sNaN"}, {"price": "1.50"})
    j = open_journal(events=struct("Sold", price=Decimal))

    assert j.drain() == 1
    assert ["comparison raised" in str(entry.reason) for entry in j.outbox()] == [True]


def test_deep_verify_reports_a_stored_event_that_cannot_be_compared(open_journal: Open) -> None:
    with open_journal() as untyped:
        untyped.append("order-1", {"price": "sNaN"}, op_id="1")

    (finding,) = open_journal(events=struct("Sold", price=Decimal)).verify(deep=True)

    assert "comparison raised" in finding.problem


def test_event_that_a_filter_by_its_class_would_skip_is_refused(open_journal: Open, path: Any) -> None:
    refund, note = dataclass("Refund", cents=int), struct("Note", tag="note")
    enqueue(path, {"type": "note", "$type": "Refund", "cents": 1}, {"cents": 2, "$type": "Refund"})
    j = open_journal(events=refund | note)
    j.drain()

    assert [event.data for event in j.read(types=refund)] == [event.data for event in j.read()] == [refund(cents=2)]
    assert ["name of another type" in str(entry.reason) for entry in j.outbox()] == [True]


class Colour(enum.Enum):
    RED = "red"


CORRECT_FIELDS: list[tuple[Any, dict[str, Any]]] = [
    (int, {"value": 1, "from_a_newer_release": 2}),
    ((int, 0), {}),
    ((float, 0), {}),
    ((float, float("inf")), {}),
    ((str | None, None), {}),
    ((tuple[int, ...], ()), {}),
    (float, {"value": 1}),
    (Decimal, {"value": "1.50"}),
    (Decimal, {"value": 0.1}),
    (UUID, {"value": "A" * 32}),
    (date, {"value": "2026-03-29"}),
    (datetime, {"value": "2026-10-25T02:30:00.123456789+02:00"}),
    (datetime, {"value": "2026-10-25T02:30:00"}),
    (timedelta, {"value": "PT90S"}),
    (bytes, {"value": "YWJj"}),
    (Colour, {"value": "red"}),
    (Literal["a", "b"], {"value": "b"}),
    (set[str], {"value": ["b", "a", "b"]}),
    (frozenset[tuple[int, int]], {"value": [[2, 1], [1, 2]]}),
    (dict[int, list[float]], {"value": {"1": [1, 2.5]}}),
    (dict[str, Any], {"value": {"$type": "Event0", "type": "other"}}),
    (list[dataclass("Line", count=(int, 1))], {"value": [{}, {"count": 2}]}),  # type: ignore[misc]  # made at run time
]


@pytest.mark.lmdb
@pytest.mark.parametrize("model", LIBRARIES)
def test_events_that_always_read_the_same_are_admitted(open_journal: Open, path: Any, model: Any) -> None:
    union = model("Unused")
    events = []
    for number, (field, json) in enumerate(CORRECT_FIELDS):
        union |= model(f"Event{number}", value=field)
        events.append(json | {"$type": f"Event{number}"})
    enqueue(path, *events)
    j = open_journal(events=union)
    j.drain()

    assert j.outbox() == []
    assert j.sequence("order-1") == len(CORRECT_FIELDS)
