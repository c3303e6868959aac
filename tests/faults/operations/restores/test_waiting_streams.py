"""A backup has a blocked stream, whose events are sent before the journal is lost."""

from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent
from tests.support.live_payments import NAME, Payments, append, open_with, wait_for_cursor
from tests.support.threads import TIMEOUT_SECONDS


@pytest.mark.parametrize("concurrency", [1, 4])
def test_restored_consumer_reads_only_the_waiting_events_and_repeats_none(
    new_journal_location: Callable[[], str], tmp_path: Path, concurrency: int
) -> None:
    payments, frozen = Payments(tmp_path), {"ann/charge", "ann/mail"}

    def intents(event: Committed) -> list[Intent]:
        if event.op_id in frozen:
            raise KeyError(event.stream)
        return payments.intents(event)

    with open_with("sync", new_journal_location()) as j, payments.consumer(j, intents=intents):
        last = append(j, "ann/charge", "ann/refund", "ann/mail", "bob/charge")
        j.wait_for_cursor(NAME, last, timeout=TIMEOUT_SECONDS, only=True)
        j.store.backup(tmp_path / "backup")
        frozen.remove("ann/charge")
        payments.wait_for("ann/refund")

    journal.restore(tmp_path / "backup", location := new_journal_location())
    payments.read.clear()
    with open_with("sync", location) as j, payments.consumer(j, concurrency=concurrency):
        j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
        wait_for_cursor(j, append(j, "bob/refund"))
        assert list(j.store.verify()) == []

    assert "bob/charge" not in payments.read
    assert [name for name in payments.sent() if name.startswith("ann")] == ["ann/charge", "ann/refund", "ann/mail"]
    assert [name for name in payments.sent() if name.startswith("bob")] == ["bob/charge", "bob/refund"]
