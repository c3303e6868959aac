"""What `get` and `run` do when a step's outcome is unknown, or a restore has lost something."""

from contextlib import ExitStack

import pytest

from journal import NotPerformed, Saga, Step
from tests.contract.sagas.shop import DAY, OPERATOR, Declined
from tests.support import restores

pytestmark = pytest.mark.slow


def test_uncertain_step_without_an_error_of_its_own_is_explained(shop):
    orders = shop.release("charge")
    shop.before["charge"] = TimeoutError()
    orders.begin()

    orders.work(after=DAY)

    assert orders.get("1").error == "nobody can tell whether it has happened"


def test_step_that_has_given_up_in_doubt_keeps_its_own_error(shop):
    orders = shop.release(shop.step("charge", idempotent="forever", give_up_after=DAY))
    shop.before["charge"] = TimeoutError("the bank is slow")
    orders.begin()

    for _ in range(2):
        orders.work(after=2 * DAY)

    assert "the bank is slow" in orders.get("1").error


@pytest.mark.parametrize(
    "options", [{}, {"optional": True, "idempotent": "forever", "give_up_after": DAY}], ids=["passed", "gave up"]
)
def test_harmless_step_in_doubt_is_neither_the_present_step_nor_left_to_check(shop, options):
    orders = shop.release(shop.step("mail", undo=None, on_uncertain="continue", **options), "charge")
    shop.before = {"mail": TimeoutError(), "charge": NotPerformed("down")}
    orders.begin()

    for _ in range(2):
        orders.work(after=DAY)

    assert (orders.where, orders.get("1").error) == (("running", "charge"), "NotPerformed: down")
    assert orders.abandon("1", **OPERATOR).in_doubt == []


def test_result_that_a_lookup_has_found_is_left_out_while_a_decline_contradicts_it(shop):
    orders = shop.release(shop.step("charge", idempotent="forever", reconcile=shop.lookup("charge")))
    shop.after["charge"] = TimeoutError()
    orders.begin()
    shop.before["charge"] = Declined()
    orders.work(after=DAY)

    orders.work(after=DAY)

    record = orders.j.get_effect(("order/1", "step", "charge"))
    assert (record.phase, record.proof, orders.get("1").results) == ("uncertain", "charge-1", {})


def test_run_starts_no_step_while_a_restore_holds_the_consumer(tmp_path):
    saga = Saga("order", int, [Step("charge", lambda order: service.send(order.id), undo=None)])
    with ExitStack() as stack:
        service = restores.Shop(tmp_path, stack, [tmp_path / "restored"], state=saga.reducer, events=None)
        saga.run(service.j, "before the backup", 0)
        service.back_up()
        service.j.admin.pause("order", **OPERATOR)
        service.restore()
        saga.run(service.j, "before the hold", 0)  # From now on, the handle believes that nothing stops the consumer.
        restores.confirm_despite_gaps(service.j, service.logs)

        assert (saga.run(service.j, "1", 0).status, service.sent) == ("running", ["before the backup"])
