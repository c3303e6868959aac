"""A new saga starts without reads, ends in its last step's commit, and isn't replayed. No check gets skipped."""

import subprocess
import sys
from dataclasses import dataclass
from typing import ClassVar

import pytest

import journal
from journal import NotPerformed, Refused, RetryAfter, Saga, Step, Uncertain, Undo
from journal.testing import ManualClock
from tests.contract.sagas.shop import OPERATOR, Order, Orders, elsewhere
from tests.support.stubs import Stub
from tests.support.threads import wait_until
from tests.support.timed_work import NEVER_SECONDS


@pytest.mark.slow
def test_pause_since_the_last_run_stops_the_next_saga(shop):
    orders = shop.release("charge")
    orders.run("1", Order())
    orders.j.admin.pause("order", **OPERATOR)

    assert [orders.run(each, Order()).status for each in "23"] == ["running"] * 2
    assert shop.done == ["charge"]

    orders.j.admin.resume("order", **OPERATOR)
    assert orders.run("4", Order()).status == "done"


@pytest.mark.slow
def test_run_creates_the_cursor_again_after_its_deletion(shop):
    orders = shop.release("charge")
    orders.run("1", Order())
    orders.work()
    orders.j.admin.move_cursor("order", None, **OPERATOR)

    assert orders.run("2", Order()).status == "done"
    assert [each.name for each in orders.j.admin.consumers()] == ["order"]


@pytest.mark.slow
def test_repeated_run_does_not_ask_a_condition_again(shop):
    asked = []
    orders = shop.release(shop.step("charge", only_if=lambda order: asked.append(order.id) is None))

    assert [orders.run(each, Order()).status for each in "121"] == ["done"] * 3
    assert asked == ["1", "2"]


@pytest.mark.slow
def test_cancellation_during_the_last_step_keeps_the_saga_from_ending_as_done(shop):
    orders = shop.release("charge")
    shop.after["charge"] = lambda: elsewhere(orders.cancel, "1")

    assert (orders.run("1", Order()).status, shop.done) == ("undone", ["charge", "uncharge"])


@dataclass
class Checked:
    """An input whose validator fails from the moment that its saga's step has run."""

    sent: ClassVar[list[str]] = []

    def __post_init__(self):
        if self.sent:
            raise ValueError("the coupon has been used")


@pytest.mark.slow
def test_last_outcome_does_not_depend_on_the_validator_of_the_input(open_journal, monkeypatch):
    monkeypatch.setattr(Checked, "sent", [])
    saga = Saga("order", Checked, [Step("redeem", lambda order: Checked.sent.append(order.id), undo=None)])
    j = open_journal(state=saga.reducer)
    orders = Orders(saga, j, None)
    orders.start("1", Checked())

    orders.recover(max_sleep=0)

    assert j.get_effect(("order/1", "step", "redeem")).phase == "accepted"
    Checked.sent.clear()
    assert (orders.get("1").status, orders.unfinished()) == ("done", [])
    assert not list(j.store.verify())


def test_validate_sees_the_ending_only_after_the_last_outcome_is_stored(open_journal):
    def validate(event, _state):
        if event.kind == "done":
            raise Refused("not today")

    saga = Saga("order", int, [Step("charge", Stub("receipt"), undo=None)])
    j = open_journal(state=saga.reducer, validate=validate)

    assert Orders(saga, j, None).run("1", 0).status == "running"
    assert j.get_effect(("order/1", "step", "charge")).phase == "accepted"


@pytest.mark.slow
def test_worker_takes_over_after_run_has_failed(new_journal_location, monkeypatch):
    monkeypatch.setattr("journal.sagas.callers._CHECK_SECONDS", 0.01)
    monkeypatch.setattr("journal.sagas.callers._PATIENCE_SECONDS", NEVER_SECONDS)
    charge = Stub(NotPerformed("503"), "receipt")
    saga = Saga("order", int, [Step("charge", charge, undo=Undo(Stub()))])
    with journal.open(new_journal_location(), create=True, state=saga.reducer) as j:
        assert saga.run(j, "1", 0).status == "running"

        with saga.consumer(j):  # If it started earlier, it could finish the saga before `run` has returned.
            wait_until(lambda: saga.get(j, "1").status == "done")

    assert len(charge.calls) == 2


DYING_CALLER = """
import os, sys, journal
saga = journal.Saga("order", int, [journal.Step("charge", lambda _: os._exit(7), undo=None, idempotent="forever")])
saga.run(journal.open(sys.argv[1], create=True, state=saga.reducer, grace=0), "1", 0)
"""


@pytest.mark.slow
def test_worker_does_not_wait_for_a_caller_that_has_died(tmp_path, monkeypatch):
    monkeypatch.setattr("journal.sagas.callers._CHECK_SECONDS", 0.01)
    monkeypatch.setattr("journal.sagas.callers._PATIENCE_SECONDS", NEVER_SECONDS)
    assert subprocess.run([sys.executable, "-c", DYING_CALLER, tmp_path / "journal"], check=False).returncode == 7

    saga = Saga("order", int, [Step("charge", Stub("receipt"), undo=None, idempotent="forever")])
    with journal.open(tmp_path / "journal", state=saga.reducer, grace=0) as j, saga.consumer(j):
        wait_until(lambda: saga.get(j, "1").status == "done")

        assert saga.get(j, "1").results == {"charge": "receipt"}


@pytest.mark.slow
def test_worker_resends_a_step_that_run_has_passed_in_doubt(shop):
    orders = shop.release(shop.step("note", undo=None, on_uncertain="continue"), "charge")
    shop.before["note"] = TimeoutError()
    orders.run("1", Order())
    assert orders.run("1", Order()).status == "done"
    shop.before.clear()

    orders.j.admin.resolve(("order/1", "step", "note"), NotPerformed("not in the CRM"), **OPERATOR)

    assert (orders.work(), shop.done) == ([], ["charge", "note"])


@pytest.mark.slow
def test_worker_resends_a_step_that_run_has_passed_with_the_consent_of_an_operator(shop):
    orders = shop.release(shop.step("ship", undo="impossible"), shop.step("note", undo=None))
    key = ("order/1", "step", "note")
    shop.before["note"] = TimeoutError()
    orders.run("1", Order())
    orders.j.admin.resolve(key, Uncertain(), **OPERATOR)
    assert orders.run("1", Order()).status == "done"
    shop.before.clear()

    orders.j.admin.resolve(key, NotPerformed("not in the CRM"), **OPERATOR)

    assert (orders.work(), shop.done) == ([], ["ship", "note"])


@pytest.mark.slow
def test_waits_for_callers_leave_workers_for_other_sagas(new_journal_location, monkeypatch):
    monkeypatch.setattr("journal.sagas.callers._CHECK_SECONDS", NEVER_SECONDS)
    monkeypatch.setattr("journal.sagas.callers._PATIENCE_SECONDS", NEVER_SECONDS)
    failed = set()

    def charge(order):
        if order.input and order.id not in failed:
            failed.add(order.id)
            raise NotPerformed("503")

    saga = Saga("order", bool, [Step("charge", charge, undo=None)])
    with journal.open(new_journal_location(), create=True, state=saga.reducer) as j:
        for number in range(4):
            saga.run(j, str(number), True)
        saga.start(j, "healthy", False)
        with saga.consumer(j, concurrency=4):
            wait_until(lambda: saga.get(j, "healthy").status == "done")
            for number in range(4):  # This ends the one wait that there is.
                saga.run(j, str(number), True)


@pytest.mark.slow
@pytest.mark.parametrize("is_manual, max_sleep", [(False, None), (True, 60)])
def test_recover_sleeps_until_a_retry_unless_its_clock_is_manual_and_it_has_no_max_sleep(is_manual, max_sleep):
    saga = Saga("order", int, [Step("charge", Stub(RetryAfter(0.05), "receipt"), undo=None)])
    with journal.open(":memory:", state=saga.reducer, **({"clock": ManualClock()} if is_manual else {})) as j:
        saga.start(j, "1", 0)

        saga.recover(j, max_sleep=max_sleep)

        assert saga.get(j, "1").status == "done"
