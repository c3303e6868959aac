"""A `ManualClock` keeps its time across the restarts of `crash_points`."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial

import journal
from journal import Committed, Intent
from journal.testing import FakeProvider, ManualClock, after_crash, crash_points, pass_time, pass_time_async

DAY = timedelta(days=1)
INVOICES = {"invoice-2026-01-01": 1, "invoice-2026-01-02": 1, "invoice-2026-01-03": 1}


def invoices(bank: FakeProvider, clock: Callable[[], int], _: Committed) -> list[Intent]:
    key = f"invoice-{datetime.fromtimestamp(clock() / 1e9, UTC).date()}"
    return [Intent(key, lambda: bank.deliver(key), reconcile=lambda: bank.find(key))]


def bill_for_three_days(bank: FakeProvider, path: str) -> None:
    clock = ManualClock()
    with journal.open(path, clock=clock, grace=0) as j:
        bill = partial(j.recover, "billing", intents=partial(invoices, bank, clock))
        j.cron("plan", "due", "0 9 1,2 * *", "UTC", name="invoice")
        pass_time(j, clock, 2 * DAY, bill)
        j.append("plan", "due", op_id="last")
        pass_time(j, clock, 2 * DAY, bill)


def test_keys_with_the_date_are_neither_duplicated_nor_lost() -> None:
    bank = FakeProvider(proves_absence=True)

    crash_points(partial(bill_for_three_days, bank), bank, points_max=12).check()

    assert bank.deliveries() == INVOICES


def test_clock_from_outside_an_async_scenario_keeps_its_time() -> None:
    bank = FakeProvider(proves_absence=True)
    clock = ManualClock()

    async def scenario(path: str) -> None:
        async with journal.open_async(path, clock=clock, grace=0) as j:
            await j.cron("plan", "due", "0 9 * * *", "UTC", name="invoice")
            bill = partial(j.recover, "billing", intents=partial(invoices, bank, clock))
            await pass_time_async(j, clock, 3 * DAY, bill)

    crash_points(scenario, bank, points_max=6).check()

    assert bank.deliveries() == INVOICES
    assert clock() == ManualClock()()


def test_after_crash_continues_each_clock_from_its_own_time() -> None:
    bank = FakeProvider()
    start = ManualClock()()

    def scenario(path: str) -> list[int]:
        ours, theirs = ManualClock(), ManualClock()
        at_start = [ours(), theirs()]
        ours.advance(5)
        with journal.open(path, clock=ours, grace=0) as j:
            j.effect("charge", run=lambda: bank.deliver("charge"), reconcile=lambda: bank.find("charge"))
        return at_start

    with after_crash(scenario, bank, number=2) as path:
        assert scenario(path) == [start + 5 * 10**9, start]
    assert ManualClock()() == start
