"""`only_if`, whose answer is stored."""

import pytest

from journal import NotPerformed, Refused
from tests.contract.sagas.shop import DAY, OPERATOR, Declined, Order, approval, elsewhere
from tests.support.async_adapter import blocking


def never(_):
    return False


@pytest.mark.slow
@pytest.mark.parametrize("answer", [True, False])
def test_condition_is_asked_once_and_its_stored_answer_is_followed(shop, answer):
    asked = []

    def only_if(order):
        asked.append((order.step, order.results))
        return answer == (len(asked) == 1)

    otherwise = shop.step("card", only_if=lambda order: "credit" not in order.results)
    orders = shop.release("check", shop.step("credit", only_if=only_if), otherwise, "ship")
    shop.before["ship"] = NotPerformed("down")
    orders.run("1", Order())
    shop.before.clear()

    assert orders.work(after=DAY) == []
    orders.j.admin.move_cursor("order", 0, **OPERATOR)
    assert orders.work() == []

    assert asked == [("credit", {"check": "check-1"})]
    assert shop.done == ["check", "credit" if answer else "card", "ship"]


@pytest.mark.slow
@pytest.mark.parametrize("first", [True, False])
def test_worker_follows_the_answer_that_another_has_stored_meanwhile(shop, first):
    asked = []

    def only_if(_):
        asked.append(True)
        if len(asked) > 1:
            return first
        elsewhere(orders.saga.run, blocking(orders.j), "1", Order())
        shop.before.clear()
        return not first

    orders = shop.release(shop.step("credit", only_if=only_if), "ship")
    shop.before["ship"] = NotPerformed("down")

    orders.begin()

    assert (orders.work(after=DAY), shop.done) == ([], ["credit"] * first + ["ship"])
    assert len(asked) == 2


def _raise(error):
    raise error


@pytest.mark.slow
def test_cancellation_during_a_condition_keeps_its_step_from_running(shop):
    def only_if(_):
        elsewhere(orders.saga.cancel, blocking(orders.j), "1")
        return True

    orders = shop.release("charge", shop.step("ship", only_if=only_if))

    assert (orders.begin(), shop.done) == ([], ["charge", "uncharge"])


@pytest.mark.slow
@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize(
    "only_if, message",
    [
        (lambda _: None, "must return True or False, not NoneType"),
        (lambda _: _raise(Declined("no answer")), "no answer"),
        (None, "pass only_if=lambda _: True"),
    ],
    ids=["no bool", "raises", "lacking"],
)
def test_saga_without_an_answer_waits_for_a_release_or_a_cancellation(shop, only_if, message, is_cancelled):
    shop.release("charge", shop.step("ship", only_if=never)).start("1", Order())
    orders = shop.release("charge", shop.step("ship", only_if=only_if))

    (left,) = orders.work()

    assert message in left.error
    assert message in orders.get("1").error
    assert orders.where == ("running", "ship")
    if is_cancelled:
        orders.cancel("1")
    else:
        orders = shop.release("charge", shop.step("ship", only_if=lambda _: True))
    assert (orders.work(after=DAY), shop.done) == ([], ["charge", "uncharge" if is_cancelled else "ship"])


@pytest.mark.slow
def test_release_needs_no_condition_that_was_answered_and_adds_none(shop):
    shop.release(shop.step("credit", only_if=never), approval(), "ship").begin()
    orders = shop.release("credit", approval(), shop.step("ship", only_if=never))

    orders.answer("1", "approval")
    orders.j.admin.move_cursor("order", 0, **OPERATOR)

    assert (orders.work(), shop.done) == ([], ["ship"])


@pytest.mark.parametrize("waits", [[], [approval(timeout=None, poll=lambda _: True)]], ids=["at once", "after a wait"])
def test_impossible_step_that_is_left_out_is_no_point_of_no_return(shop, waits):
    shop.before["mail"] = Declined()

    shop.release("charge", shop.step("ship", undo="impossible", only_if=never), *waits, "mail").begin()

    assert shop.done == ["charge", "uncharge"]


@pytest.mark.parametrize("applies", [True, False])
def test_early_answer_only_counts_if_its_wait_applies(shop, applies):
    orders = shop.with_approval(only_if=lambda _: applies)
    orders.start("1", Order())
    orders.answer("1", "approval")

    state = orders.run("1", Order())

    assert state.status == "done"
    assert {"approval" in each.results for each in (state, orders.get("1"), shop.seen["ship"][0])} == {applies}


@pytest.mark.slow
def test_only_an_undo_sees_the_early_answer_of_a_wait_that_was_left_out(shop):
    ship = shop.step("ship", reconcile=lambda order: f"saw {list(order.results)}")
    orders = shop.release(approval(only_if=never), ship)
    orders.start("1", Order())
    orders.answer("1", "approval")
    shop.after["ship"] = lambda: orders.saga.cancel(blocking(orders.j), "1") or _raise(KeyboardInterrupt())
    with pytest.raises(KeyboardInterrupt):
        orders.saga.run(blocking(orders.j), "1", Order())

    assert orders.work(after=DAY) == []

    assert shop.seen["unship"][0].results == {"approval": True, "ship": "saw []"}


def test_wait_that_was_left_out_refuses_an_answer(shop):
    shop.before["ship"] = NotPerformed("down")
    orders = shop.with_approval(only_if=never)
    orders.begin()

    with pytest.raises(Refused, match="was skipped"):
        orders.answer("1", "approval")


@pytest.mark.slow
def test_step_that_was_left_out_is_no_skipped_wait_after_a_release_has_made_it_a_wait(shop):
    shop.before["ship"] = NotPerformed("down")
    shop.release(shop.step("approval", only_if=never), "ship").begin()

    with pytest.raises(Refused, match="doesn't wait for 'approval'"):
        shop.release(approval(), "ship").answer("1", "approval")
