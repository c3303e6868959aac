"""Events that were stored without a name, while their class was the only type, keep that class in a union."""

from collections.abc import Callable
from datetime import date
from functools import partial
from pathlib import Path
from typing import Any, Literal

import pytest

import journal
from journal.errors import CorruptRecordError
from tests.contract.log.plain_events import NOTE, Deposited, Noted, Withdrawn, printed_upcast, store
from tests.support.models import LIBRARIES, dataclass, pydantic_model, struct

Open = Callable[..., journal.Journal]
MODELS = [struct, dataclass, pydantic_model]
AS_DEPOSIT = {None: lambda old: Noted(**old)}


def refusal(open_journal: Open, outcome: str, **options: Any) -> TypeError:
    with pytest.raises(TypeError, match=f"while Deposited was the only type, and would now be {outcome};") as raised:
        open_journal(**options)
    assert f"if those events are meant to be {outcome}" in str(raised.value)
    return raised.value


def constant(value: Any) -> Any:
    return Literal[value], value


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("added, outcome", [({"note": NOTE}, "read as Withdrawn"), ({}, "unreadable")])
def test_misreading_is_refused_until_the_printed_upcast_is_added(
    open_journal: Open, model: Any, added: dict[str, Any], outcome: str
) -> None:
    line = model("Line", day=date)
    lines = [line(day=date(2026, 1, 2))]
    fields = {"lines": list[line]}
    deposited, withdrawn = model("Deposited", **fields, **added), model("Withdrawn", **fields)
    store(open_journal, model("Deposited", **fields)(lines=lines))

    refusal(open_journal, outcome, events=deposited | withdrawn)
    error = refusal(open_journal, outcome, events=deposited | withdrawn)  # The first refusal has recorded nothing.

    j = open_journal(events=deposited | withdrawn, upcast=printed_upcast(error))
    j.append("ann", withdrawn(lines=lines), op_id="1")
    assert [each.data for each in j.read()] == [deposited(lines=lines), withdrawn(lines=lines)]


@pytest.mark.parametrize(
    "deposited, other, outcome",
    [
        (struct("Deposited", tag="in", cents=int), struct("Withdrawn", tag="out", cents=int), "unreadable"),
        (struct("Deposited", tag="in", cents=int), Withdrawn, "read as Withdrawn"),
        (
            pydantic_model("Deposited", kind=constant("in"), cents=int),
            pydantic_model("Withdrawn", kind=constant("out"), cents=int),
            "unreadable",
        ),
    ],
)
def test_class_is_followed_through_a_release_in_between(
    open_journal: Open, deposited: Any, other: Any, outcome: str
) -> None:
    store(open_journal, Deposited(cents=5))
    open_journal(events=deposited).close()

    error = refusal(open_journal, outcome, events=deposited | other)

    j = open_journal(events=deposited | other, upcast=printed_upcast(error))
    j.append("ann", other(cents=7), op_id="1")
    assert [each.data for each in j.read()] == [deposited(cents=5), other(cents=7)]


@pytest.mark.parametrize("name", ["Credited", "Deposited"])
def test_class_with_a_new_name_or_required_field_is_followed_through_its_upcast(open_journal: Open, name: str) -> None:
    store(open_journal, Deposited(cents=5))
    changed = dataclass(name, cents=int, currency=str)
    upcast = {"Deposited": lambda old: {"currency": "EUR", **old, "$type": name}}

    error = refusal(open_journal, "read as Withdrawn", events=changed | Withdrawn, upcast=upcast)

    j = open_journal(events=changed | Withdrawn, upcast=upcast | printed_upcast(error))
    assert [each.data for each in j.read()] == [changed(cents=5, currency="EUR")]


@pytest.mark.parametrize("model", LIBRARIES)
@pytest.mark.parametrize("name", ["Credited", "Deposited"])
def test_class_that_no_longer_reads_its_events_needs_an_upcast(open_journal: Open, model: Any, name: str) -> None:
    store(open_journal, model("Deposited", cents=int)(cents=5))
    changed = model(name, cents=int, currency=str)
    events = changed | model("Withdrawn", cents=int)

    error = refusal(open_journal, "read as Withdrawn", events=events)

    assert "with all its required fields, in upcast={None: ...}" in str(error)
    j = open_journal(events=events, upcast={None: lambda old: changed(**old, currency="EUR")})
    assert [each.data for each in j.read()] == [changed(cents=5, currency="EUR")]


def test_upcast_that_the_old_events_would_miss_is_refused(open_journal: Open) -> None:
    store(open_journal, dataclass("Deposited", amount=int)(amount=5))
    in_cents = dataclass("InCents", amount=int)
    upcast = {"Deposited": lambda old: in_cents(amount=old["amount"] * 100)}
    outcome = "read as InCents without their upcast"

    assert "give the class a tag" in str(refusal(open_journal, outcome, events=in_cents, upcast=upcast))
    error = refusal(open_journal, outcome, events=in_cents | Withdrawn, upcast=upcast)

    j = open_journal(events=in_cents | Withdrawn, upcast=upcast | printed_upcast(error))
    assert [each.data for each in j.read()] == [in_cents(amount=500)]


@pytest.mark.parametrize("model", MODELS)
def test_class_may_be_split_by_one_of_its_fields(open_journal: Open, model: Any) -> None:
    store(open_journal, model("Changed", kind=str, cents=(int, 0), note=NOTE)(kind="in", cents=5))
    deposited = model("Deposited", kind=constant("in"), cents=int)

    j = open_journal(events=deposited | model("Closed", kind=constant("closed")))

    assert [each.data for each in j.read()] == [deposited(cents=5)]


def test_sole_class_of_another_service_is_not_refused(open_journal: Open) -> None:
    store(open_journal, dataclass("Mailed", to=str)(to="ann"))

    open_journal(events=Deposited | Withdrawn)


def test_event_with_a_field_called_type_needs_an_upcast_for_its_value(open_journal: Open) -> None:
    store(open_journal, dataclass("Deposited", type=str)(type="cash"))
    deposited, withdrawn = dataclass("Deposited", type=str, note=NOTE), dataclass("Withdrawn", type=str)
    unused = {None: lambda old: deposited(**old)}

    error = refusal(open_journal, "read as Withdrawn", events=deposited | withdrawn, upcast=unused)

    j = open_journal(events=deposited | withdrawn, upcast=printed_upcast(error))
    j.append("ann", withdrawn(type="cash"), op_id="1")
    assert [each.data for each in j.read()] == [deposited(type="cash"), withdrawn(type="cash")]


def test_error_chooses_no_class_if_two_may_have_stored_the_event(open_journal: Open) -> None:
    store(open_journal, Deposited(cents=5))
    store(open_journal, Withdrawn(cents=5))

    with pytest.raises(TypeError, match=r"Deposited or Withdrawn .* return the right class for each event"):
        open_journal(events=Deposited | Withdrawn)


def test_error_prints_no_upcast_that_would_also_convert_a_dict(open_journal: Open) -> None:
    store(open_journal, Deposited(cents=5))

    with pytest.raises(TypeError, match="read as dict; return the right class for each event"):
        open_journal(events=Deposited | dict)


def test_upcast_may_choose_another_class(open_journal: Open) -> None:
    store(open_journal, Deposited(cents=-5))

    j = open_journal(events=Noted | Withdrawn, upcast={None: lambda old: Withdrawn(cents=-old["cents"])})

    assert [each.data for each in j.read()] == [Withdrawn(cents=5)]


def test_one_start_with_warn_overrules_the_refusal(open_journal: Open, caplog: pytest.LogCaptureFixture) -> None:
    store(open_journal, Deposited(cents=5))

    open_journal(events=Noted | Withdrawn, check_types="warn").close()

    assert "read as Withdrawn" in caplog.text
    open_journal(events=Noted | Withdrawn)


def test_removing_a_needed_upcast_is_refused_until_it_is_overruled(open_journal: Open) -> None:
    store(open_journal, Deposited(cents=5))
    open_journal(events=Noted | Withdrawn, upcast=AS_DEPOSIT).close()

    refusal(open_journal, "read as Withdrawn", events=Noted | Withdrawn)

    open_journal(events=Noted | Withdrawn, check_types="warn").close()
    open_journal(events=Noted | Withdrawn)


def test_upcast_may_be_removed_once_its_events_are_deleted(open_journal: Open) -> None:
    store(open_journal, Deposited(cents=5))
    with open_journal(events=Noted | Withdrawn, upcast=AS_DEPOSIT) as j:
        (old,) = j.read()
        j.store.compact(old.stream, old.position)

    open_journal(events=Noted | Withdrawn)


@pytest.mark.parametrize("added", [{}, {"note": NOTE}])
def test_rollback_to_a_release_without_the_upcast_starts(open_journal: Open, added: dict[str, Any]) -> None:
    store(open_journal, Deposited(cents=5))
    credited = dataclass("Credited", cents=int)
    closed = dataclass("Closed", reason=str)
    open_journal(events=credited | closed, check_types="warn").close()
    changed = dataclass("Credited", cents=int, **added)
    open_journal(events=changed | closed, upcast={None: lambda old: changed(**old)}).close()

    j = open_journal(events=credited | closed)

    assert [each.data for each in j.read()] == [credited(cents=5)]


def test_class_that_has_stored_no_event_is_not_refused(open_journal: Open) -> None:
    open_journal(events=Deposited).close()
    fee = dataclass("Fee", cents=int, reason=str)
    with open_journal() as j:
        j.append_all("other", [("1", "text"), ("2", {"cents": 5, "reason": "late"})])

    open_journal(events=Noted | Withdrawn | fee)


def test_search_continues_after_compacted_events(open_journal: Open) -> None:
    with open_journal(events=Deposited) as j:
        j.store.compact("ann", j.append("ann", Deposited(cents=5), op_id="1").position)
        j.append("bob", Deposited(cents=5), op_id="1")

    refusal(open_journal, "read as Withdrawn", events=Noted | Withdrawn)


@pytest.mark.slow
def test_release_starts_if_the_search_gives_up(open_journal: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.evolution.review._SEARCH_PAGES_MAX", 1)
    store(open_journal, *[Deposited(cents=5)] * 300)

    open_journal(events=Deposited | dataclass("Closed", reason=str))


@pytest.mark.no_mirror(reason="it damages the data file")
def test_damaged_event_ends_the_search_but_not_the_other_checks(tmp_path: Path) -> None:
    store(partial(journal.open, tmp_path, create=True), Noted(cents=5, note="for the rent"))
    store(partial(journal.open, tmp_path, create=True), Noted(cents=7))
    file = tmp_path / "data.mdb"
    file.write_bytes(file.read_bytes().replace(b"for the rent", b"for the tent"))

    with pytest.raises(TypeError, match="memo"):
        journal.open(tmp_path, events=dataclass("Deposited", cents=int, memo=NOTE) | Withdrawn)
    with journal.open(tmp_path, events=Noted | Withdrawn) as j, pytest.raises(CorruptRecordError):
        list(j.read())


# The class that the old deposits should have, and the type that is added.
CORRECT: dict[str, Callable[[Any], tuple[Any, Any]]] = {
    "other fields": lambda model: (model("Deposited", cents=int), model("Closed", reason=str)),
    "no fields": lambda model: (model("Deposited", cents=int, note=NOTE), model("Closed")),
    "only defaults": lambda model: (model("Deposited", cents=int, note=NOTE), model("Closed", reason=NOTE)),
    "more required": lambda model: (model("Deposited", cents=int, note=NOTE), model("Sent", cents=int, to=str)),
    "more optional": lambda model: (model("Deposited", cents=int), model("Sent", cents=int, note=NOTE)),
    "other field type": lambda model: (model("Deposited", cents=int, note=NOTE), model("Quoted", cents=list[int])),
    "wider field type": lambda model: (model("Deposited", cents=int | None), model("Closed", reason=str)),
    "tagged addition": lambda model: (model("Deposited", cents=int), struct("Sent", tag=True, cents=int)),
    "discriminators": lambda model: (
        model("Deposited", kind=constant("in"), cents=int),
        model("Closed", kind=constant("closed"), reason=str),
    ),
    "scalar": lambda model: (model("Deposited", cents=int, note=NOTE), str),
}


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("change", CORRECT)
def test_correct_release_starts_and_reads_the_old_events(tmp_path: Path, model: Any, change: str) -> None:
    store(partial(journal.open, tmp_path, create=True), model("Deposited", cents=int)(cents=5))
    deposited, added = CORRECT[change](model)

    with journal.open(tmp_path, events=deposited | added) as j:
        assert [each.data for each in j.read()] == [deposited(cents=5)]
