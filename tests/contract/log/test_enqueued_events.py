"""An enqueued event keeps its own JSON, which another release may have written. All readers must agree about it."""

import enum
import threading
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID, uuid4

import pydantic
import pytest

from journal import Journal
from tests.contract.log.enqueuing import enqueue
from tests.support.models import CONSTANT_FACTORIES, LIBRARIES, dataclass, factory, struct

Open = Callable[..., Journal]


@pytest.mark.parametrize("model", LIBRARIES)
def test_event_that_omits_todays_date_is_refused(open_journal: Open, path: Any, model: Any) -> None:
    line = model("Line", on=(date, factory(model, date.today)))
    enqueue(path, {"line": {}}, {"line": {"on": "2026-01-02"}}, {"line": None})
    j = open_journal(events=model("Sold", line=line | None))

    assert j.drain() == 2
    (refused,) = j.admin.outbox()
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

    (refused,) = j.admin.outbox()
    assert "remove from its class any private attribute" in str(refused.reason)


def test_event_that_cannot_be_compared_is_refused_and_blocks_nothing(open_journal: Open, path: Any) -> None:
    enqueue(path, {"price": "sNaN"}, {"price": "1.50"})
    j = open_journal(events=struct("Sold", price=Decimal))

    assert j.drain() == 1
    assert ["comparison raised" in str(entry.reason) for entry in j.admin.outbox()] == [True]


def test_deep_verify_reports_a_stored_event_that_cannot_be_compared(open_journal: Open) -> None:
    with open_journal() as untyped:
        untyped.append("order-1", {"price": "sNaN"}, op_id="1")

    (finding,) = open_journal(events=struct("Sold", price=Decimal)).store.verify(deep=True)

    assert "comparison raised" in finding.problem


def test_event_that_a_filter_by_its_class_would_skip_is_refused(open_journal: Open, path: Any) -> None:
    refund, note = dataclass("Refund", cents=int), struct("Note", tag="note")
    enqueue(path, {"type": "note", "$type": "Refund", "cents": 1}, {"cents": 2, "$type": "Refund"})
    j = open_journal(events=refund | note)
    j.drain()

    assert [event.data for event in j.read(types=refund)] == [event.data for event in j.read()] == [refund(cents=2)]
    assert ["name of another type" in str(entry.reason) for entry in j.admin.outbox()] == [True]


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
    (list[dataclass("Line", count=(int, 1))], {"value": [{}, {"count": 2}]}),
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

    assert j.admin.outbox() == []
    assert j.sequence("order-1") == len(CORRECT_FIELDS)


@pytest.mark.parametrize("model", LIBRARIES)
def test_event_that_omits_a_random_default_is_refused(open_journal: Open, path: Any, model: Any) -> None:
    given_id = uuid4()
    enqueue(path, {}, {"id": str(given_id)})
    j = open_journal(events=model("Refund", id=(UUID, factory(model, uuid4))))

    j.drain()

    assert [event.data.id for event in j.read()] == [given_id]
    (refused,) = j.admin.outbox()
    assert "$.id" in str(refused.reason)
    assert "validate_default" not in str(refused.reason)
