"""`cancel` works for as long as the first impossible step has certainly not happened."""

from contextlib import suppress
from functools import partial

import pytest

from journal import NotPerformed, Refused, RetryAfter, Saga, Step, Undo
from journal._base.codec.keys import encode_key
from journal._base.storage import Write
from journal._engine.effects import ledger
from journal.sagas.door import writes
from journal.testing import explore
from tests.contract.sagas.played import HOUR, MINUTE, PlayedShop
from tests.contract.sagas.shop import OPERATOR, Declined, Order, Shop, approval
from tests.support.async_adapter import blocking
from tests.support.threads import BackgroundCall

only_sync = pytest.mark.parametrize("facade_name", ["sync"])
UNDONE = ["charge", "uncharge"]
SHIPPED = ["charge", "ship"]


@pytest.fixture
def shop(open_journal):
    return PlayedShop(open_journal)


def start(shop, **options):
    orders = shop.release("charge", shop.step("ship", undo="impossible", **options))
    orders.start("1", Order())
    return orders


def fail_once(shop, orders, error):
    shop.before["ship"] = error
    shop.play(orders)
    del shop.before["ship"]


def stop_before_intent(orders, action):
    """Run the saga, and call `action` once the step is due but has no record."""

    def intents(event):
        for item in orders.saga.intents(orders.j)(event):
            if getattr(item, "key", None) == ("order/1", "step", "ship"):
                BackgroundCall(action).result()
            yield item

    orders.j.recover(0, intents=intents, stream="order/1")


def interrupt():
    raise InterruptedError


@pytest.mark.slow
@pytest.mark.parametrize("error", [NotPerformed("refused"), RetryAfter(30)], ids=["refused", "throttled"])
def test_saga_is_undone_after_a_certain_failure(shop, error):
    orders = start(shop)
    fail_once(shop, orders, error)

    for _ in range(2):
        orders.cancel("1", "too slow")
    shop.play(orders, MINUTE)

    assert (orders.get("1").status, orders.get("1").reason, shop.done) == ("undone", "too slow", UNDONE)


@only_sync
def test_cancellation_just_before_the_first_intent_wins(shop):
    orders = start(shop)

    stop_before_intent(orders, lambda: orders.cancel("1"))
    shop.play(orders)

    assert shop.done == UNDONE


@pytest.mark.slow
@only_sync
def test_cancellation_just_before_the_intent_of_a_retry_wins(shop):
    orders = start(shop)
    fail_once(shop, orders, NotPerformed("refused"))

    stop_before_intent(orders, lambda: orders.cancel("1"))
    shop.play(orders, MINUTE)

    assert shop.done == UNDONE


@pytest.mark.slow
@only_sync
@pytest.mark.parametrize("has_record", [False, True])
def test_attempt_just_before_the_commit_of_a_cancellation_wins(shop, races, has_record):
    orders = start(shop, reconcile=shop.lookup("ship"))
    if has_record:
        fail_once(shop, orders, NotPerformed("refused"))
    else:
        with suppress(InterruptedError):
            stop_before_intent(orders, interrupt)
    shop.after["ship"] = TimeoutError()  # The saga then stores no event, so only the effect's record can tell.
    races.after(writes, "_guards_while_unsent", lambda: orders.run("1", Order()))

    with pytest.raises(Refused):
        orders.cancel("1")
    shop.play(orders, MINUTE)

    assert (orders.where, shop.done) == (("done", None), SHIPPED)


@pytest.mark.slow
@only_sync
def test_cancellation_is_refused_while_the_step_is_running(shop):
    orders, calls = start(shop), []

    def cancel():
        with pytest.raises(Refused, match="can't be undone"):
            BackgroundCall(lambda: orders.cancel("1")).result()
        calls.append("refused")

    shop.before["ship"] = cancel
    shop.play(orders)

    assert (calls, shop.done) == (["refused"], SHIPPED)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"idempotent": "forever"}], ids=["once", "idempotent"])
def test_cancellation_is_refused_after_a_timeout_even_if_the_retry_has_certainly_failed(shop, options):
    orders = start(shop, **options)
    fail_once(shop, orders, TimeoutError())
    shop.before["ship"] = NotPerformed("refused")
    shop.play(orders, MINUTE)

    with pytest.raises(Refused):
        orders.cancel("1")


@pytest.mark.slow
def test_cancellation_is_refused_after_a_timeout_even_if_an_operator_has_found_no_shipment(shop):
    orders = start(shop)
    fail_once(shop, orders, TimeoutError())
    orders.j.admin.resolve(("order/1", "step", "ship"), NotPerformed("not at the carrier"), **OPERATOR)

    with pytest.raises(Refused):
        orders.cancel("1")


@pytest.mark.slow
def test_answer_that_is_refused_as_too_late_does_not_cancel_the_saga(shop):
    orders = shop.release("charge", approval(timeout=MINUTE, optional=True), shop.step("ship", undo="impossible"))
    orders.start("1", Order())
    shop.before["ship"] = NotPerformed("refused")
    shop.play(orders, MINUTE)
    del shop.before["ship"]

    with pytest.raises(Refused, match="was skipped"):
        orders.answer("1", "approval")
    shop.play(orders, MINUTE)

    assert shop.done == SHIPPED


@pytest.mark.slow
def test_cancellation_is_refused_at_a_later_wait_even_if_the_step_has_lost_its_record(shop):
    orders = shop.release("charge", shop.step("ship", undo="impossible"), approval(optional=True))
    orders.run("1", Order())
    rows = ledger.row_keys(encode_key(("order/1", "step", "ship")))
    blocking(orders.j)._run(write for write in [Write(rows=[(row, None) for row in rows])])

    with pytest.raises(Refused, match="can't be undone"):
        orders.cancel("1")


def test_cancellation_is_refused_while_a_later_step_fails(shop):
    orders = shop.release(shop.step("print", undo="impossible"), shop.step("ship", undo="impossible"))
    orders.start("1", Order())
    fail_once(shop, orders, NotPerformed("refused"))

    with pytest.raises(Refused):
        orders.cancel("1")
    shop.play(orders, HOUR)

    assert shop.done == ["print", "ship"]


def new_saga(shop, has_lookup):
    lookup = {"reconcile": shop.lookup("ship")} if has_lookup else {}
    refund = Undo(shop.request("uncharge"), reconcile=shop.lookup("uncharge"))
    steps = [
        Step("charge", shop.request("charge"), undo=refund, reconcile=shop.lookup("charge")),
        Step("ship", shop.request("ship"), undo="impossible", **lookup),
    ]
    return Saga("order", Order, steps, permanent=Declined)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("has_lookup", [False, True])
def test_no_history_ships_a_cancelled_order(has_lookup):
    late = []

    def scenario(j, work):
        shop, accepted = Shop(None, None), []
        saga = new_saga(shop, has_lookup)

        def cancel():
            saga.cancel(j, "1")
            accepted.append(True)
            late.append(j.load("order/1").state.committed)

        saga.start(j, "1", Order())
        decline = partial(shop.before.update, charge=Declined(), ship=Declined())
        work(saga.intents(j), meanwhile={"the customer cancels": cancel, "the providers decline": decline})

        assert shop.done in ([[], UNDONE] if accepted else [[], UNDONE, SHIPPED])
        assert saga.get(j, "1").status == ("done" if shop.done == SHIPPED else "undone")

    explore(scenario, state=new_saga(Shop(None, None), has_lookup).reducer)

    assert "ship" in late
