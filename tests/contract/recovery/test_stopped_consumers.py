"""A consumer that has work but no process is stuck after five minutes, and a restart is not."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, Settled
from journal.admin import CursorStatus
from tests.support.async_adapter import blocking
from tests.support.consumers import run_projection
from tests.support.stubs import Clock, Stub
from tests.support.threads import wait_until

SECOND = 10**9
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
HOURLY = Retry(initial=3_600, jitter=False)
BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}

with_any_concurrency = pytest.mark.parametrize("concurrency", [1, 4])


class Shutdown(BaseException):
    """Ends a consumer as `SystemExit` would, but spares the test's event loop."""


class Bank:
    """Pays each withdrawal by calling `pay`, in the consumer "payouts"."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.admin = blocking(j).admin
        self.pay = Stub(None)

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("pay"), self.pay, idempotent="forever")]

    def withdraw(self, customer: str) -> int:
        return self.j.append(customer, "withdrawn", op_id="withdraw").position

    @contextlib.contextmanager
    def worker(self, **options: Any) -> Iterator[None]:
        with self.j.consumer("payouts", intents=self.intents, start="beginning", retry=HOURLY, **options):
            wait_until(lambda: self.status().is_running)
            yield

    def start_and_stop_worker(self, **options: Any) -> None:
        with self.worker(**options):
            pass

    def recover(self) -> Settled:
        return self.j.recover("payouts", intents=self.intents)

    def status(self) -> CursorStatus:
        (cursor,) = self.admin.consumers()
        return cursor

    def alarm(self) -> str | None:
        """Return why the consumer needs an operator, if it does."""
        cursor = self.status()
        assert self.admin.status().needs_operator == cursor.is_stuck
        return cursor.reason if cursor.is_stuck else None


@pytest.fixture
def bank(j: Journal) -> Bank:
    return Bank(j)


@with_any_concurrency
def test_consumer_is_stuck_once_an_event_has_waited_five_minutes(bank: Bank, clock: Clock, concurrency: int) -> None:
    bank.start_and_stop_worker(concurrency=concurrency)
    clock.advance(HOUR)
    assert bank.alarm() is None  # It has nothing to do.

    position = bank.withdraw("ann")
    clock.advance(5 * MINUTE - SECOND)
    assert bank.alarm() is None
    clock.advance(SECOND)
    assert bank.alarm() == "unattended"

    with bank.worker(concurrency=concurrency):
        bank.j.wait_for_cursor("payouts", position)
        assert bank.alarm() is None


def test_projection_is_stuck_once_an_event_has_waited_five_minutes(bank: Bank, clock: Clock) -> None:
    with bank.j.projection("balances", apply=Stub(), checkpoint=lambda: 0):
        pass
    bank.withdraw("ann")

    clock.advance(5 * MINUTE - SECOND)
    assert bank.alarm() is None
    clock.advance(SECOND)
    assert bank.alarm() == "unattended"


def test_consumer_is_stuck_once_a_retry_has_been_queued_for_five_minutes(bank: Bank, clock: Clock) -> None:
    bank.start_and_stop_worker()
    position = bank.withdraw("ann")
    bank.admin.park_event("payouts", position, force=True, **BY)
    clock.advance(HOUR)
    assert bank.alarm() is None

    bank.admin.retry_consumer("payouts", position=position, **BY)
    clock.advance(5 * MINUTE - SECOND)
    assert bank.alarm() is None
    clock.advance(SECOND)
    assert bank.alarm() == "unattended"


def test_retry_that_has_failed_in_a_consumer_with_several_workers_waits_for_its_backoff(
    bank: Bank, clock: Clock
) -> None:
    bank.start_and_stop_worker()
    bank.pay = Stub(NotPerformed("the bank is closed"))
    position = bank.withdraw("ann")
    bank.admin.park_event("payouts", position, force=True, **BY)
    bank.admin.retry_consumer("payouts", position=position, **BY)
    with bank.worker(concurrency=4):
        wait_until(lambda: bank.status().error)

    clock.advance(30 * MINUTE)

    assert bank.alarm() is None


def test_paused_consumer_needs_no_process_until_five_minutes_after_it_is_resumed(bank: Bank, clock: Clock) -> None:
    bank.start_and_stop_worker()
    bank.admin.pause("payouts", **BY)
    bank.withdraw("ann")
    clock.advance(HOUR)
    assert bank.alarm() is None

    bank.admin.resume("payouts", **BY)
    clock.advance(4 * MINUTE)
    assert bank.alarm() is None
    clock.advance(MINUTE)
    assert bank.alarm() == "unattended"


def test_nightly_recover_needs_no_process(bank: Bank, clock: Clock) -> None:
    bank.recover()
    bank.withdraw("ann")

    clock.advance(23 * HOUR)

    assert bank.alarm() is None


def test_five_minutes_count_from_the_stop_of_a_worker_that_was_behind(bank: Bank, clock: Clock) -> None:
    def slow_until_the_shutdown(_events: list[Committed]) -> None:
        clock.advance(30 * MINUTE)
        raise Shutdown

    bank.withdraw("ann")
    with pytest.raises(Shutdown):
        run_projection(bank.j, "balances", apply=slow_until_the_shutdown, checkpoint=lambda: 0)

    clock.advance(4 * MINUTE)
    assert bank.alarm() is None
    clock.advance(MINUTE)
    assert bank.alarm() == "unattended"


@with_any_concurrency
def test_five_minutes_count_from_the_end_of_a_long_backoff(bank: Bank, clock: Clock, concurrency: int) -> None:
    bank.pay = Stub(NotPerformed("the bank is closed"))
    bank.withdraw("ann")
    with bank.worker(concurrency=concurrency):
        wait_until(lambda: bank.status().error)
        clock.advance(30 * MINUTE)

    clock.advance(34 * MINUTE)
    assert bank.alarm() is None
    clock.advance(MINUTE)
    assert bank.alarm() == "unattended"


# A named `recover` on the cursor of a consumer


def queue_retry(bank: Bank) -> int:
    position = bank.withdraw("ann")
    bank.admin.park_event("payouts", position, force=True, **BY)
    bank.admin.retry_consumer("payouts", position=position, **BY)
    return position


@pytest.mark.parametrize("work", ["new event", "retry"])
def test_recover_leaves_the_alarm_of_a_consumer_on(bank: Bank, clock: Clock, work: str) -> None:
    bank.start_and_stop_worker()
    if work == "retry":
        queue_retry(bank)
    else:
        bank.withdraw("ann")
    assert bank.recover().ran == 1

    bank.withdraw("bob")
    clock.advance(5 * MINUTE)

    assert bank.alarm() == "unattended"


def test_advised_call_hands_the_cursor_to_a_nightly_recover(bank: Bank, clock: Clock) -> None:
    with bank.worker():
        bank.j.wait_for_cursor("payouts", bank.withdraw("ann"))
    bank.withdraw("bob")
    clock.advance(HOUR)
    assert "j.save_cursor(name, j.cursor(name))" in str(bank.status().advice)

    bank.j.save_cursor("payouts", bank.j.cursor("payouts"))
    assert bank.alarm() is None
    bank.recover()
    bank.withdraw("cy")
    clock.advance(23 * HOUR)

    assert (bank.alarm(), bank.pay.count) == (None, 2)


def test_slow_recover_before_the_worker_starts_is_no_alarm(bank: Bank, clock: Clock) -> None:
    alarms = []

    def pay_slowly() -> None:
        clock.advance(10 * MINUTE)
        alarms.append(bank.alarm())

    def steps(event: Committed) -> Iterator[Intent]:
        yield Intent(event.effect_key("pay"), pay_slowly, idempotent="forever")
        alarms.append(bank.alarm())

    bank.start_and_stop_worker()
    bank.withdraw("ann")

    bank.j.recover("payouts", intents=steps)

    assert alarms == [None, None]


def test_recover_that_keeps_failing_does_not_hide_a_dead_worker(bank: Bank, clock: Clock) -> None:
    during_attempts, between_attempts = [], []

    def fail() -> None:
        during_attempts.append(bank.alarm())
        raise NotPerformed("the bank is closed")

    bank.start_and_stop_worker()
    bank.pay = Stub(fail)
    bank.withdraw("ann")
    for _ in range(3):
        bank.recover()
        between_attempts.append(bank.alarm())
        clock.advance(3 * MINUTE)

    assert during_attempts == between_attempts == [None, None, "unattended"]


@pytest.mark.slow
@pytest.mark.postgres
def test_interrupted_retry_of_recover_does_not_keep_a_worker_out(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as script, journal.open(postgres_url, create=True) as service:
        interrupted, bank = Bank(script), Bank(service)
        bank.start_and_stop_worker()
        queue_retry(bank)
        interrupted.pay = Stub(Shutdown())
        with pytest.raises(Shutdown):
            interrupted.recover()
        assert not bank.status().is_running

        with bank.worker():
            wait_until(lambda: bank.pay.count == 1)
