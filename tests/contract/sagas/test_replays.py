"""Replays of a saga that an operator has abandoned, or that another process has taken further."""

import pytest

from journal import Intent, NotPerformed
from tests.contract.sagas.shop import OPERATOR, Declined, Order, elsewhere
from tests.support.async_adapter import blocking
from tests.support.stubs import unused


def replay(orders):
    """Walk through all events without the consumer's cursor, under which an abandoned saga's events are dismissed."""
    j = blocking(orders.j)
    return j.recover(0, intents=orders.saga.intents(j))


@pytest.mark.parametrize("only_if", [None, unused()], ids=["step", "condition"])
@pytest.mark.slow
def test_replay_of_an_abandoned_saga_begins_nothing(shop, only_if):
    orders = shop.release(shop.step("charge", only_if=only_if))
    orders.start("1", Order())
    orders.abandon("1", **OPERATOR)

    assert replay(orders).stopped is None

    assert (shop.done, list(orders.j.effects(prefix=("order/1",)))) == ([], [])


@pytest.mark.slow
def test_replay_of_an_abandoned_saga_leaves_a_step_in_doubt_to_the_operator(shop):
    reconcile = unused()
    orders = shop.release(shop.step("charge", reconcile=reconcile))
    shop.before["charge"] = KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        orders.saga.run(blocking(orders.j), "1", Order())
    orders.abandon("1", **OPERATOR)

    replay(orders)

    assert reconcile.count == 0


@pytest.mark.slow
def test_replay_of_an_abandoned_saga_ends_its_failing_undo_although_the_release_lacks_that(shop):
    shop.before = {"ship": Declined(), "unhold": NotPerformed("down")}
    orders = shop.release("hold", "charge", "ship")
    orders.run("1", Order())
    orders.abandon("1", **OPERATOR)
    orders = shop.release("other")

    assert replay(orders).stopped is None

    assert orders.j.get_effect(("order/1", "undo", "hold")).reason == "permanent"
    assert shop.done == ["hold", "charge", "uncharge"]


@pytest.mark.slow
def test_worker_passes_the_point_of_no_return_after_another_process_has_run_its_step(shop):
    orders = shop.release("charge", shop.step("ship", undo="impossible"))
    j, saga = blocking(orders.j), orders.saga

    def intents(event):
        for item in saga.intents(j)(event):
            if isinstance(item, Intent):
                elsewhere(saga.run, j, "1", Order())
            yield item

    orders.start("1", Order())

    assert j.recover(saga.name, intents=intents).stopped is None
    assert (orders.where, shop.done) == (("done", None), ["charge", "ship"])
