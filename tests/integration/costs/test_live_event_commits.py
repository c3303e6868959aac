"""The commits of a local journal for one new event with one effect: its intent, and its outcome with the cursor."""

from pathlib import Path

import pytest

import journal
from tests.integration.costs.calls import opened, receipt

pytestmark = pytest.mark.usefixtures("no_timed_work")


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("is_async", [False, True])
def test_recover_takes_two_commits(tmp_path: Path, is_async: bool, concurrency: int) -> None:
    with opened(str(tmp_path / "journal"), is_async) as call:
        call("recover", "receipts", intents=receipt)
        event = call("append", "orders", {}, op_id="1")
        before = call("store.stats").commits

        call("recover", "receipts", intents=receipt, concurrency=concurrency)

        assert call("store.stats").commits - before == 2
        assert call("cursor", "receipts") == event.position


def test_consumer_takes_two_commits(tmp_path: Path) -> None:
    with journal.open(tmp_path / "journal", create=True) as j:
        before = j.store.stats().commits
        with j.consumer("receipts", intents=receipt):
            for number in range(20):
                event = j.append("orders", {}, op_id=str(number))
                j.wait_for_cursor("receipts", event.position)

        appends = 20
        ownership = 3  # The consumer creates, claims and releases its cursor.
        assert j.store.stats().commits - before <= appends + ownership + 2 * 20


def confirm(tx: journal.Transaction, order: str, is_sold_out: bool) -> None:
    if is_sold_out:
        raise journal.Refused("sold out")
    tx.append(order, "confirmed")


@pytest.mark.parametrize("is_sold_out", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
def test_command_or_its_refusal_takes_one_commit(tmp_path: Path, is_async: bool, is_sold_out: bool) -> None:
    command = journal.Execute(confirm, "order-1", is_sold_out, name="confirm", on_refused=lambda _: [])
    with opened(str(tmp_path / "journal"), is_async) as call:
        call("append", "order-1", "placed", op_id="1")
        before = call("store.stats").commits

        call("recover", 0, intents=lambda _: [command])

        assert call("store.stats").commits - before == 1
