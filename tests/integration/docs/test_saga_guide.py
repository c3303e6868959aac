"""Run the process of the guide to sagas that branch, and break its rules."""

from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal
from journal.testing import ManualClock, Work, explore
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit

ORDER = "order-1"


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/processes.md", tmp_path):
        yield


class Bank:
    """Performs the requests for one order, apart from those that it's `declining`."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.declining: set[str] = set()
        self.done: list[str] = []

    def deliver(self, reference: str) -> str:
        action, _ = reference.split()
        if action in self.declining:
            raise import_module("orders").Declined
        if action in ("charge", "invoice"):
            assert self.j.load(ORDER).state != "cancelled", f"it's too late for the {action}"
        self.done.append(action)
        return reference

    def find(self, reference: str) -> str:
        if reference.split(maxsplit=1)[0] not in self.done:
            raise journal.NotPerformed("no such request")
        return reference


def place_order(j: Journal) -> Bank:
    orders: Any = import_module("orders")
    orders.bank = bank = Bank(j)
    record(j, "placed")
    return bank


def record(j: Journal, event: str) -> None:
    j.execute(import_module("orders").record, ORDER, event, key=event)


def explore_order() -> set[str]:
    """Return the different outcomes, each as the order's status and what the bank has done."""
    orders = import_module("orders")
    outcomes = set()

    def scenario(j: Journal, work: Work) -> None:
        bank = place_order(j)
        meanwhile = {"it's cancelled": partial(record, j, "cancelled"), "it's paid": partial(record, j, "paid")}
        only_if = {"it's paid": lambda: "invoice" in bank.done}
        for action in ("charge", "invoice"):
            meanwhile[f"the {action} is declined"] = partial(bank.declining.add, action)
            only_if[f"the {action} is declined"] = lambda: not bank.done

        assert not work(partial(orders.steps, j), meanwhile=meanwhile, only_if=only_if)
        outcomes.add(" ".join([f"{j.load(ORDER).state}:", *bank.done]))

    explore(scenario, state=orders.state)
    return outcomes


def test_order_is_paid_or_undone() -> None:
    paid = {"paid: charge", "paid: invoice"}

    assert explore_order() == paid | {"cancelled:", "cancelled: charge refund", "cancelled: invoice void"}


def test_step_starts_after_the_cancellation_without_give_up_if() -> None:
    edit("orders.py", 'give_up_if=lambda: j.load(order).state == "cancelled",', "")

    with pytest.raises(AssertionError, match="too late for the charge"):
        explore_order()


def cancel_behind_a_parked_charge() -> list[str]:
    """Lose the charge's response, park its event and cancel the order. Return what the bank has done by then."""
    orders, clock = import_module("orders"), ManualClock()
    with journal.open(":memory:", state=orders.state, clock=clock) as j:
        bank = place_order(j)
        recover = partial(j.recover, "steps", intents=partial(orders.steps, j))

        def time_out(reference: str) -> None:
            Bank.deliver(bank, reference)
            raise TimeoutError

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(bank, "deliver", time_out)
            recover()
        j.admin.park_event("steps", 1, force=True, actor="ann", reason="the bank is slow")
        record(j, "cancelled")
        clock.advance(timedelta(hours=1))
        recover()
        return bank.done


def test_undo_waits_for_a_step_in_doubt() -> None:
    with pytest.raises(journal.EffectUnresolvedError):
        cancel_behind_a_parked_charge()


def test_undo_that_catches_every_error_keeps_the_payment() -> None:
    edit("orders.py", "except journal.EffectFailedError:", "except Exception:")

    assert cancel_behind_a_parked_charge() == ["charge"]


def test_result_of_a_step_without_a_record_stops_the_undo() -> None:
    edit("orders.py", "if j.get_effect(key) is None:", "if False:")

    with pytest.raises(AssertionError, match=r"it has no record.*an older release"):
        explore_order()
