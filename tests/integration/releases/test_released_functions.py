"""Version 1.0.0rc1 shares a restored journal in which `"as-new"` releases single functions."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from journal._core.jobs.services import holds as hold_service
from tests.support.migration import OtherVersion
from tests.support.order_desk import Order, OrderDesk, Setup

pytestmark = [pytest.mark.needs("git history"), pytest.mark.slow]

OLD_DESK = """
from pathlib import Path
from journal.admin import Admin
from journal.testing import ManualClock
from tests.support.order_desk import Order, OrderDesk, Setup

clock = ManualClock()
clock.advance(60)
desk = OrderDesk(Setup(Path(folder), "reactions"), location, clock)
"""


@pytest.fixture
def desk(rc1: OtherVersion, new_journal_location: Callable[[], str], tmp_path: Path) -> Iterator[OrderDesk]:
    """Lose a shipment to Ann, and open the restored journal in both versions."""
    location = new_journal_location()
    restored = OrderDesk.after_losing(Setup(tmp_path, "reactions"), [Order("lost", "ship", "ann")], location)
    with contextlib.closing(restored):
        rc1.run(f"folder, location = {str(tmp_path)!r}, {location!r}")
        rc1.run(OLD_DESK)
        rc1.check_imports()
        yield restored


def test_answer_wakes_the_jobs_that_rc1_has_parked_at_that_function(
    desk: OrderDesk, rc1: OtherVersion, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hold_service, "BATCH_JOBS", 2)
    rc1.run("desk.place(Order('guilty', 'refund', 'ann'), *(Order(name, 'ship', name) for name in 'abcd'))")
    held = desk.held()

    desk.answer(held["a"], "as-new")
    desk.recover()

    assert sorted(desk.received) == ["a", "b", "c", "d"]
    assert desk.held() == {"guilty": held["guilty"]}


def test_answer_of_rc1_wakes_the_whole_family(desk: OrderDesk, rc1: OtherVersion) -> None:
    desk.place(Order("a", "ship", "bob"), Order("b", "ship", "cy"), Order("c", "refund", "dee"))

    rc1.run("desk.answer(desk.held()['a'], 'as-new')")
    desk.recover()

    assert sorted(desk.received) == ["a", "b", "c"]


def test_rc1_verifies_and_copies_a_release_and_runs_only_the_approved_call(
    desk: OrderDesk, rc1: OtherVersion, tmp_path: Path
) -> None:
    desk.place(Order("a", "ship", "bob"), Order("b", "ship", "cy"), Order("guilty", "refund", "ann"))
    desk.answer(desk.held()["a"], "as-new")

    rc1.run("desk.recover()")
    assert rc1.evaluate("desk.received") == {"a": "ship bob"}
    assert rc1.evaluate("list(desk.app.journal.verify(deep=True))") == []
    rc1.run("detail = Admin(desk.app.journal).job('fulfil', desk.held()['guilty'].id)")
    assert rc1.evaluate("[call.name for call in detail.hold.logged_calls]") == ["ship"]
    rc1.run("desk.app.journal.backup(Path(folder, 'second-backup'))")
    rc1.run("journal.restore(Path(folder, 'second-backup'), Path(folder, 'copy'), clock=clock)")

    desk.answer(desk.held()["b"], False)
    desk.recover()
    assert (desk.received, list(desk.held())) == ({"b": "ship cy"}, ["guilty"])

    with contextlib.closing(OrderDesk(desk.setup, tmp_path / "copy", desk.clock)) as copy:
        copy.app.journal.confirm_restored()
        copy.place(Order("c", "ship", "dee"))
        assert copy.received["c"] == "ship dee"
        assert list(copy.held()) == ["guilty"]
