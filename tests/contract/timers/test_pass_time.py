"""`pass_time` and its async form."""

import asyncio
from typing import Any

import pytest

import journal
from journal import Committed, Execute, Intent
from journal.testing import ManualClock, pass_time, pass_time_async
from tests.contract.timers.shop import DAY, ORDERS, START, set_renewal


def test_each_timer_fires_at_its_own_time_and_can_set_the_next(path: Any, clock: ManualClock) -> None:
    start = clock.now

    def renew(event: Committed) -> list[Execute]:
        days = {1: 29, 2: 60, 3: 90}[event.sequence]  # The second timer is due as soon as it is set.
        return [Execute(set_renewal, "plan", START + days * DAY, name="renew")]

    with journal.open(path, create=True, clock=clock) as j:
        j.execute(set_renewal, "plan", START + 30 * DAY, key="start")
        pass_time(j, clock, 70 * DAY, lambda: j.recover("billing", intents=renew))
        times = [*(event.at for event in j.read()), clock.now]
    assert [(time - start) / DAY for time in times] == [30, 30, 60, 70]


def test_timer_that_a_second_recovery_fires_is_handled_before_time_moves_on(clock: ManualClock) -> None:
    start = clock.now
    handled_at = {}

    def retry_at_once(event: Committed) -> list[Intent]:
        handled_at[event.data] = clock.now
        if event.data == "charge":
            j.schedule("plan", "retry", op_id="2", at=START)
        return []

    def recover_both() -> None:
        j.recover("charges", intents=retry_at_once, start="beginning")
        j.recover("mails", intents=lambda _: [], start="beginning")

    with journal.open(":memory:", clock=clock) as j:
        j.append("plan", "charge", op_id="1")
        pass_time(j, clock, DAY, recover_both)
    assert handled_at == {"charge": start, "retry": start}


def test_endless_events_fail_the_test(clock: ManualClock) -> None:
    with journal.open(":memory:", clock=clock) as j, pytest.raises(AssertionError, match="still appear"):
        pass_time(j, clock, DAY, lambda: j.append("ann", "ping", op_id=str(j.head())))


@pytest.mark.slow
def test_async_journal_needs_the_async_form(path: Any, clock: ManualClock) -> None:
    handled = []

    def intents(event: Committed) -> list[Intent]:
        handled.append(event.op_id)
        return []

    async def main() -> None:
        async with journal.open_async(path, create=True, clock=clock) as j:
            await j.cron("reports", "report", "30 2 * * *", "UTC", name="nightly")
            with pytest.raises(TypeError, match="pass_time_async"):
                pass_time(j, clock, DAY)
            await pass_time_async(j, clock, 10 * DAY, lambda: j.recover("reports", intents=intents))

    asyncio.run(main())
    assert len(handled) == 10


def test_cancelling_the_async_form_cancels_each(clock: ManualClock) -> None:
    async def main() -> None:
        is_waiting, has_ended = asyncio.Event(), asyncio.Event()

        async def hang() -> None:
            is_waiting.set()
            try:
                await asyncio.Event().wait()
            finally:
                has_ended.set()

        async with journal.open_async(":memory:", clock=clock) as j:
            passing = asyncio.create_task(pass_time_async(j, clock, DAY, hang))
            await is_waiting.wait()
            passing.cancel()
            await asyncio.wait([passing])
            assert has_ended.is_set()

    asyncio.run(main())


def test_timer_that_cannot_fire_fails_the_test(clock: ManualClock) -> None:
    with journal.open(":memory:", state=ORDERS, clock=clock) as j:
        j.schedule("order-1", "expired", op_id="1", after=DAY)
        with pytest.raises(AssertionError, match="Refused"):
            pass_time(j, clock, 2 * DAY)

        j.cancel_timers("order-1", op_id="2")
        j.schedule("ann", "remind", op_id="3", after=DAY)
        clock.advance(30 * DAY)
        with pytest.raises(AssertionError, match="is due, but cannot fire"):
            pass_time(j, clock, DAY)


def test_journal_with_another_clock_is_rejected(clock: ManualClock) -> None:
    with journal.open(":memory:") as j, pytest.raises(ValueError, match="clock=clock"):
        pass_time(j, clock, DAY)
