"""The round trips of timers on PostgreSQL."""

from collections import Counter
from datetime import timedelta

import pytest

import journal

TOTAL = journal.Reducer(initial=int, apply=lambda total, amount: total + amount, type=int)
ACCOUNTS = [f"account-{number}" for number in range(60)]


def schedule_bonuses(tx: journal.Transaction) -> None:
    for account in ACCOUNTS:
        tx.schedule(account, 100, after=timedelta(0))


@pytest.mark.parametrize("has_events", [False, True])
def test_burst_of_timers_on_uncached_streams_shares_its_round_trips(
    postgres_url: str, counts: Counter[str], has_events: bool
) -> None:
    deposits = {account: amount for amount, account in enumerate(ACCOUNTS)} if has_events else {}
    with journal.open(postgres_url, create=True, state=TOTAL) as j:
        j.append_across((account, "deposit", amount) for account, amount in deposits.items())
        j.execute(schedule_bonuses, key="bonuses")

    with journal.open(postgres_url, state=TOTAL) as j:
        counts.clear()

        assert j.admin.fire_timers() == len(ACCOUNTS)

        assert counts["trips"] <= 25
        for account in ACCOUNTS:
            assert j.load(account).state == deposits.get(account, 0) + 100


@pytest.mark.parametrize("cursor", [0, "bonuses"])
def test_timer_that_is_not_due_adds_no_round_trip_to_recover(
    postgres_url: str, counts: Counter[str], cursor: int | str
) -> None:
    def count_trips() -> int:
        j.recover(cursor, intents=lambda _: [])
        counts.clear()
        j.recover(cursor, intents=lambda _: [])
        return counts["trips"]

    with journal.open(postgres_url, create=True, state=TOTAL) as j:
        without_timer = count_trips()
        j.schedule("account", 100, op_id="bonus", after=timedelta(days=1))

        assert 0 < count_trips() <= without_timer
