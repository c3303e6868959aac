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
        before = call("stats").commits

        call("recover", "receipts", intents=receipt, concurrency=concurrency)

        assert call("stats").commits - before == 2
        assert call("cursor", "receipts") == event.position


def test_consumer_takes_two_commits(tmp_path: Path) -> None:
    with journal.open(tmp_path / "journal") as j:
        before = j.stats().commits
        with j.consumer("receipts", intents=receipt):
            for number in range(20):
                event = j.append("orders", {}, op_id=str(number))
                j.wait_for_cursor("receipts", event.position)

        appends = 20
        ownership = 3  # The consumer creates, claims and releases its cursor.
        assert j.stats().commits - before <= appends + ownership + 2 * 20
