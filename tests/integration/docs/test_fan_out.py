"""Run the batch of payouts from the guide to multi-step effects."""

from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

import journal
from journal.testing import crash_points
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/fan-out.md", tmp_path):
        yield


def pay(sellers: list[str], location: str = ":memory:", concurrency: int = 1) -> list[dict[str, str]]:
    """Run a batch, and return the outcomes of each `Finished` event."""
    batches = import_module("batches")
    with journal.open(location, events=batches.Event, state=batches.state, grace=0) as j:
        j.execute(batches.start, "batch-1", sellers, key="batch-1")
        intents = import_module("payouts").payouts
        for _ in range(2):  # The summary's event is appended during the first call.
            j.recover("payouts", intents=intents, concurrency=concurrency)
        return [event.data.outcomes for event in j.read("batch-1", types=batches.Finished)]


@pytest.mark.parametrize("sellers", ["", "aa", "abcdefgh"], ids=["empty", "repeated", "racing"])
def test_batch_finishes_once(
    sellers: str, new_journal_location: Callable[[], str], capfd: pytest.CaptureFixture[str]
) -> None:
    assert pay(list(sellers), new_journal_location(), concurrency=8) == [dict.fromkeys(sellers, "paid")]

    assert import_module("payouts").bank.deliveries() == {("payout", "batch-1", seller): 1 for seller in sellers}
    assert capfd.readouterr().out.count("summary:") == 1


@pytest.mark.parametrize("sellers", [[], ["ann"]])
def test_batch_cannot_be_started_again(sellers: list[str]) -> None:
    batches = import_module("batches")
    with journal.open(":memory:", events=batches.Event, state=batches.state) as j:
        for _ in range(2):  # A retry of the same request is still fine.
            j.execute(batches.start, "batch-1", sellers, key="first")

        with pytest.raises(journal.Refused, match="already been started"):
            j.execute(batches.start, "batch-1", ["ann", "bob"], key="second")


@pytest.mark.parametrize("has_handler, finished", [(True, [{"ann": "failed", "bob": "paid"}]), (False, [])])
def test_batch_with_a_failed_payout_finishes_only_with_the_handler(has_handler: bool, finished: list[object]) -> None:
    if not has_handler:
        edit("payouts.py", "on_permanent_failure=lambda error: [failed],", "")
    payouts = import_module("payouts")
    payouts.bank.deliver = Mock(side_effect=[payouts.AccountClosed, "receipt"])

    assert pay(["ann", "bob"]) == finished


@pytest.mark.not_on("darwin", "win32", reason="the scenario inherits the guide's modules through a fork")
def test_no_crash_repeats_a_payout_or_loses_the_join() -> None:
    edit("payouts.py", "idempotent=False", 'idempotent="forever"')  # A kill may leave the summary itself uncertain.

    def scenario(path: str) -> None:
        assert pay(["ann", "bob"], path) == [{"ann": "paid", "bob": "paid"}]

    crash_points(scenario, import_module("payouts").bank, points_max=12).check()
