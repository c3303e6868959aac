"""Which steps a worker takes together, so that one's outcome and the next one's intent can share a commit."""

import pytest

from journal import Intent
from tests.contract.sagas.shop import Order
from tests.support.async_adapter import blocking

IMPOSSIBLE = {"undo": "impossible"}


@pytest.mark.parametrize(
    "first, second, is_early",
    [
        ({}, {}, True),
        (IMPOSSIBLE, IMPOSSIBLE, True),
        ({}, IMPOSSIBLE, False),
        ({}, {"undo": None, "on_uncertain": "continue"}, False),
    ],
    ids=["plain", "after the point of no return", "point of no return", "may be passed in doubt"],
)
@pytest.mark.slow
def test_worker_only_looks_ahead_to_a_step_that_needs_no_decision_first(shop, first, second, is_early):
    orders = shop.release(shop.step("charge", **first), shop.step("ship", **second))
    j, saga, done_at_next_item = blocking(orders.j), orders.saga, []

    def intents(event):
        for item in saga.intents(j)(event):
            yield item
            if isinstance(item, Intent):
                done_at_next_item.append(list(shop.done))

    orders.start("1", Order())

    j.recover(saga.name, intents=intents)

    assert (done_at_next_item[0], shop.done) == ([] if is_early else ["charge"], ["charge", "ship"])
