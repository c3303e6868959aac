"""A step's or an undo's lookup that finds a decline whose response was lost."""

import pytest

from journal import Undo
from tests.contract.sagas.shop import DAY, Declined
from tests.support.stubs import Stub


class StolenCard(Declined):
    is_answer = True


@pytest.mark.slow
def test_found_decline_undoes_the_saga_without_another_request(shop):
    orders = shop.release("reserve", shop.step("charge", reconcile=Stub(StolenCard())))
    shop.before["charge"] = TimeoutError()
    orders.begin()
    del shop.before["charge"]

    orders.work(after=DAY)

    assert (orders.where, shop.done) == (("undone", "charge"), ["reserve", "unreserve"])


@pytest.mark.slow
def test_undo_is_retried_after_a_found_decline(shop):
    refund = Undo(shop.request("refund"), reconcile=Stub(StolenCard()))
    orders = shop.release(shop.step("charge", undo=refund), "ship")
    shop.before.update(ship=Declined(), refund=TimeoutError())
    orders.begin()
    del shop.before["refund"]

    assert (orders.work(after=DAY)[0].needs_operator, shop.done) == (True, ["charge"])
    orders.work(after=DAY / 24)

    assert (orders.where, shop.done) == (("undone", "ship"), ["charge", "refund"])
