"""Each named provider has its own slots, lanes and limits. All times are virtual."""

import asyncio
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest

from journal import Committed, Execute, RetryAfter, Transaction
from tests.contract.recovery.traffic import (
    CONCURRENCY,
    HANGS,
    NO_RETRIES,
    QUICK,
    REFUSED,
    SLOW,
    UNAVAILABLE,
    Call,
    Reply,
    Traffic,
    now,
)

pytestmark = pytest.mark.slow

AT_ONCE = 0.1
"""An order with one quick call has taken no longer than this, unless it has waited."""
PASSED_IN_DOUBT: dict[str, Any] = {"idempotent": False, "on_uncertain": "continue"}


@pytest.fixture
def traffic() -> Traffic:
    return Traffic()


def until(end: float, reply: Reply) -> Callable[[Call], Reply]:
    return lambda call: reply if call.at < end else QUICK


def one_in(count: int, reply: Reply) -> Callable[[Call], Reply]:
    return lambda call: QUICK if call.order % count else reply


# Slots


def test_quick_calls_at_several_providers_share_the_concurrency(traffic: Traffic) -> None:
    for bank in "abc":
        traffic.replies[bank] = Reply(0.9)
        traffic.order(bank, count=8)

    traffic.run(10)

    assert traffic.peak["all"] == CONCURRENCY
    assert max(map(traffic.longest_wait, "abc")) < 6


def test_slow_calls_without_a_name_get_no_extra_threads(traffic: Traffic) -> None:
    traffic.options["export"] = {"provider": None}
    traffic.replies["export"] = SLOW
    traffic.order("export", count=12)

    traffic.run(80)

    assert (traffic.peak["all"], len(traffic.done["export"])) == (CONCURRENCY, 12)


@pytest.mark.parametrize("steps", [["bank"], ["seats", "bank"]], ids=["first step", "second step"])
def test_slow_provider_gets_its_own_slots_and_serves_its_lane_in_order(traffic: Traffic, steps: list[str]) -> None:
    traffic.replies["bank"] = SLOW
    traffic.order(*steps, count=16, every=0.5)

    traffic.run(110)

    assert traffic.peak["bank"] == CONCURRENCY
    assert list(traffic.done["bank"]) == list(range(16))


@pytest.mark.parametrize(
    "reply", [SLOW, HANGS, one_in(5, HANGS), until(40, HANGS)], ids=["slow", "hangs", "one in five", "recovers"]
)
def test_trouble_at_one_provider_does_not_delay_another(traffic: Traffic, reply: Any) -> None:
    traffic.replies["bank"] = reply
    traffic.order("bank", count=40, every=2)
    traffic.order("mail", count=16, at=0.5, every=5)

    traffic.run(90)

    assert traffic.longest_wait("mail") < AT_ONCE


def test_burst_at_a_hanging_provider_delays_another_for_one_second(traffic: Traffic) -> None:
    traffic.replies["bank"] = HANGS
    traffic.order("bank", count=30)
    traffic.order("mail", at=0.01)

    traffic.run(5)

    assert traffic.longest_wait("mail") < 1 + AT_ONCE


def test_tenants_that_hang_do_not_starve_the_others_of_their_provider(traffic: Traffic) -> None:
    traffic.options["dead"] = traffic.options["live"] = {"provider": "bank", "idempotent": "forever"}
    traffic.replies["dead"] = HANGS
    traffic.order("dead", count=10, every=20)
    traffic.order("live", count=40, at=1, every=5)

    traffic.run(200, concurrency=8)

    assert traffic.longest_wait("live") < AT_ONCE


def test_many_slow_providers_use_at_most_eight_times_the_concurrency(traffic: Traffic) -> None:
    banks = [f"bank {number}" for number in range(40)]
    for bank in banks:
        traffic.replies[bank] = SLOW
        traffic.order(bank, count=2)

    traffic.run(150)

    assert 4 * CONCURRENCY < traffic.peak["all"] <= 8 * CONCURRENCY
    assert max(map(traffic.longest_wait, banks)) < 150


def test_slow_providers_leave_extra_threads_for_one_that_becomes_slow_later(traffic: Traffic) -> None:
    for number in range(7):
        traffic.replies[f"bank {number}"] = Reply(5)
        traffic.order(f"bank {number}", count=40, at=number)
    traffic.replies["export"] = SLOW
    traffic.order("export", count=2, at=15)
    traffic.order("mail", count=10, at=17, every=1)

    traffic.run(45)

    assert traffic.longest_wait("export") < SLOW.seconds + AT_ONCE
    assert traffic.longest_wait("mail") < AT_ONCE


def test_backlog_at_slow_providers_does_not_starve_the_retry_of_another(traffic: Traffic) -> None:
    """Each turn from their lanes keeps its common slot while its generator prepares the call."""
    prepared: set[int] = set()

    async def prepare(event: Committed) -> None:
        # The first turn is quick, so that the backlog builds up in the lanes instead of the ready queue.
        await asyncio.sleep(0.9 if event.position in prepared else 0)
        prepared.add(event.position)

    traffic.code["prepare"] = prepare
    for bank in "abcd":
        traffic.replies[bank] = Reply(2)
        traffic.order("prepare", bank, count=20)
    traffic.replies["mail"] = lambda call: QUICK if call.is_retry else REFUSED
    traffic.order("mail", at=8)

    traffic.run(20)

    assert traffic.longest_wait("mail") < 5


def test_provider_that_is_quick_again_returns_to_the_common_slots(traffic: Traffic) -> None:
    traffic.replies["bank"] = lambda call: Reply(0.5 if call.order else 2)
    traffic.replies["mail"] = Reply(0.5)
    traffic.order("bank", count=2, every=1.9)
    traffic.order("bank", count=10, at=5)
    traffic.order("mail", count=10, at=5)

    traffic.run(10)

    assert traffic.peak["all"] == CONCURRENCY


def note_time(tx: Transaction) -> None:
    tx.append("times", now())


@pytest.mark.parametrize("kind, start", [("generator", 5), ("step", 5), ("command", 22)])
def test_only_a_command_after_a_slow_call_waits_for_a_common_slot(traffic: Traffic, kind: str, start: int) -> None:
    began_at: list[float] = []

    async def work() -> None:
        began_at.append(now())

    async def code(event: Committed) -> Execute | None:
        if kind == "command":
            return Execute(note_time, name="work")
        await (work() if kind == "generator" else traffic.j.step(event.effect_key("work"), work))
        return None

    traffic.code["work"] = code
    traffic.options["export"] = {"provider": None}
    traffic.replies |= {"bank": Reply(5), "export": Reply(20)}
    traffic.order("bank", "work", count=2)
    traffic.order("export", count=CONCURRENCY, at=2)

    traffic.run(30)

    began_at += [event.data for event in traffic.events if event.stream == "times"]
    assert began_at == [pytest.approx(start, abs=AT_ONCE)] * 2
    assert len(traffic.calls["bank"]) == 2


# Breakers


def test_retries_that_hang_get_half_of_their_providers_slots(traffic: Traffic) -> None:
    traffic.options["dead"] = traffic.options["live"] = {"provider": "bank"}
    traffic.replies["dead"] = lambda call: HANGS if call.is_retry else REFUSED
    traffic.order("dead", "live", count=3)
    traffic.order("live", count=20, at=5, every=3)

    traffic.run(70)

    assert traffic.peak["retries"] == CONCURRENCY // 2
    assert len(traffic.done["live"]) == 20


def test_answers_elsewhere_reset_a_breaker_once_in_each_pause(traffic: Traffic) -> None:
    traffic.replies["bank"] = REFUSED
    traffic.order("bank", count=100)
    traffic.order("mail", count=200, every=0.025)

    traffic.run(5)

    # A pause lasts for at least half a second, and each reset admits `concurrency` calls and a probe.
    assert 3 * CONCURRENCY < len(traffic.first_attempts("bank")) <= 11 * (CONCURRENCY + 1)


def test_dead_provider_gets_few_calls_while_nothing_else_answers(traffic: Traffic) -> None:
    traffic.replies["bank"] = REFUSED
    traffic.order("bank", count=40)

    traffic.run(60)

    assert len(traffic.first_attempts("bank")) <= CONCURRENCY + 8
    assert len(traffic.retries("bank")) <= CONCURRENCY + 2 * 60


def test_answers_elsewhere_do_not_use_up_the_texts_of_a_dead_gateway(traffic: Traffic) -> None:
    traffic.options["texts"] = PASSED_IN_DOUBT
    traffic.replies["texts"] = until(20, UNAVAILABLE)
    traffic.order("seats", "texts", count=200, every=0.1)

    traffic.run(90)

    assert traffic.longest_wait("seats") < AT_ONCE
    assert len(traffic.calls["texts"]) == 200
    assert len(traffic.done["texts"]) >= 190


@pytest.mark.parametrize("is_one_event", [True, False], ids=["in one event", "in one stream"])
def test_payments_behind_two_texts_to_a_dead_gateway_go_out(traffic: Traffic, is_one_event: bool) -> None:
    steps = ["first text", "second text", "bank"]
    traffic.options["first text"] = traffic.options["second text"] = {"provider": "gateway", **PASSED_IN_DOUBT}
    traffic.replies["first text"] = traffic.replies["second text"] = UNAVAILABLE
    for customer in range(20):
        for number, event in enumerate([steps] if is_one_event else [[step] for step in steps]):
            traffic.order(*event, stream=f"customer-{customer}", at=number / 100)

    traffic.run(90)

    assert len(traffic.done["bank"]) == 20
    assert not traffic.retries("first text") + traffic.retries("second text")


# The in-doubt limit


@pytest.mark.parametrize("reply", [UNAVAILABLE, HANGS], ids=["503", "hangs"])
def test_first_attempts_stop_at_twice_the_concurrency_in_doubt(traffic: Traffic, reply: Reply) -> None:
    traffic.replies["bank"] = reply
    traffic.order("bank", count=20)
    traffic.order("mail", count=10, at=5, every=15)

    traffic.run(160, retry=NO_RETRIES)

    assert len(traffic.calls["bank"]) == 2 * CONCURRENCY
    assert traffic.longest_wait("mail") < AT_ONCE


def test_many_doubts_in_all_only_stop_the_providers_whose_circuits_are_open(traffic: Traffic) -> None:
    for bank in "abcde":
        traffic.replies[bank] = UNAVAILABLE
        traffic.order(bank, count=10, at=200 if bank == "e" else 0, every=1)
    traffic.order("mail", count=30, every=10)

    traffic.run(300, retry=NO_RETRIES)

    assert [len(traffic.calls[bank]) for bank in "abcde"] == [8, 8, 8, 8, 2]
    assert traffic.longest_wait("mail") < AT_ONCE


# Order


def test_backlog_of_an_outage_gives_three_turns_in_four_to_the_newest_event(traffic: Traffic) -> None:
    traffic.replies["bank"] = until(3, REFUSED)
    traffic.order("bank", count=40, every=0.01)

    traffic.run(30, retry=NO_RETRIES)

    drained = [call.order for call in traffic.calls["bank"] if call.at >= 3]
    turns = [
        "newest" if order == max(drained[index:]) else "oldest" if order == min(drained[index:]) else "other"
        for index, order in enumerate(drained[:17])
    ][1:]  # The first was a probe.
    assert sorted(turns) == ["newest"] * 12 + ["oldest"] * 4


def test_new_failure_is_retried_ahead_of_many_dead_tenants_who_still_get_their_turns(traffic: Traffic) -> None:
    traffic.options["dead"] = traffic.options["live"] = {"provider": "bank"}
    traffic.replies |= {"dead": REFUSED, "live": lambda call: QUICK if call.is_retry else REFUSED}
    traffic.order("dead", count=40)
    traffic.order("mail", count=15, every=1)
    traffic.order("live", at=25)

    traffic.run(150)

    assert traffic.longest_wait("live") < 10
    assert len({call.order for call in traffic.retries("dead")}) == 40


def test_polls_that_fill_the_consumer_take_turns_with_each_other_and_with_new_events(traffic: Traffic) -> None:
    async def poll(event: Committed) -> None:
        await traffic.call("poll", event)
        raise RetryAfter(1)

    traffic.code["poll"] = poll
    traffic.replies["poll"] = Reply(2)
    traffic.order("poll", count=24)
    traffic.order("mail", count=10, at=20, every=4)

    traffic.run(60)

    fair_round = 24 * 2 / CONCURRENCY
    for order in range(24):
        times = [call.at for call in traffic.calls["poll"] if call.order == order]
        assert max(later - earlier for earlier, later in pairwise([*times, 60])) < 2 * fair_round
    assert traffic.longest_wait("mail") < 2 + AT_ONCE
