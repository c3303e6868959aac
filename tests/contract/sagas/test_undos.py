"""Named undos, what an undo sees, and the undos that a release changes."""

from functools import partial

import pytest

from journal import NotPerformed, Undo, Wait
from tests.contract.sagas.shop import DAY, OPERATOR, Order, Shop, approval


def charge(shop, *names):
    return shop.step("charge", undo={name: Undo(shop.request(name or "uncharge")) for name in names} or None)


def cancel_after(shop, *steps):
    orders = shop.release(*steps, approval())
    orders.begin()
    orders.cancel("1")
    shop.done.clear()
    return orders


@pytest.mark.slow
def test_named_undos_run_in_order_and_once(shop):
    orders = cancel_after(shop, "hold", charge(shop, "close", "refund"))
    shop.before["refund"] = NotPerformed("down")
    orders.work()
    assert (shop.done, orders.get("1").error) == (["close"], "NotPerformed: down")
    shop.before.clear()

    assert (orders.work(after=DAY), shop.done) == ([], ["close", "refund", "unhold"])


@pytest.mark.parametrize("provider, expected", [(None, "bank"), ("refunds", "refunds")])
@pytest.mark.slow
def test_undo_obeys_the_rate_limit_of_its_own_provider_or_else_of_its_steps(open_journal, clock, provider, expected):
    asked = []
    shop = Shop(partial(open_journal, rate_limits=asked.append), clock)
    step = shop.step("charge", provider="bank", undo=Undo(shop.request("refund"), provider=provider))
    cancel_after(shop, step)
    asked.clear()

    shop.release(step, approval()).work()

    assert (asked, shop.done) == ([expected], ["refund"])


@pytest.mark.slow
def test_undo_sees_the_later_results_and_every_answer(shop):
    orders = shop.release("hold", "charge", approval(), Wait("payment", timeout=None))
    orders.begin()
    orders.answer("1", "payment", 5)

    orders.work(after=2 * DAY)

    assert shop.seen["unhold"][0].results == {"hold": "hold-1", "charge": "charge-1", "payment": 5}


@pytest.mark.slow
@pytest.mark.parametrize("planned", [(), ("",), ("close",)])
def test_added_undo_runs_for_an_open_saga(shop, planned):
    cancel_after(shop, charge(shop, *planned))

    assert shop.release(charge(shop, *planned, "refund"), approval()).work() == []

    assert shop.done == [*(name or "uncharge" for name in planned), "refund"]


@pytest.mark.slow
def test_undo_that_is_added_halfway_runs_after_those_that_have_begun(shop):
    shop.before = {"unhold": NotPerformed("down"), "refund": NotPerformed("down")}
    cancel_after(shop, "check", "hold", charge(shop, "close")).work()
    orders = shop.release("check", "hold", charge(shop, "refund", "close"), approval())

    for name in ("unhold", "refund"):
        del shop.before[name]
        left = orders.work(after=DAY)

    assert (left, shop.done) == ([], ["close", "unhold", "refund", "uncheck"])


@pytest.mark.slow
@pytest.mark.parametrize("names", [("refund", "mail"), (), ("repay",), None])
def test_ended_saga_runs_nothing_when_its_cursor_is_rewound(shop, names):
    cancel_after(shop, "hold", charge(shop))
    shop.release("hold", charge(shop, "refund"), approval()).work()
    orders = shop.release("other") if names is None else shop.release("hold", charge(shop, *names), approval())

    orders.j.admin.move_cursor("order", 0, **OPERATOR)

    assert (orders.work(), shop.done) == ([], ["refund", "unhold"])


@pytest.mark.slow
@pytest.mark.parametrize("name, new_names", [("", ["repay"]), ("refund", ["repay"]), ("refund", [])])
def test_renamed_or_removed_undo_stops_the_saga_until_it_is_put_back(shop, name, new_names):
    cancel_after(shop, charge(shop, name))

    (left,) = shop.release(charge(shop, *new_names), approval()).work()

    assert (f"the entry {name!r} in its dict of undos" in left.error, shop.done) == (True, [])
    assert shop.release(charge(shop, name), approval()).work(after=DAY) == []
    assert shop.done == [name or "uncharge"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "failing, names", [("unhold", ("repay",)), ("refund", ("repay",)), ("refund", ())], ids=["done", "begun", "dropped"]
)
def test_added_undo_that_has_begun_is_neither_repeated_under_a_new_name_nor_forgotten(shop, failing, names):
    cancel_after(shop, "hold", charge(shop))
    shop.before[failing] = NotPerformed("down")
    shop.release("hold", charge(shop, "refund"), approval()).work()
    shop.before.clear()
    orders = shop.release("hold", charge(shop, *names), approval())

    orders.work(after=DAY)

    assert ("repay" in shop.done, orders.get("1").status) == (False, "undoing")
    assert shop.release("hold", charge(shop, "refund"), approval()).work(after=DAY) == []
    assert shop.done == ["refund", "unhold"]


@pytest.mark.slow
def test_step_that_has_become_impossible_keeps_its_saga_from_being_undone(shop):
    cancel_after(shop, "hold", charge(shop))

    (left,) = shop.release("hold", shop.step("charge", undo="impossible"), approval(timeout=None)).work()

    assert ("deploy that step with undo=None" in left.error, shop.done) == (True, [])
    assert (shop.release("hold", charge(shop), approval()).work(after=DAY), shop.done) == ([], ["unhold"])


@pytest.mark.slow
@pytest.mark.parametrize("undo", ["impossible", Undo(print)], ids=["impossible", "added"])
def test_step_that_was_passed_in_doubt_needs_an_operator_once_it_is_no_longer_harmless(shop, undo):
    shop.after["mail"] = TimeoutError()
    orders = shop.release("hold", shop.step("mail", undo=None, on_uncertain="continue"), approval(timeout=None))
    orders.begin()
    orders.work(after=DAY)
    assert orders.where == ("waiting", "approval")
    orders.cancel("1")
    shop.done.clear()
    orders = shop.release("hold", shop.step("mail", undo=undo), approval(timeout=None))

    left = orders.work()

    assert (shop.done, orders.get("1").status) == ([], "undoing")
    assert any(each.needs_operator for each in left)


@pytest.mark.slow
def test_step_that_has_become_impossible_does_not_matter_before_it_has_run(shop):
    orders = shop.release("hold", approval(), charge(shop))
    orders.run("1", Order())
    orders.cancel("1")

    assert shop.release("hold", approval(), shop.step("charge", undo="impossible")).work() == []
    assert shop.done == ["hold", "unhold"]
