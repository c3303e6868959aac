"""Polls in a real consumer: how it's woken, and that they can't take its workers."""

import asyncio
import time
from threading import Event

import pytest

from journal import Retry
from tests.contract.sagas.played import HOUR, MINUTE, PlayedShop
from tests.contract.sagas.shop import DAY, Order, approval
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS, wait_until

each_request = pytest.mark.parametrize(
    "send, ending",
    [(lambda orders: orders.answer("1", "approval"), "done"), (lambda orders: orders.cancel("1"), "undone")],
    ids=["answer", "cancel"],
)
FREE = Order(cents=0)


@pytest.fixture
def shop(open_journal):
    return PlayedShop(open_journal)


class HangingPoll:
    """Hangs until the end of its `with` block, apart from its first `quick` calls."""

    def __init__(self, quick=0):
        self.calls, self._quick, self._end = [], quick, Event()

    def __call__(self, saga):
        self.calls.append(saga.id)
        if len(self.calls) > self._quick:
            self._end.wait(TIMEOUT_SECONDS)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._end.set()


def release_with_free_orders(shop, poll, **options):
    """Return a saga in which a free order doesn't poll."""
    return shop.release(approval(poll=poll, when=lambda order: order.cents > 0, **options), "ship")


def run_free_order(orders, number):
    orders.start(number, FREE)
    wait_until(lambda: orders.get(number).status == "done")


def status_of(orders):
    return orders.j.admin.status().cursors[0]


@pytest.mark.slow
@each_request
@pytest.mark.parametrize("concurrency", [1, 16])
@pytest.mark.parametrize("is_saved", [False, True])
def test_request_wakes_the_consumer_after_the_first_poll(shop, send, ending, concurrency, is_saved):
    polls = []
    orders = shop.with_approval(poll=shop.timed(polls), every=DAY)
    orders.start("1", Order())

    with orders.consumer(concurrency=concurrency):
        wait_until(lambda: polls and (not is_saved or status_of(orders).reason == "waiting"))
        send(orders)
        wait_until(lambda: orders.get("1").status == ending)

    assert len(polls) == 1


@pytest.mark.slow
@each_request
@pytest.mark.parametrize("concurrency", [1, 16])
def test_request_during_a_poll_wakes_the_consumer_when_that_ends(shop, send, ending, concurrency):
    poll = HangingPoll()
    orders = shop.with_approval(poll=poll, every=DAY)
    orders.start("1", Order())

    with orders.consumer(concurrency=concurrency):
        with poll:
            wait_until(lambda: poll.calls)
            send(orders)
        wait_until(lambda: orders.get("1").status == ending)

    assert poll.calls == ["1"]


@pytest.mark.slow
def test_polls_are_spaced_by_their_providers_rate_limit(shop):
    shop.options["rate_limits"], times = {"bank": 50}, []
    orders = shop.release(approval(poll=lambda _: times.append(time.monotonic()), provider="bank"))
    for number in "1234":
        orders.start(number, Order())
    began_at = time.monotonic()

    orders.recover()

    assert len(times) == 4
    assert times[-1] - began_at >= 3 / 50


@pytest.mark.slow
@pytest.mark.parametrize("provider, names", [("bank", ["bank"]), (None, [])])
def test_polls_ask_the_rate_function_once_and_only_about_a_named_provider(shop, provider, names):
    asked, polls = [], []
    shop.options["rate_limits"] = asked.append
    orders = shop.release(approval(poll=shop.timed(polls), provider=provider))
    for number in "12":
        orders.start(number, Order())
        orders.recover()

    assert len(polls) >= 2
    assert asked == names


def test_poll_does_not_start_if_its_rate_function_raises(shop):
    shop.options["rate_limits"], polls = lambda name: {}[name], []
    orders = shop.release(approval(poll=shop.timed(polls), provider="bank"))
    orders.start("1", Order())

    orders.recover(max_sleep=0)

    assert polls == []
    assert "rate_limits('bank') raised KeyError" in orders.get("1").error


@pytest.mark.parametrize("rate_limits", [{"bank": 0.001}, lambda _: 0.001], ids=["mapping", "function"])
def test_poll_gives_its_worker_back_if_its_permit_is_far_away(shop, rate_limits):
    shop.options["rate_limits"], polls = rate_limits, []
    orders = shop.release(approval(poll=shop.timed(polls), provider="bank"))
    for number in "12":
        orders.start(number, Order())

    orders.recover()

    assert len(polls) == 1
    assert orders.get("2").error is None


def test_poll_times_out(shop):
    with HangingPoll() as poll:
        orders = shop.release(approval(poll=poll, poll_timeout=0.01))
        orders.start("1", Order())
        shop.play(orders)

    assert "hasn't answered within 0.01 seconds" in orders.get("1").error


@pytest.mark.slow
@pytest.mark.parametrize("facade_name", ["async"])
def test_async_poll_is_cancelled_at_its_timeout(shop):
    ended = []

    async def poll(_):
        try:
            await asyncio.Event().wait()
        finally:
            ended.append(True)

    orders = shop.release(approval(poll=poll, poll_timeout=0.01))
    orders.start("1", Order())
    shop.play(orders)

    assert "hasn't answered within 0.01 seconds" in orders.get("1").error
    assert ended == [True]


@pytest.mark.parametrize("facade_name", ["async"])
@pytest.mark.slow
def test_async_poll_that_raises_timeout_error_keeps_its_message(shop):
    async def poll(_):
        raise TimeoutError("can't connect to the bank")

    orders = shop.release(approval(poll=poll))
    orders.start("1", Order())
    shop.play(orders)

    assert "can't connect to the bank" in orders.get("1").error


@pytest.mark.slow
@pytest.mark.parametrize("facade_name", ["sync"])
def test_poll_without_a_slot_fails_once_its_provider_has_not_answered_for_the_timeout(shop):
    shop.options["inline_reconcile"] = True  # The first poll keeps the only slot beyond its timeout.
    poll = HangingPoll()
    orders = shop.release(approval(poll=poll, poll_timeout=0.01))
    orders.start("1", Order())

    with orders.consumer(concurrency=4), poll:
        wait_until(lambda: poll.calls)
        orders.start("2", Order())
        wait_until(lambda: orders.get("2").error)

        assert "no poll at its provider is answered" in orders.get("2").error
        assert poll.calls == ["1"]


@pytest.mark.slow
def test_hundred_hanging_polls_take_a_quarter_of_the_workers(shop):
    poll = HangingPoll()
    orders = release_with_free_orders(shop, poll, provider="bank", poll_timeout=HOUR)
    for number in range(100):
        orders.start(str(number), Order())

    with orders.consumer(), poll:
        wait_until(lambda: status_of(orders).not_ready >= 96)
        run_free_order(orders, "free")

        assert len(poll.calls) == 4


@pytest.mark.slow
def test_failing_polls_open_no_breaker(shop):
    orders = release_with_free_orders(shop, Stub(ConnectionError()))
    for number in "1234":
        orders.start(number, Order())

    with orders.consumer(concurrency=2, retry=Retry(initial=HOUR, stuck_after=1)):
        wait_until(lambda: status_of(orders).blocked_groups == 4)

        assert (status_of(orders).is_probing, status_of(orders).is_stuck) == (False, True)


@pytest.mark.slow
@pytest.mark.parametrize("facade_name", ["sync"])
@pytest.mark.parametrize("earlier_polls", [0, 1])
def test_inline_poll_that_hangs_raises_the_alarm_although_other_sagas_progress(shop, earlier_polls):
    shop.options["inline_reconcile"] = True
    poll = HangingPoll(quick=earlier_polls)
    orders = release_with_free_orders(shop, poll, every=1)
    orders.start("1", Order())

    def is_stuck_after(duration, number):
        shop.clock.advance(duration)
        run_free_order(orders, number)
        wait_until(lambda: status_of(orders).deferred_events == 1)
        return orders.j.admin.status().needs_operator

    with orders.consumer(), poll:
        wait_until(lambda: len(poll.calls) > earlier_polls)
        assert not is_stuck_after(59 * MINUTE, "2")
        assert is_stuck_after(2 * MINUTE, "3")
        assert (status_of(orders).reason, status_of(orders).stream) == ("hung", "order/1")
