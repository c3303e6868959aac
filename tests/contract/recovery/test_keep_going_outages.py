"""How often a call with `keep_going` tries each row, and for how long it sleeps. These tests run in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from journal import AsyncJournal, Committed, Intent, Journal, NotPerformed, RetryAfter, Settled
from journal.admin import Admin
from tests.contract.recovery.rows import BY, DEFERRED, TIMES_OUT, Bank, states
from tests.support.virtual_time import run_in_virtual_time

pytestmark = pytest.mark.slow
any_provider = pytest.mark.parametrize("provider", [None, "bank"])


class Nights(Bank):
    """`seconds` is how long the last run took."""

    j: AsyncJournal
    admin: Admin
    seconds = 0.0

    async def add(self, rows: range) -> None:
        for row in rows:
            await self.j.append(f"row-{row}", row, op_id=str(row))

    async def run(self, **options: Any) -> Settled:
        time = asyncio.get_running_loop().time
        began_at = time()
        settled = await self.j.recover("payouts", **{"intents": self.intents, "keep_going": True} | options)
        self.seconds = time() - began_at
        assert self.admin.status().needs_operator == any(each.needs_operator for each in settled.left)
        return settled

    def play(self, rows: int, story: Callable[[], Awaitable[None]], **options: Any) -> None:
        async def main(j: AsyncJournal) -> None:
            self.j = j
            self.admin = Journal(j._handle).admin  # Unlike `j.admin`, it may block the loop, which has no threads.
            await self.add(range(rows))
            await story()

        run_in_virtual_time(main, **options)


@pytest.fixture
def nights() -> Nights:
    return Nights()


@any_provider
def test_deferred_rows_cost_one_attempt_each_night_and_no_sleep(nights: Nights, provider: str | None) -> None:
    nights.options["provider"] = provider
    nights.fail(range(30), DEFERRED)

    async def story() -> None:
        for night in (1, 2, 3):
            settled = await nights.run()
            assert states(settled) == [(str(row), "failed", False) for row in range(30)]
            assert (nights.attempts.total(), nights.seconds < 1) == (270 + 30 * night, True)

    nights.play(300, story)
    assert sorted(nights.paid) == list(range(30, 300))


@pytest.mark.parametrize(
    "options, attempts, left",
    [
        ({"idempotent": 3_600}, 2, []),
        ({"idempotent": "forever"}, 2, []),
        ({"has_lookup": True, "grace": 0}, 2, []),
        ({}, 1, [("0", "uncertain", True)]),
    ],
    ids=["idempotent", "forever", "lookup", "bare"],
)
def test_unknown_outcome_gets_a_second_turn(nights: Nights, options: dict[str, Any], attempts: int, left: Any) -> None:
    nights.options = options
    nights.errors[0] = lambda: nights.errors.pop(0) and TIMES_OUT()

    async def story() -> None:
        assert states(await nights.run()) == left
        assert nights.seconds < 2

    nights.play(1, story)
    assert nights.attempts[0] == attempts


def test_unknown_outcome_gets_no_third_turn(nights: Nights) -> None:
    nights.options["idempotent"] = 3_600
    nights.fail([0], TIMES_OUT)

    async def story() -> None:
        assert states(await nights.run()) == [("0", "failed", False)]
        assert (nights.attempts[0], round(nights.seconds)) == (2, 1)

    nights.play(1, story)


@pytest.mark.parametrize("grace", [60, 600])
def test_default_max_sleep_waits_out_the_grace_period(nights: Nights, grace: int) -> None:
    nights.options["has_lookup"] = True
    nights.errors[0] = lambda: nights.errors.pop(0) and TIMES_OUT()

    async def story() -> None:
        assert (await nights.run()).left == ()
        assert round(nights.seconds) == grace

    nights.play(1, story, grace=grace)
    assert nights.paid == [0]


@pytest.mark.parametrize("delay, seconds", [(50, 100), (121, 0)])
def test_delays_end_the_call_once_they_would_exceed_max_sleep(nights: Nights, delay: int, seconds: int) -> None:
    nights.fail([0], partial(RetryAfter, delay))

    async def story() -> None:
        assert states(await nights.run()) == [("0", "failed", False)]
        assert round(nights.seconds) == seconds

    nights.play(2, story)


def test_slow_polls_that_leave_no_time_to_sleep_do_not_keep_the_call_going(nights: Nights) -> None:
    async def intents(_: Committed) -> list[Intent]:
        await asyncio.sleep(2)
        raise RetryAfter(1)

    async def story() -> None:
        async with asyncio.timeout(100):
            assert len((await nights.run(intents=intents, max_sleep=5)).left) == 2

    nights.play(2, story)


@any_provider
def test_five_timeouts_in_a_row_stop_nothing(nights: Nights, provider: str | None) -> None:
    nights.options["provider"] = provider
    nights.fail(range(5), TIMES_OUT)

    async def story() -> None:
        assert states(await nights.run()) == [(str(row), "uncertain", True) for row in range(5)]

    nights.play(50, story)
    assert len(nights.paid) == 45


@any_provider
@pytest.mark.parametrize("concurrency", [1, 4])
def test_outage_leaves_at_most_sixteen_uncertain(nights: Nights, provider: str | None, concurrency: int) -> None:
    nights.options["provider"] = provider
    nights.fail(range(300), TIMES_OUT)

    async def story() -> None:
        for _ in range(5):
            left = (await nights.run(concurrency=concurrency)).left
        uncertain = [each for each in left if each.state == "uncertain"]
        waiting = [each for each in left if each.state == "at-limit" and each.needs_operator]
        assert (len(uncertain), len(waiting), nights.attempts.total()) == (16, 284, 16)
        assert nights.seconds < 1
        assert all(repr(each.key) in waiting[0].error for each in uncertain)

        nights.errors.clear()
        for each in uncertain:
            nights.admin.resolve(each.key, NotPerformed("not at the bank"), **BY)
        assert (await nights.run(concurrency=concurrency)).left == ()

    nights.play(300, story)
    assert sorted(nights.paid) == list(range(300))


@any_provider
def test_rows_that_were_deferred_do_not_escape_the_limit_in_an_outage(nights: Nights, provider: str | None) -> None:
    nights.options["provider"] = provider

    async def story() -> None:
        nights.fail(range(40), DEFERRED)
        await nights.run()
        nights.fail(range(40), TIMES_OUT)
        for _ in range(4):
            left = (await nights.run()).left
        assert sum(each.state == "uncertain" for each in left) == 16

    nights.play(40, story)


def test_each_further_run_in_an_outage_only_makes_three_probes(nights: Nights) -> None:
    nights.options["on_uncertain"] = "continue"
    nights.fail(range(50), TIMES_OUT)

    async def story() -> None:
        for total in (11, 14, 17):
            assert len((await nights.run()).left) == 50
            assert nights.attempts.total() == total

    nights.play(50, story)


def test_healthy_rows_do_not_let_one_run_pass_every_mail_of_a_dead_gateway(nights: Nights) -> None:
    nights.options["on_uncertain"] = "continue"
    nights.fail(range(0, 120, 2), TIMES_OUT)

    async def story() -> None:
        await nights.run()
        assert 16 <= nights.attempts.total() - len(nights.paid) <= 48

    nights.play(120, story)


def test_deferred_row_keeps_its_count_if_it_has_to_queue_for_its_provider(nights: Nights) -> None:
    nights.options |= {"provider": "bank", "idempotent": "forever"}
    nights.fail([1, 2], TIMES_OUT)  # These are newer, so they open the circuit first on each later night.
    nights.fail([0], DEFERRED)

    async def story() -> None:
        for _ in range(10):
            settled = await nights.run()
        assert (states(settled)[0], nights.attempts[0]) == (("0", "failed", True), 10)

    nights.play(3, story)


@any_provider
def test_outage_of_effects_that_can_always_be_repeated_ends_the_call(nights: Nights, provider: str | None) -> None:
    nights.options |= {"provider": provider, "idempotent": "forever"}
    nights.fail(range(50), TIMES_OUT)

    async def story() -> None:
        assert len((await nights.run()).left) == 50
        assert len(nights.attempts) == 11

        nights.errors.clear()
        assert (await nights.run()).left == ()

    nights.play(50, story)


@any_provider
def test_rows_with_a_lookup_that_always_fail_do_not_fill_the_limit(nights: Nights, provider: str | None) -> None:
    nights.options |= {"provider": provider, "has_lookup": True}
    nights.fail(range(30), TIMES_OUT)

    async def story() -> None:
        await nights.run()
        assert sorted(nights.paid) == list(range(30, 165))

        await nights.add(range(165, 200))
        assert len((await nights.run()).left) == 30

    nights.play(165, story)


def slowly(nights: Nights, seconds: float) -> Callable[[Committed], list[Intent]]:
    async def pay(row: int) -> None:
        await asyncio.sleep(seconds)
        nights.pay(row)

    return lambda event: [Intent(("pay", event.data), partial(pay, event.data), idempotent="forever", provider="bank")]


def test_timeout_lets_the_running_event_finish_and_lists_the_rest(nights: Nights) -> None:
    async def story() -> None:
        settled = await nights.run(intents=slowly(nights, 10), timeout=15)
        assert (settled.stopped.reason, states(settled)) == ("timeout", [("2", "waiting", False)])

    nights.play(3, story)
    assert nights.paid == [0, 1]


@pytest.mark.parametrize("seconds, reason", [(50, None), (500, "in_flight")])
def test_overlapping_run_waits_within_max_sleep(nights: Nights, seconds: int, reason: str | None) -> None:
    async def story() -> None:
        first = asyncio.create_task(nights.run(intents=slowly(nights, seconds)))
        await asyncio.sleep(1)
        second = await nights.run()
        assert (second.stopped and second.stopped.reason, second.ran) == (reason, 0)
        assert nights.seconds == pytest.approx(min(seconds - 1, 120), abs=1)
        await first

    nights.play(1, story)


def test_cancelled_call_releases_the_cursor(nights: Nights) -> None:
    async def story() -> None:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(nights.run(intents=slowly(nights, 10)), 5)
        await asyncio.sleep(20)
        assert not nights.admin.consumers()[0].is_running
        assert (await nights.run(intents=slowly(nights, 10))).left == ()

    nights.play(3, story)
    assert sorted(nights.paid) == [0, 1, 2]
