"""After a restore, some requests can be repeated only once the effects of earlier ones have finished."""

import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal
from journal.errors import JournalBusyError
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
        self.open = partial(journal.open, location, create=True, state=SEATS, logger=json_logger(log))

    def take_orders(self) -> None:
        with self.open() as j, contextlib.suppress(journal.Refused, JournalBusyError):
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


def test_seat_that_was_declined_twice_is_held_until_its_last_buyer_is_back(
    new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    log = tmp_path / "old.log"
    original = Shop(new_journal_location(), log)
    with original.open() as j:
        j.store.backup(tmp_path / "backup")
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
    shop.take_payments()

    for _ in ("bob", "cy"):
        assert run_json("store", "release", restored, "--reason", "resubmitted")[0]["held_streams"] == 1
        assert run("status", restored).exit_code == 1
        shop.take_orders()
        shop.take_payments()
    assert run_json("store", "release", restored, "--reason", "resubmitted")[0]["held_streams"] == 0
    assert run("status", restored).exit_code == 0

    assert original.charges == ["ann", "bob", "cy"]
    assert shop.charges == []
