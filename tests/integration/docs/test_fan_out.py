"""Run the batch of payouts from the guide to sagas."""

from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

import journal
from journal.testing import Work, crash_points, explore
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/processes.md", tmp_path):
        yield


def pay(sellers: list[str], location: str = ":memory:", concurrency: int = 1) -> list[dict[str, str]]:
    """Run a batch, and return the outcomes of each `Finished` event."""
    batches = import_module("batches")
    with journal.open(location, create=True, events=batches.Event, state=batches.state, grace=0) as j:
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

    expected = {("payout", f"payout/batch-1/{seller}"): 1 for seller in sellers}
    assert import_module("payouts").bank.deliveries() == expected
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
        edit("payouts.py", "on_permanent_failure=lambda _: [failed],", "")
    payouts = import_module("payouts")
    payouts.bank.deliver = Mock(side_effect=[payouts.AccountClosedError, "receipt"])

    assert pay(["ann", "bob"]) == finished


class Bank:
    """Pays a seller, unless they have closed their account."""

    def __init__(self) -> None:
        self.paid: list[str] = []
        self.closed: set[str] = set()

    def deliver(self, key: tuple[str, str]) -> str:
        seller = seller_of(key)
        if seller in self.closed:
            raise import_module("payouts").AccountClosedError
        self.paid.append(seller)
        return "receipt"

    def find(self, key: tuple[str, str]) -> str:
        if seller_of(key) not in self.paid:
            raise journal.NotPerformed
        return "receipt"


def seller_of(key: tuple[str, str]) -> str:
    _, stream = key
    return stream.removeprefix("payout/batch-1/")


def test_every_history_pays_each_seller_at_most_once_and_reports_the_truth(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    batches = import_module("batches")
    payouts = import_module("payouts")
    sellers = ["ann", "bob"]

    def scenario(j: journal.Journal, work: Work) -> None:
        bank = Bank()
        monkeypatch.setattr(payouts, "bank", bank)
        meanwhile = {f"{seller} closes the account": partial(bank.closed.add, seller) for seller in sellers}
        j.execute(batches.start, "batch-1", sellers, key="batch-1")

        assert not work(payouts.payouts, meanwhile=meanwhile)

        outcomes = {seller: "paid" if seller in bank.paid else "failed" for seller in sellers}
        assert [event.data for event in j.read("batch-1", types=batches.Finished)] == [batches.Finished(outcomes)]
        assert len(bank.paid) == len(set(bank.paid))
        assert set(bank.paid) | bank.closed == set(sellers)
        assert capfd.readouterr().out in ("", f"summary: {outcomes}\n")  # A timeout may lose the summary.

    explore(scenario, events=batches.Event, state=batches.state)


@pytest.mark.not_on("darwin", "win32", reason="the scenario inherits the guide's modules through a fork")
@pytest.mark.slow(nightly=True)
def test_no_crash_repeats_a_payout_or_loses_the_join() -> None:
    # A kill may leave the summary itself uncertain.
    edit("payouts.py", 'on_uncertain="continue"', 'idempotent="forever", on_uncertain="continue"')

    def scenario(path: str) -> None:
        assert pay(["ann", "bob"], path) == [{"ann": "paid", "bob": "paid"}]

    crash_points(scenario, import_module("payouts").bank, points_max=12).check()
