"""After a restore, some requests can be repeated only once the effects of earlier ones have finished."""

import contextlib
import os
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal
from tests.support.cli import json_logger, run, run_json

pytestmark = pytest.mark.slow

CUSTOMERS = ("ann", "bob", "cy")


def apply(is_taken: bool, event: str) -> bool:
    if event == "declined":
        return False
    if is_taken:
        raise journal.Refused("the seat is taken")
    return True


SEATS = journal.Reducer(initial=bool, apply=apply, type=bool, prefix="seat-")


def buy(tx: journal.Transaction, customer: str) -> None:
    tx.append("seat-1", customer)


class Shop:
    """Sells one seat. Only Cy's card works. The journal is closed between calls, so that commands can open it."""

    def __init__(self, location: str, log: Path) -> None:
        self.charges: list[str] = []
        self.open = partial(journal.open, location, state=SEATS, logger=json_logger(log))

    def take_orders(self) -> None:
        with self.open() as j, contextlib.suppress(journal.Refused):
            for customer in CUSTOMERS:
                j.execute(buy, customer, key=customer, actor=customer)

    def take_payments(self) -> None:
        with self.open() as j:
            for _ in range(2):  # The second call passes the event that a decline has appended.
                report = j.recover("payments", intents=partial(self._intents, j), start="beginning")
                assert report.stopped is None

    def _intents(self, j: Journal, event: Committed[str]) -> list[Intent]:
        def charge() -> str:
            self.charges.append(event.data)
            if event.data != "cy":
                raise PermissionError("declined")
            return "receipt"

        def free_seat(_error: journal.EffectFailedError) -> list[Intent]:
            j.append("seat-1", "declined", op_id=f"declined-{event.data}")
            return []

        if event.data == "declined":
            return []
        key = ("charge", event.data)
        return [
            Intent(key, charge, reconcile=lambda: "receipt", permanent=PermissionError, on_permanent_failure=free_seat)
        ]


def test_seat_that_was_declined_twice_needs_three_rounds(
    new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    log = tmp_path / "old.log"
    original = Shop(new_journal_location(), log)
    with original.open() as j:
        j.backup(tmp_path / "backup")
    for _ in CUSTOMERS:
        original.take_orders()
        original.take_payments()
    restored = new_journal_location()
    journal.restore(tmp_path / "backup", restored)
    confirm = ("store", "confirm-restored", restored, "--logs", log)
    shop = Shop(restored, tmp_path / "new.log")

    shop.take_orders()
    confirmation = run(*confirm, "--reason", "disk failure")
    assert confirmation.exit_code == 0, confirmation.output
    assert "Not repeated yet: 2 commands, 4 events. Don't admit new requests" in confirmation.stderr
    shop.take_payments()
    assert run("status", restored).exit_code == 1

    shop.take_orders()
    shop.take_payments()
    assert "Not repeated yet: 1 command, 1 event." in run(*confirm, "--dry-run").stdout
    assert run("status", restored).exit_code == 1

    shop.take_orders()
    shop.take_payments()
    assert "Not repeated yet: no events or commands." in run(*confirm, "--dry-run").stdout
    assert run("status", restored).exit_code == 0

    assert original.charges == ["ann", "bob", "cy"]
    assert shop.charges == []


def test_confirmation_counts_lost_timer_calls(new_journal_location: Callable[[], str], tmp_path: Path) -> None:
    log = tmp_path / "old.log"
    with journal.open(new_journal_location(), logger=json_logger(log)) as j:
        j.backup(tmp_path / "backup")
        j.schedule("ann", "expired", op_id="hold", after=timedelta(days=1))
        j.cancel_timers("ann", op_id="paid")
    restored = new_journal_location()
    journal.restore(tmp_path / "backup", restored)

    (report,) = run_json("store", "confirm-restored", restored, "--logs", log, "--reason", "disk failure")

    assert report["not_repeated"] == {"schedule call": 1, "cancel_timers call": 1}


@pytest.mark.not_on("win32", reason="needs /dev/fd")
def test_logs_from_a_pipe_are_applied_instead_of_being_used_up_by_the_count(tmp_path: Path) -> None:
    log = tmp_path / "old.log"
    backup = tmp_path / "backup"
    with journal.open(tmp_path / "live", logger=json_logger(log)) as j:
        j.backup(backup)
        j.effect("mail", run=lambda: "sent")
    reader, writer = os.pipe()
    os.write(writer, log.read_bytes())
    os.close(writer)

    with os.fdopen(reader):
        (report,) = run_json("store", "confirm-restored", backup, "--logs", f"/dev/fd/{reader}", "--reason", "disk")

    assert report["not_repeated"] is None
    with journal.open(backup, grace=0) as j:
        assert isinstance(j.effect("mail", run=lambda: "sent again"), journal.Uncertain)
