"""`pass_time` plays a saga's worker, and stops exactly where that would wake."""

import pytest

from journal import NotPerformed, Refused, Saga, Step, Wait
from journal.testing import pass_time
from tests.contract.sagas.played import HOUR, MINUTE, SECOND, PlayedShop
from tests.contract.sagas.shop import DAY, OPERATOR, Order, approval


@pytest.fixture
def shop(open_journal):
    return PlayedShop(open_journal)


@pytest.mark.slow
def test_wait_times_out_at_its_deadline(shop):
    orders, undos = shop.with_approval(), []
    shop.before["uncharge"] = shop.timed(undos)
    orders.start("1", Order())

    shop.play(orders, 2 * DAY)

    assert undos == [DAY]
    assert shop.elapsed == 2 * DAY


@pytest.mark.slow
def test_polls_keep_their_times_across_calls_and_end_at_the_deadline(shop):
    polls = []
    orders = shop.with_approval(poll=shop.timed(polls), every=600, timeout=25 * MINUTE)
    orders.start("1", Order())

    for _ in range(4):
        shop.play(orders, 7 * MINUTE)

    assert polls == [minutes * MINUTE for minutes in (0, 10, 20, 25)]
    with pytest.raises(Refused):
        orders.answer("1", "approval")


@pytest.mark.slow
def test_stops_of_one_saga_do_not_hurry_the_polls_of_another(shop):
    slow, fast = [], []
    other = Saga("refund", Order, [Wait("paid", timeout=DAY, poll=shop.timed(fast), every=420)])
    wait = approval(poll=shop.timed(slow), every=600)
    shop.options["state"] = [Saga("order", Order, [wait]).reducer, other.reducer]
    orders = shop.release(wait)
    orders.start("1", Order())
    type(orders)(other, orders.j, shop.clock).start("1", Order())

    shop.play(orders, 21 * MINUTE, other)

    assert slow == [minutes * MINUTE for minutes in (0, 10, 20)]
    assert fast == [minutes * MINUTE for minutes in (0, 7, 14, 21)]


@pytest.mark.slow
def test_failures_back_off_until_an_operator_retries(shop):
    orders, attempts = shop.release("charge"), []
    shop.before["charge"] = shop.timed(attempts, NotPerformed("down"))
    orders.start("1", Order())

    shop.play(orders, 10 * SECOND)
    orders.j.admin.retry_consumer("order", **OPERATOR)
    shop.play(orders, SECOND)

    assert attempts == [seconds * SECOND for seconds in (0, 1, 3, 7, 10)]


@pytest.mark.slow
def test_step_in_doubt_is_sent_again_when_the_grace_period_ends(shop):
    shop.options["grace"] = 100
    orders, attempts = shop.release(shop.step("charge", reconcile=shop.lookup("charge"))), []
    shop.before["charge"] = shop.timed(attempts, TimeoutError())
    orders.start("1", Order())

    shop.play(orders, 150 * SECOND)

    assert attempts == [0 * SECOND, 100 * SECOND]


@pytest.mark.slow
def test_rate_limit_causes_no_sleep(shop):
    shop.options["rate_limits"] = {"bank": 0.001}
    wait = approval(poll=lambda _: True, provider="bank")
    orders = shop.release(shop.step("charge", provider="bank"), wait, shop.step("ship", provider="bank"))
    for number in "12":
        orders.start(number, Order())

    shop.play(orders)

    assert orders.unfinished() == []


@pytest.mark.lmdb
@pytest.mark.parametrize("facade_name", ["sync"])
def test_misuse_is_refused(shop):
    orders = shop.release(Step("charge", shop.request("charge"), undo="impossible"))

    with pytest.raises(TypeError, match="only sagas can follow"):
        pass_time(orders.j, shop.clock, HOUR, orders.saga, print)
    with orders.consumer(), pytest.raises(ValueError, match="is running"):
        shop.play(orders)
