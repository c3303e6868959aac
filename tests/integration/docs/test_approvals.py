"""Run the approval with a timeout from the guide to timers."""

from datetime import timedelta
from importlib import import_module
from pathlib import Path

import pytest

import journal
from journal.testing import ManualClock
from tests.integration.docs.listings import listings


@pytest.mark.parametrize("first, refunds", [("approved", {"refund-1": 1}), ("rejected", {}), ("timed out", {})])
def test_approval_after_the_first_outcome_is_refused(tmp_path: Path, first: str, refunds: dict[str, int]) -> None:
    clock = ManualClock()
    with listings("guides/timers.md", tmp_path):
        approvals = import_module("approvals")
        with journal.open(":memory:", state=approvals.refunds, clock=clock) as j:
            j.execute(approvals.request, "refund-1", key="request")
            if first != "timed out":
                j.execute(approvals.decide, "refund-1", first, key="first")
            clock.advance(timedelta(days=3))  # No process fires the timer in the meantime.

            with pytest.raises(journal.Refused, match=first):
                j.execute(approvals.decide, "refund-1", "approved", key="late")
            j.recover("refunds", intents=approvals.intents)

            assert j.timers() == []
            assert approvals.bank.deliveries() == refunds


@pytest.mark.parametrize("decision", ["requested", "timed out", "approve"])
def test_decision_must_be_an_approval_or_a_rejection(tmp_path: Path, decision: str) -> None:
    with listings("guides/timers.md", tmp_path):
        approvals = import_module("approvals")
        with (
            journal.open(":memory:", state=approvals.refunds) as j,
            pytest.raises(ValueError, match=f"not '{decision}'"),
        ):
            j.execute(approvals.decide, "refund-1", decision, key="decision")
