"""`verify(deep=True)` finds the stored events whose meaning has changed."""

from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Any, TypedDict
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest

import journal
from journal import Journal
from journal._base.format.tables import PENDING_TIMERS, TIMER_LISTS
from journal._base.storage import Write, scan_all
from journal.values import Finding
from tests.support import models

Open = Callable[..., Journal]


@dataclass
class Paid:
    cents: int


class PaidDict(TypedDict):
    cents: int


def verify(open_journal: Open, events: list[Any], operation: Any, **options: Any) -> list[Finding]:
    with open_journal() as j:
        j.append_all("ann", [(f"e{number}", event) for number, event in enumerate(events, 1)])
    with open_journal(events=operation, readonly=True, **options) as j:
        return list(j.store.verify(deep=True))


def test_event_that_a_validator_no_longer_accepts_is_reported(open_journal: Open) -> None:
    class Reserved(pydantic.BaseModel):
        until: pydantic.FutureDatetime

    events = [{"until": f"{year}-01-01T00:00:00Z"} for year in (9000, 2001, 2002)]
    (finding,) = verify(open_journal, events, Reserved)

    assert (finding.table, finding.kind, finding.position) == ("events", "unreadable", 2)
    assert finding.problem.startswith("2 events without a stored name, such as 'e2' of stream 'ann'")
    assert "$.until" in finding.problem
    assert "2001" not in finding.problem


@pytest.mark.parametrize(
    "stored, operation, where",
    [
        ({"discountCents": 500}, pydantic.create_model("Sold", discount=(int, 0)), "$.discountCents"),
        (
            {"off": 5},
            pydantic.create_model("Sold", discount=(int, pydantic.Field(0, serialization_alias="off"))),
            "$.off",
        ),
        ({"net_cents": 5}, msgspec.defstruct("Sold", [("net_cents", int, 0)], rename="camel"), "$.net_cents"),
        ({"lines": [{"cents": 1, "tax": 2}] * 2}, make_dataclass("Sold", [("lines", list[Paid])]), "$.lines[...].tax"),
        ({"cents": 1, "tax": 2}, PaidDict, "$.tax"),
        ([1, 2], msgspec.defstruct("Sold", ["cents"], array_like=True), "$[...]"),
    ],
)
def test_dropped_field_is_reported(open_journal: Open, stored: Any, operation: Any, where: str) -> None:
    (finding,) = verify(open_journal, [stored], operation)

    assert finding.kind == "dropped"
    assert finding.problem.startswith("1 event ")
    assert f"field {where};" in finding.problem


def test_fields_that_are_still_read_are_not_reported(open_journal: Open) -> None:
    class Sold(pydantic.BaseModel):
        cents: Annotated[int, pydantic.Field(validation_alias=pydantic.AliasChoices("cents", "amount"))]
        by_year: dict[int, Paid]
        note: str = ""

    assert not verify(open_journal, [{"$type": "Sold", "amount": 5, "by_year": {"2020": {"cents": 1}}}], Sold | Paid)


@pytest.mark.parametrize("drop", [lambda old: Paid(old["cents"]), lambda old: {k: old[k] for k in old if k != "tax"}])
def test_field_that_an_upcast_drops_is_not_reported(open_journal: Open, drop: Any) -> None:
    assert not verify(open_journal, [{"$type": "Paid", "cents": 1, "tax": 2}], Paid, upcast={"Paid": drop})


def test_generated_default_is_reported(open_journal: Open) -> None:
    @dataclass
    class Identified(Paid):
        id: UUID = field(default_factory=uuid4)

    (finding,) = verify(open_journal, [{"cents": 1, "id": str(uuid4())}, {"cents": 2}], Identified)

    assert (finding.kind, finding.position) == ("unstable", 2)
    assert "$.id" in finding.problem


def test_unnamed_event_that_several_types_accept_is_reported(open_journal: Open) -> None:
    @dataclass
    class Refunded(Paid):
        reason: str = ""

    (finding,) = verify(open_journal, [{"$type": "Paid", "cents": 1}, {"cents": 2}], Paid | Refunded)

    assert (finding.kind, finding.position) == ("ambiguous", 2)
    assert "Refunded" in finding.problem


@pytest.mark.slow
def test_findings_are_grouped_by_type_and_cause(open_journal: Open) -> None:
    events = [{"type": name, "id": f"x{number}"} for number in range(300) for name in ("gone", "old")]
    paid = msgspec.defstruct("Paid", [], tag="paid")
    findings = verify(open_journal, events, paid, upcast={"old": lambda old: int(old["id"])})

    assert [each.problem.split(",")[0] for each in findings] == [
        "300 events of type 'gone'",
        "300 events of type 'old'",
    ]


def test_events_that_no_read_returns_are_not_checked(open_journal: Open) -> None:
    with open_journal() as j:
        j.store.compact("compacted", j.append("compacted", "invalid", op_id="1").position)
        j.append("reset", "invalid", op_id="1")
        j.store.reset("reset")
        kept = j.append("compacted", "invalid", op_id="2")

    assert [finding.position for finding in open_journal(events=Paid).store.verify(deep=True)] == [kept.position]


def test_changed_default_is_reported_for_the_events_that_rely_on_it(open_journal: Open) -> None:
    first = models.dataclass("Invoiced", cents=int)
    in_euros = models.dataclass("Invoiced", cents=int, currency=(journal.Ignorable[str], "EUR"))
    in_dollars = models.dataclass("Invoiced", cents=int, currency=(str, "USD"))
    with open_journal(events=first) as j:
        old = j.append("ann", first(cents=500), op_id="without a currency")
    with open_journal(events=in_euros, readonly=True) as j:
        assert list(j.store.verify(deep=True)) == []
    with open_journal(events=in_euros) as j:
        j.append("ann", in_euros(cents=500), op_id="with a currency")

    with open_journal(events=in_dollars, readonly=True) as j:
        refusal, finding = j.store.verify(deep=True)

    assert refusal.kind == "misread"
    assert (finding.table, finding.kind, finding.position) == ("events", "default", old.position)
    assert finding.problem.startswith("1 event ")
    assert "Invoiced.currency" in finding.problem


def test_change_that_check_types_would_reject_is_reported_and_not_recorded(open_journal: Open) -> None:
    before = models.dataclass("Sold", discount=(int, 0))
    renamed = models.dataclass("Sold", rebate=(int, 0))
    with open_journal(events=before) as j:
        j.append("ann", before(discount=300), op_id="1")

    with open_journal(events=renamed, readonly=True) as j:
        assert list(j.store.verify()) == []
        misread, dropped = j.store.verify(deep=True)
    with open_journal(events=renamed, readonly=True, check_types="off") as j:
        assert list(j.store.verify(deep=True)) == [dropped]

    with pytest.raises(TypeError) as rejected:
        open_journal(events=renamed)
    assert misread == Finding("types", None, str(rejected.value), kind="misread")


@pytest.mark.usefixtures("small_pages")
@pytest.mark.slow
def test_timers_whose_type_was_removed_are_reported(open_journal: Open) -> None:
    placed, expired = models.struct("Placed", tag=True), models.struct("Expired", tag=True)
    with open_journal(events=placed | expired) as j:
        for number in range(10):
            j.schedule(f"order-{number}", expired(), op_id="expiry", after=timedelta(days=1))
        assert list(j.store.verify(deep=True)) == []

    with open_journal(events=placed, readonly=True) as j:
        (finding,) = j.store.verify(deep=True)

    assert (finding.table, finding.kind, finding.position) == ("timers", "unreadable", None)
    assert finding.problem.startswith("10 timers of type 'Expired', such as 'expiry' of stream 'order-0': ")


def test_changed_default_that_a_timer_relies_on_is_reported(open_journal: Open) -> None:
    first = models.dataclass("Renewed", cents=int)
    with open_journal(events=first) as j:
        j.schedule("ann", first(cents=500), op_id="renewal", after=timedelta(days=30))
    open_journal(events=models.dataclass("Renewed", cents=int, currency=(str, "EUR"))).close()

    with open_journal(events=models.dataclass("Renewed", cents=int, currency=(str, "USD")), readonly=True) as j:
        findings = [(finding.table, finding.kind) for finding in j.store.verify(deep=True)]
    assert findings == [("types", "misread"), ("timers", "default")]


@pytest.mark.parametrize("method", ["schedule", "cron"])
def test_renamed_field_is_rejected_while_a_timer_has_it(open_journal: Open, method: str) -> None:
    before = models.dataclass("Renewed", discount=(int, 0))
    renamed = models.dataclass("Renewed", rebate=(int, 0))
    with open_journal(events=before) as j:
        if method == "schedule":
            j.schedule("ann", before(discount=300), op_id="renewal", after=timedelta(days=30))
        else:
            j.cron("ann", before(discount=300), "0 0 1 * *", "UTC", name="renewal")

    with pytest.raises(TypeError, match="loses 'discount' and gains 'rebate'"):
        open_journal(events=renamed)

    with open_journal(events=before) as j:
        j.cancel_timers("ann", op_id="cancellation")
    open_journal(events=renamed)


def test_new_class_that_would_take_over_a_timers_event_is_rejected(open_journal: Open) -> None:
    with open_journal(events=Paid) as j:
        j.schedule("ann", Paid(500), op_id="instalment", after=timedelta(days=30))

    with pytest.raises(TypeError, match="stored without a name"):
        open_journal(events=models.dataclass("Refunded", cents=int) | Paid)


@pytest.mark.usefixtures("small_pages")
def test_timers_missing_from_their_queue_are_reported_until_a_release_repairs_it(j: Journal) -> None:
    for number in range(8):
        j.schedule(f"order-{number}", "expired", op_id="expiry", after=timedelta(0))
    j._handle.group.commit_one(Write(rows=[(row.key, None) for row in scan_all(j._store, PENDING_TIMERS)]))

    findings = list(j.store.verify(deep=True))

    assert len(findings) == 8
    assert findings[0].problem.startswith("the timers of stream 'order-0' are missing from their queue")
    j.admin.release_timers(actor="ann", reason="repair the queue")
    assert list(j.store.verify(deep=True)) == []
    assert j.admin.fire_timers() == 8


def test_unreadable_timers_are_reported_but_not_one_that_is_cancelled_meanwhile(j: Journal) -> None:
    for stream in ("ann", "bob"):
        j.schedule(stream, "expired", op_id="expiry", after=timedelta(days=1))
    j._handle.group.commit_one(Write(rows=[(TIMER_LISTS + b"ann", b"nonsense")]))

    findings = (finding for finding in j.store.verify(deep=True) if finding.table == "timers")
    assert next(findings).problem.startswith("the timers of stream 'ann' cannot be read")
    j.cancel_timers("bob", op_id="cancellation")

    assert list(findings) == []


def test_change_outside_a_reducers_code_is_reported_until_its_version_is_increased(path: Path) -> None:
    def release(fee: int, version: int = 1) -> journal.Journal:
        settings = {"fee": fee}

        def apply(total: int, cents: int) -> int:
            return total + cents - settings["fee"]

        balance = journal.Reducer(int, apply, int, snapshot_every=1, version=version)
        return journal.open(path, create=True, state=balance)

    with release(fee=0) as j:
        j.append("ann", 10, op_id="1")

    with release(fee=1) as j:
        (finding,) = j.store.verify(deep=True)
        assert "increase the reducer's version" in finding.problem
    with release(fee=1, version=2) as j:
        assert list(j.store.verify(deep=True)) == []


def test_each_compacted_stream_that_cannot_be_loaded_is_reported(path: Path) -> None:
    def release(**options: Any) -> journal.Journal:
        return journal.open(
            path, create=True, state=journal.Reducer(int, lambda total, cents: total + 100 // cents, int, **options)
        )

    def compact(j: journal.Journal, stream: str) -> None:
        j.store.compact(stream, j.append(stream, 10, op_id="1").position)

    def unloadable(**options: Any) -> list[str]:
        with release(**options) as j:
            problems = [finding.problem for finding in j.store.verify(deep=True)]
            return [name for name in j.streams() for problem in problems if repr(name) in problem]

    with release() as j:
        for stream in ("erased", "healthy", "rejected"):
            compact(j, stream)
        j.admin.erase_stream("erased", actor="eve", reason="requested")
    with journal.open(path) as j:
        compact(j, "unsaved")
        j.append("rejected", 0, op_id="2")

    assert unloadable() == ["rejected", "unsaved"]
    assert unloadable(version=2) == ["healthy", "rejected", "unsaved"]
    assert unloadable(version=2, upgrade=int) == ["rejected", "unsaved"]
