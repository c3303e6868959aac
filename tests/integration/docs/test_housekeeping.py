"""Run the nightly cleanup of the guide to retention."""

from collections.abc import Callable
from datetime import timedelta
from importlib import import_module
from pathlib import Path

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
