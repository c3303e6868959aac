"""What `journal show` and the web interface list for a saga's steps and undos."""

import pytest

from journal import NotPerformed, Undo
from journal._ops.retention import erasure
from journal.sagas.progress import read_progress
from tests.contract.sagas.shop import DAY, OPERATOR, Basket, Declined, approval
from tests.support.async_adapter import blocking


def progress_of(orders):
    j = blocking(orders.j)
    return j._read(lambda reader: read_progress(j, reader, "order/1"))


@pytest.mark.slow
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

    assert [(step.name, step.state) for step in progress_of(orders).steps] == [
        ("hold[0]", "skipped"),
        ("hold[1]", "accepted"),
        ("approval", "unanswered"),
        ("undo hold[1] close", "accepted"),
        ("undo hold[1] refund", "failed"),
    ]


@pytest.mark.slow
def test_undone_saga_lists_only_the_undos_of_its_steps_that_have_happened(shop):
    orders = shop.release("reserve", "charge", shop.step("ship", undo="impossible"))
    shop.before["charge"] = Declined()
    orders.begin()
    for own_key in [("order/1", "undo"), ("order/1", "undo", "by hand")]:
        orders.j.effect(own_key, run=str)

    assert [(step.name, step.state, step.note) for step in progress_of(orders).steps] == [
        ("reserve", "accepted", ""),
        ("charge", "declined", ""),
        ("ship", "not-started", ""),
        ("undo reserve", "accepted", ""),
    ]


@pytest.mark.slow
def test_abandoned_saga_lists_the_undo_of_a_pruned_step(shop):
    orders = shop.release("charge", approval(), "pack", shop.step("ship", undo="impossible"))
    orders.begin()
    orders.abandon("1", **OPERATOR)
    orders.work()
    orders.work(after=2 * DAY)

    orders.j.store.prune_effects(older_than=DAY)

    assert [(step.name, step.state, step.note) for step in progress_of(orders).steps] == [
        ("charge", "pruned", "it happened, and its record was deleted"),
        ("approval", "unanswered", ""),
        ("pack", "not-started", ""),
        ("ship", "not-started", "can't be undone"),
        ("undo charge", "not-started", "won't run"),
    ]


@pytest.mark.slow
def test_saga_has_no_progress_once_its_erasure_has_begun(shop, races):
    orders, shown = shop.release("charge"), []
    orders.begin()
    races.before(erasure, "_drop_refused", lambda: shown.append(progress_of(orders)))

    orders.j.admin.erase_stream("order/1", **OPERATOR)

    assert shown == [None]
