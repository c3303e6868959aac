"""A decline that has to be retried, such as that of a refund."""

from itertools import product

import pytest

import journal
from journal import Accepted, NotPerformed, Undo
from journal._engine.consumers.progress import deferred
from journal._engine.log.cursors import read_row
from tests.contract.sagas.played import HOUR, MINUTE, SECOND, PlayedShop
from tests.contract.sagas.shop import DAY, OPERATOR, Declined, Order
from tests.support.cli import json_logger, run
from tests.support.restores import confirm_despite_gaps
from tests.support.stubs import Stub
from tests.support.threads import wait_until

NOW = 0 * SECOND
REFUND = ("order/1", "undo", "charge")


class FoundDecline(Declined):
    is_answer = True


@pytest.fixture
def shop(open_journal):
    return PlayedShop(open_journal)


@pytest.fixture
def attempts(shop):
    """Return the times of the refund's attempts, which are all declined."""
    times = []
    shop.before.update(ship=Declined(), refund=shop.timed(times, Declined("stolen")))
    return times


def release(shop, **options):
    return shop.release(shop.step("charge", undo=Undo(shop.request("refund"), **options)), "ship")


def begin(shop, **options):
    orders = release(shop, **options)
    orders.start("1", Order())
    shop.play(orders)
    return orders


def status_of(orders):
    return orders.j.admin.status().cursors[0]


@pytest.mark.slow
def test_delays_are_an_hour_an_hour_a_day_and_then_three_days(shop, attempts):
    shop.play(begin(shop), 9 * DAY)

    assert attempts == [hours * HOUR for hours in (0, 1, 2, 26, 98, 170)]


@pytest.mark.slow
@pytest.mark.parametrize("on_uncertain", ["stop", "continue"])
def test_step_after_an_impossible_one_has_the_same_delays(shop, attempts, on_uncertain):
    refund = shop.step("refund", undo=None, on_uncertain=on_uncertain)
    orders = shop.release(shop.step("charge", undo="impossible"), refund)
    orders.start("1", Order())

    shop.play(orders, 2 * DAY)

    assert attempts == [hours * HOUR for hours in (0, 1, 2, 26)]


@pytest.mark.slow
def test_outage_between_declines_is_not_counted(shop, attempts):
    orders = begin(shop)
    decline, shop.before["refund"] = shop.before["refund"], NotPerformed("down")
    shop.play(orders, HOUR + 3 * SECOND)
    shop.before["refund"] = decline

    shop.play(orders, 2 * DAY)

    second = attempts[1]
    assert second < HOUR + MINUTE
    assert attempts[2:] == [second + HOUR, second + HOUR + DAY]


@pytest.mark.slow
def test_delay_survives_a_restart_and_calls_of_recover(shop, attempts):
    shop.play(begin(shop), 3 * HOUR)

    orders = release(shop)
    orders.recover()
    shop.play(orders, DAY)

    assert attempts == [hours * HOUR for hours in (0, 1, 2, 26)]


@pytest.mark.slow
def test_run_never_retries_a_decline_and_the_worker_keeps_its_delay(shop, attempts):
    orders = release(shop)
    for _ in range(2):
        assert orders.run("1", Order()).status == "undoing"
    shop.play(orders, 30 * MINUTE)
    assert status_of(orders).is_stuck
    shop.clock.advance(HOUR)

    orders.run("1", Order())
    assert attempts == [NOW]
    shop.play(orders)

    assert attempts == [NOW, 90 * MINUTE]


@pytest.mark.slow
def test_decline_that_a_lookup_finds_has_the_same_delays(shop, attempts):
    shop.before["refund"] = shop.timed(attempts, TimeoutError())

    shop.play(begin(shop, reconcile=Stub(FoundDecline())), 3 * HOUR)

    assert [each // HOUR for each in attempts] == [0, 1, 2]


@pytest.mark.slow
def test_first_decline_needs_an_operator_and_is_stored_as_the_cause(shop, attempts):
    orders = begin(shop, provider="bank")
    store = orders.j._handle.store

    [(_, failed)] = deferred.read_failures(store, "order", read_row(store, "order"))

    assert (failed.failure.reason, failed.provider) == ("declined", None)
    assert orders.j.get_effect(REFUND).reason == "declined"
    assert orders.j.admin.status().needs_operator
    assert "stolen" in orders.get("1").error


@pytest.mark.slow
@pytest.mark.parametrize("provider", [None, "bank"])
def test_twelve_declines_open_no_breaker(shop, attempts, provider):
    orders = release(shop, provider=provider)
    for number in range(12):
        orders.start(str(number), Order())

    with orders.consumer(concurrency=2):
        wait_until(lambda: status_of(orders).blocked_groups == 12)
        status = status_of(orders)

    assert (status.is_probing, list(status.open_circuits), len(attempts)) == (False, [], 12)


def retry_all(admin, position):
    assert admin.retry_consumer("order", **OPERATOR)


def retry_one(admin, position):
    assert admin.retry_consumer("order", position=position, **OPERATOR)


def park_and_retry(admin, position):
    admin.park_event("order", position, **OPERATOR)
    retry_one(admin, position)


def resolve(admin, position):
    admin.resolve(REFUND, NotPerformed("the card is unblocked"), **OPERATOR)


ACTIONS = [retry_all, park_and_retry, resolve]


@pytest.mark.slow
@pytest.mark.parametrize("action", [*ACTIONS, retry_one])
def test_operator_gets_one_attempt_at_once(shop, attempts, action):
    orders = begin(shop)
    shop.play(orders, MINUTE)

    action(orders.j.admin, status_of(orders).position)
    shop.play(orders, MINUTE)
    shop.play(release(shop), HOUR)

    assert attempts == [NOW, MINUTE, MINUTE + HOUR]


@pytest.mark.slow
@pytest.mark.parametrize("action, concurrency", [*product(ACTIONS, [1, 16]), (retry_one, 16)])
def test_operator_gets_one_attempt_from_a_running_consumer(shop, attempts, action, concurrency):
    orders = release(shop)
    orders.start("1", Order())

    with orders.consumer(concurrency=concurrency):
        wait_until(lambda: status_of(orders).is_stuck)
        action(orders.j.admin, status_of(orders).position)
        wait_until(lambda: len(attempts) > 1)
    orders.recover()

    assert len(attempts) == 2


def test_refund_by_hand_ends_the_saga_at_once(shop, attempts):
    orders = begin(shop)

    orders.j.admin.resolve(REFUND, Accepted("by hand"), **OPERATOR)
    shop.play(orders)

    assert (orders.where, attempts) == (("undone", "ship"), [NOW])


@pytest.mark.slow
@pytest.mark.lmdb
@pytest.mark.parametrize("is_found", [False, True])
def test_audit_accepts_the_log_of_a_decline(shop, attempts, path, tmp_path, is_found):
    shop.options["logger"] = json_logger(log := tmp_path / "log.jsonl")
    if is_found:
        shop.before["refund"] = TimeoutError()
    orders = begin(shop, reconcile=Stub(FoundDecline()))
    shop.play(orders, MINUTE)
    orders.j.close()

    assert '"declined"' in log.read_text()
    assert run("audit", "logs", path, log).exit_code == 0


@pytest.mark.lmdb
@pytest.mark.slow
@pytest.mark.parametrize("has_lookup", [False, True])
def test_refund_whose_decline_a_restore_has_lost_is_only_sent_after_a_lookup(shop, attempts, tmp_path, has_lookup):
    shop.options["logger"] = json_logger(log := tmp_path / "log.jsonl")
    orders = begin(shop)
    orders.j.store.backup(tmp_path / "backup")
    shop.play(orders, HOUR)
    journal.restore(tmp_path / "backup", tmp_path / "restored", clock=shop.clock)
    shop.options["directory"] = tmp_path / "restored"
    del shop.before["refund"]

    orders = release(shop, reconcile=shop.lookup("refund") if has_lookup else None)
    confirm_despite_gaps(orders.j, [log])
    shop.play(orders, MINUTE)

    assert orders.j.get_effect(REFUND).phase == ("accepted" if has_lookup else "uncertain")
    assert shop.done.count("refund") == has_lookup


def test_decline_stays_one_when_a_cron_job_recovers_during_its_delay(shop, attempts):
    orders = release(shop)
    orders.start("1", Order())

    for _ in range(3):
        orders.j.recover("order", intents=orders.saga.intents(orders.j))

    assert (status_of(orders).reason, status_of(orders).is_stuck, len(attempts)) == ("declined", True, 1)
