"""If the operator follows the checklist, a restore charges a subscriber exactly what she owes."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.faults.restores.subscriptions.histories import VIOLATIONS, History, histories, run
from tests.faults.restores.subscriptions.service import KINDS, Kind

LEAVES = History(("subscribe",), ("cancel",), outage_days=2)
JOINS_AND_LEAVES = History((), ("subscribe", "cancel"), outage_days=2)
PAYS_LEAVES_AND_RETURNS = History(("subscribe",), ("renew", "cancel", "subscribe"), outage_days=2)
EACH_TIMER = [Kind("sleep", "command"), Kind("delay", "job"), Kind("loop", "job"), Kind("sweep", "command")]


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_no_charge_is_wrong_lost_or_repeated(kind: Kind, tmp_path: Path) -> None:
    sample = [history for history in histories(2) if history.lost and history.outage_days]
    assert LEAVES in sample
    assert JOINS_AND_LEAVES in sample

    for history in sample:
        counts = run(kind, history, tmp_path)
        assert counts.keys().isdisjoint(VIOLATIONS), f"{history}: {counts}"


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_payment_that_is_lost_with_its_cancellation_stays_unbooked(kind: Kind, tmp_path: Path) -> None:
    counts = run(kind, PAYS_LEAVES_AND_RETURNS, tmp_path)

    assert counts.keys().isdisjoint(VIOLATIONS), counts
    assert counts["unbooked"] == 1


@pytest.mark.postgres
@pytest.mark.parametrize("kind", EACH_TIMER, ids=str)
@pytest.mark.parametrize(
    "history", [LEAVES, JOINS_AND_LEAVES, PAYS_LEAVES_AND_RETURNS], ids=["leaves", "joins", "returns"]
)
def test_no_charge_is_wrong_lost_or_repeated_on_postgres(
    kind: Kind, history: History, tmp_path: Path, new_postgres_url: Callable[[], str]
) -> None:
    counts = run(kind, history, tmp_path, new_url=new_postgres_url)

    assert counts.keys().isdisjoint(VIOLATIONS), counts


@pytest.mark.parametrize("kind", EACH_TIMER, ids=str)
def test_cancellation_that_is_repeated_after_the_confirmation_is_too_late(kind: Kind, tmp_path: Path) -> None:
    assert run(kind, LEAVES, tmp_path, confirms_first=True) == {"wrong": 2}
