"""A stored value must not get a default that differs between reads, such as today's date."""

import time
from collections.abc import Callable
from datetime import date, datetime
from functools import partial
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

import pydantic
import pytest

import journal
from tests.support.models import CONSTANT_FACTORIES, LIBRARIES, factory, pydantic_model, struct

Open = Callable[..., journal.Journal]
DAY = date(2026, 1, 2)
TODAY = (date, factory(struct, date.today))
sold = partial(struct, "Sold", tag="sold")


def store(open_journal: Open, event: Any) -> None:
    with open_journal(events=type(event)) as j:
        j.append("sales", event, op_id="1")


def refused(field: str = "Sold.on") -> Any:
    return pytest.raises(TypeError, match=f"a factory generates the default of {field},")


@pytest.mark.parametrize("model", LIBRARIES)
def test_new_field_with_a_generated_default_is_refused_at_any_depth(open_journal: Open, model: Any) -> None:
    line = model("Line")
    store(open_journal, model("Sold", line=line)(line=line()))
    dated = model("Line", on=(date, factory(model, date.today)))

    with refused():
        open_journal(events=model("Sold", line=line, on=(date, factory(model, date.today))))
    with refused("Line.on"):
        open_journal(events=model("Sold", line=dated))
    with refused("Sold.extra"):
        open_journal(events=model("Sold", line=line, extra=(dated, factory(model, dated))))


@pytest.mark.parametrize(
    "hint, function",
    [
        (UUID | None, uuid4),
        (float, time.time),
        (pydantic.NaiveDatetime, datetime.now),
        (UUID, lambda generate=uuid4: generate()),
        (str, lambda: pytest.fail("the factory was called")),
    ],
)
def test_factory_of_a_scalar_is_refused_without_being_called(tmp_path: Path, hint: Any, function: Any) -> None:
    store(partial(journal.open, tmp_path, create=True), pydantic_model("Sold")())

    with refused():
        journal.open(tmp_path, events=pydantic_model("Sold", on=(hint, factory(pydantic_model, function))))


def test_factory_that_replaces_the_constant_of_an_added_field_is_refused(open_journal: Open) -> None:
    store(open_journal, sold()())
    open_journal(events=sold(on=(date, DAY))).close()

    with refused():
        open_journal(events=sold(on=TODAY))


def test_field_that_was_always_stored_may_get_a_factory(open_journal: Open) -> None:
    store(open_journal, sold(on=date)(on=DAY))

    open_journal(events=sold(on=TODAY))


def test_alias_is_accepted_only_if_the_old_events_have_it(open_journal: Open) -> None:
    def release(alias: str) -> Any:
        field = pydantic.Field(default_factory=date.today, validation_alias=alias)
        return pydantic_model("Sold", day=date, on=(date, field))

    store(open_journal, pydantic_model("Sold", day=date)(day=DAY))

    with refused():
        open_journal(events=release("soldOn"))
    assert not list(open_journal(events=release("day")).store.verify(deep=True))


def test_class_without_events_may_gain_a_generated_default(open_journal: Open) -> None:
    open_journal(events=sold()).close()

    open_journal(events=sold(on=TODAY))


def test_upcast_may_set_the_field(open_journal: Open) -> None:
    store(open_journal, sold()())

    j = open_journal(events=sold(on=TODAY), upcast={"sold": lambda old: {"on": "2026-01-02"} | old})

    assert [each.data.on for each in j.read()] == [DAY]
    assert not list(j.store.verify(deep=True))


def test_overruled_refusal_stops_no_later_release_but_is_a_finding(open_journal: Open) -> None:
    store(open_journal, sold()())
    open_journal(events=sold(on=TODAY), check_types="warn").close()

    (finding,) = open_journal(events=sold(on=TODAY, note=(str, ""))).store.verify(deep=True)

    assert finding.kind == "unstable"
    assert "lacks Sold.on" in finding.problem


@pytest.mark.parametrize("model", LIBRARIES)
@pytest.mark.parametrize("name", CONSTANT_FACTORIES)
def test_new_field_with_a_constant_factory_is_accepted(tmp_path: Path, model: Any, name: str) -> None:
    store(partial(journal.open, tmp_path, create=True), model("Sold")())
    hint, function = CONSTANT_FACTORIES[name]

    with journal.open(tmp_path, events=model("Sold", added=(hint, factory(model, function)))) as j:
        assert [each.data.added for each in j.read()] == [function()]
