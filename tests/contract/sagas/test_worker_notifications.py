"""`Saga.run` doesn't wait for a notification."""

import pytest

from tests.contract.sagas.shop import Declined, Order


@pytest.mark.slow
@pytest.mark.parametrize("fault, ending", [(None, "done"), (Declined(), "undone")])
def test_run_leaves_the_notification_to_the_worker(shop, fault, ending):
    orders = shop.release("charge", on_done=shop.notice("done"), on_undone=shop.notice("undone"))
    shop.before["charge"] = fault

    for _ in range(2):
        assert orders.run("1", Order()).status == ending
    assert ending not in shop.done
    orders.work()

    assert shop.done.count(ending) == 1
