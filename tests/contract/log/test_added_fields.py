"""A new field that an old worker would ignore is reported, and refused while another process is writing."""

import contextlib
from collections.abc import Callable
from typing import Any, Literal

import pytest

from journal import Ignorable, Journal
from tests.support.interpreter import Interpreter
from tests.support.models import LIBRARIES, dataclass, struct

Open = Callable[..., Journal]
FEE = (int, 0)


def reported(open_journal: Open, old: Any, new: Any) -> list[str]:
    open_journal(events=old).close()
    with open_journal(events=new, readonly=True) as j:
        return [finding.problem for finding in j.store.verify(deep=True)]


@pytest.mark.parametrize("model", LIBRARIES)
def test_added_fields_are_reported_together_and_start_with_a_warning_if_no_other_process_runs(
    open_journal: Open, model: Any, caplog: pytest.LogCaptureFixture
) -> None:
    old = model("Payout", bank=model("Bank", iban=str))
    new = model("Payout", bank=model("Bank", iban=str, holder=(str, "")), fee=FEE, note=(Ignorable[str], ""))

    (problem,) = reported(open_journal, old, new)
    for release in (new, old, new):
        open_journal(events=release).close()

    assert problem.startswith("this release adds Payout.fee, Bank.holder, which")
    assert (problem.count("Ignorable"), problem.count("move the field to a subclass")) == (1, 1)
    assert caplog.text.count("type_changed") == 1


@pytest.mark.parametrize("model", LIBRARIES)
@pytest.mark.parametrize("marked", [Ignorable[str | None], Ignorable[str] | None])
def test_marked_field_is_not_reported_and_is_stored_like_any_other(open_journal: Open, model: Any, marked: Any) -> None:
    new = model("Payout", cents=int, note=(marked, None))

    assert reported(open_journal, model("Payout", cents=int), new) == []
    j = open_journal(events=new)
    j.append("ann", new(cents=1, note="urgent"), op_id="1")
    assert [event.data.note for event in j.read()] == ["urgent"]


@pytest.mark.parametrize("model", LIBRARIES)
def test_mark_covers_the_classes_inside_its_field(open_journal: Open, model: Any) -> None:
    old = model("Payout", trace=list[model("Span", name=str)])
    new = model("Payout", trace=Ignorable[list[model("Span", name=str, kind=(str, ""))]])

    assert reported(open_journal, old, new) == []


def test_mark_does_not_cover_a_class_that_another_field_needs(open_journal: Open) -> None:
    def payout(money: Any) -> Any:
        return struct("Payout", estimate=Ignorable[money], total=money)

    (problem,) = reported(open_journal, payout(struct("Money")), payout(struct("Money", fee=FEE)))

    assert "adds Money.fee," in problem


@pytest.mark.parametrize(
    "old, new",
    [
        (struct("Payout", cents=int, fee=FEE), struct("Payout", cents=int)),
        (struct("Payout", forbid_unknown_fields=True), struct("Payout", forbid_unknown_fields=True, fee=FEE)),
        (dataclass("Payout", cents=int), dataclass("Payout", cents=int, type=(Literal["payout"], "payout"))),
    ],
    ids=["removed field", "old class rejects the field", "first stored name"],
)
def test_change_that_hides_nothing_from_the_old_release_is_not_reported(open_journal: Open, old: Any, new: Any) -> None:
    assert reported(open_journal, old, new) == []


@pytest.mark.slow
def test_field_that_only_a_running_service_lacks_is_not_new(open_journal: Open, path) -> None:
    open_journal(events=struct("Payout", cents=int, iban=str)).close()
    payout = struct("Payout", cents=int, iban=str, note=(Ignorable[str], ""))
    with contextlib.closing(Interpreter()) as mailer:
        mailer.run("import msgspec\nclass Payout(msgspec.Struct): cents: int")
        mailer.run(f"j = journal.open({str(path)!r}, events=Payout)")

        open_journal(events=payout).append("ann", payout(cents=1, iban="DE02"), op_id="1")

        assert mailer.evaluate("[event.data.cents for event in j.read()]") == [1]


def test_field_that_no_service_has_had_is_reported_alone(open_journal: Open) -> None:
    open_journal(events=struct("Payout", cents=int, iban=str)).close()

    (problem,) = reported(open_journal, struct("Payout", cents=int), struct("Payout", cents=int, iban=str, fee=FEE))

    assert "adds Payout.fee, which" in problem
