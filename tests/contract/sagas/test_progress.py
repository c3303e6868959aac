"""What `journal show` and the web interface list for items, conditions and named undos."""

import pytest

from journal import NotPerformed, Undo
from journal.sagas.progress import read_progress
from tests.contract.sagas.shop import Basket, approval
from tests.support.async_adapter import blocking


@pytest.mark.parametrize("is_compacted", [False, True])
def test_progress_lists_each_item_and_each_planned_or_added_undo(shop, is_compacted):
    def release(*names):
        undos = {name: Undo(shop.request(name)) for name in names}
        hold = shop.step("hold", each="lines", undo=undos, only_if=lambda order: order.item == "b")
        return shop.release(hold, approval(), input_type=Basket)

    orders = release("close")
    orders.begin(Basket(["a", "b"]))
    if is_compacted:
        orders.j.store.compact("order/1", orders.j.load("order/1").cursor)
    orders = release("close", "refund")
    shop.before["refund b"] = NotPerformed("down")
    orders.cancel("1")
    orders.work()
    j = blocking(orders.j)

    progress = j._read(lambda reader: read_progress(j, reader, "order/1"))

    assert [(step.name, step.state) for step in progress.steps] == [
        ("hold[0]", "skipped"),
        ("hold[1]", "accepted"),
        ("approval", "unanswered"),
        ("undo hold[1] close", "accepted"),
        ("undo hold[1] refund", "failed"),
    ]
