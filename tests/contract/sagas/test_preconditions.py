"""No attempt at a step starts once `cancel` has returned, or once an operator has stopped the saga's consumer."""

from functools import partial

import pytest

from journal import NotPerformed
from tests.contract.sagas.shop import DAY, OPERATOR, Order, Shop
from tests.support.async_adapter import blocking
from tests.support.intent_races import before_each_commit, before_intent

ACTIONS_MAX = 40
"""Far more than a run has commits. A run that is still going after so many actions is starving."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "error, guarantee",
    [(NotPerformed("down"), "none"), (TimeoutError(), "lookup")],
    ids=["after a failure", "after a lookup"],
)
def test_step_is_not_retried_after_a_cancellation(shop, error, guarantee):
    options = {"reconcile": shop.lookup("charge")} if guarantee == "lookup" else {}
    orders = shop.release("reserve", shop.step("charge", **options))
    cancel = partial(orders.saga.cancel, blocking(orders.j), "1")
    shop.before["charge"] = error
    orders.run("1", Order())
    shop.before.clear()

    with before_intent(orders.j, "charge", cancel, attempt=2):
        assert orders.work(after=DAY) == []

    assert shop.done == ["reserve", "unreserve"]
    assert orders.where == ("undone", None)


def test_step_that_has_its_permit_does_not_start_after_a_cancellation(open_journal, clock):
    shop = Shop(partial(open_journal, rate_limits={"bank": 100}), clock)
    orders = shop.release(shop.step("reserve", provider="bank"), shop.step("charge", provider="bank"))

    with before_intent(orders.j, "charge", partial(orders.saga.cancel, blocking(orders.j), "1")):
        orders.run("1", Order())

    assert shop.done == ["reserve", "unreserve"]
    assert orders.where == ("undone", None)


def position_of(j, saga_id):
    return next(j.read(f"order/{saga_id}")).position


def pause(j):
    j.admin.pause("order", **OPERATOR)


def park(j, saga_id="1"):
    j.admin.park_event("order", position_of(j, saga_id), force=True, **OPERATOR)


@pytest.mark.parametrize("action", [pause, park])
@pytest.mark.parametrize("step, done", [("charge", []), ("ship", ["charge"])], ids=["first", "second"])
def test_run_starts_no_step_after_an_operator_has_stopped_its_saga(shop, action, step, done):
    orders = shop.release("charge", "ship")
    orders.work()

    with before_intent(orders.j, step, partial(action, blocking(orders.j))):
        state = orders.run("1", Order())

    assert shop.done == done
    assert (state.status, state.step) == ("running", step)


def test_run_starts_no_undo_after_a_pause(shop):
    orders = shop.release("charge", "ship")
    orders.work()
    shop.before["ship"] = NotPerformed("down")
    orders.run("1", Order())
    orders.cancel("1")

    with before_intent(orders.j, "undo", partial(pause, blocking(orders.j))):
        assert orders.run("1", Order()).status == "undoing"

    assert shop.done == ["charge"]


class BulkPark:
    """Parks the event of another saga at each call."""

    def __init__(self, orders, j):
        self._j = j
        self._ids = [f"other-{number}" for number in range(ACTIONS_MAX)]
        for saga_id in self._ids:
            orders.saga.start(j, saga_id, Order())

    def __call__(self):
        assert self._ids, "the run is starving"
        park(self._j, self._ids.pop())


STEPS = ["reserve", "charge", "book", "pack", "ship"]


@pytest.mark.slow
def test_run_finishes_during_a_bulk_park_of_other_sagas(shop):
    orders = shop.release(*STEPS)
    orders.work()

    with before_each_commit(orders.j, BulkPark(orders, blocking(orders.j))):
        assert orders.run("1", Order()).status == "done"

    assert shop.done == STEPS


@pytest.mark.slow
@pytest.mark.parametrize("action", [pause, park])
def test_run_obeys_an_operator_late_in_a_bulk_park(shop, action):
    orders = shop.release(*STEPS)
    orders.work()
    other = blocking(orders.j)

    with before_each_commit(orders.j, BulkPark(orders, other)), before_intent(orders.j, "ship", partial(action, other)):
        assert orders.run("1", Order()).status == "running"

    assert shop.done == STEPS[:-1]
