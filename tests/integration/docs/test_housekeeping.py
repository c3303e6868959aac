"""Run the nightly cleanup and the comparison with a provider from the operators' guides."""

from collections.abc import Callable
from datetime import timedelta
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

import journal
from journal.testing import ManualClock
from tests.integration.docs.listings import listings
from tests.support.threads import TIMEOUT_SECONDS


def test_cleanup_deletes_only_old_payouts(tmp_path: Path, new_journal_location: Callable[[], str]) -> None:
    clock = ManualClock()
    with (
        listings("operate/retention.md", tmp_path),
        journal.open(new_journal_location(), create=True, clock=clock) as j,
    ):
        old = j.append("payout/old", 500, op_id="requested")
        j.append("seller/ann", "joined", op_id="joined")
        clock.advance(timedelta(days=91))
        j.append("payout/new", 500, op_id="requested")
        j.recover("payouts", intents=lambda _: [], start="beginning")

        cleanup = import_module("cleanup").nightly_cleanup(j)
        clock.advance(timedelta(days=1))
        assert j.admin.fire_timers() == 1
        with cleanup:
            j.wait_for_cursor("cleanup", j.head(), timeout=TIMEOUT_SECONDS)

        assert j.store.floor("payout/old") >= old.position
        assert j.store.floor("payout/new") == j.store.floor("seller/ann") == 0


def test_comparison_reports_each_difference_but_not_a_charge_after_the_export(tmp_path: Path) -> None:
    clock = ManualClock()
    with listings("operate/logs.md", tmp_path), journal.open(":memory:", clock=clock) as j:
        for order in ("fine", "missing", "twice"):
            j.effect(("charge", order), run=lambda: "receipt")
        for order in ("declined", "denied"):
            with pytest.raises(journal.EffectFailedError):
                j.effect(("charge", order), run=Mock(side_effect=LookupError), permanent=LookupError)
        j.effect(("mail", "fine"), run=lambda: "sent")
        clock.advance(timedelta(minutes=1))
        exported_at = clock.now
        j.effect(("charge", "later"), run=lambda: "receipt")

        differences = import_module("compare").compare(j, ["fine", "twice", "twice", "denied", "stray"], exported_at)

        assert sorted(differences) == [
            "denied: failed here, 1 at the bank",
            "missing: accepted here, 0 at the bank",
            "stray: unknown here, 1 at the bank",
            "twice: accepted here, 2 at the bank",
        ]
