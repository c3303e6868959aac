"""`RetryAfter` from an intent, in `recover` and `consumer`."""

import subprocess
import sys
import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Retry, RetryAfter
from journal._base.support.times import to_datetime
from journal.testing import ManualClock
from tests.support.consumers import run_consumer
from tests.support.postgres import connect
from tests.support.receipts import status_of, wait_until_stuck
from tests.support.stubs import START, START_TIME, Boom, Stub, raising
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

Open = Callable[..., Journal]


class Mailer:
    """Refuses the first request, and accepts the later ones."""

    def __init__(self, delay: float, *, idempotent: Any = False) -> None:
        self.delay = delay
        self.idempotent = idempotent
        self.called_at: list[float] = []

    def send(self) -> None:
        self.called_at.append(time.monotonic())
        if len(self.called_at) == 1:
            raise RetryAfter(self.delay)

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), self.send, idempotent=self.idempotent)]

    def consume(self, j: Journal) -> None:
        retry = Retry(stuck_after=1, initial=0.01, maximum=0.01)
        BackgroundCall(lambda: run_consumer(j, "receipts", intents=self.intents, start="beginning", retry=retry))


@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_recover_reports_the_end_of_the_delay(open_journal: Open, idempotent: Any) -> None:
    j = open_journal(clock=lambda: START)
    j.append("orders", 1, op_id="1")

    stop = j.recover(0, intents=Mailer(30, idempotent=idempotent).intents).stopped

    assert stop is not None
    assert (stop.reason, stop.retry_at) == ("failed", START_TIME + timedelta(seconds=30))


def test_named_recover_stops_even_if_the_delay_fits_max_sleep(open_journal: Open) -> None:
    j = open_journal(clock=lambda: START)
    j.append("orders", 1, op_id="1")
    mailer = Mailer(1)

    stop = j.recover("receipts", intents=mailer.intents, max_sleep=90).stopped

    assert stop is not None
    assert (stop.retry_at, len(mailer.called_at)) == (START_TIME + timedelta(seconds=1), 1)


def test_recover_reports_the_delay_of_a_lookup(open_journal: Open) -> None:
    j = open_journal(clock=lambda: START)
    j.append("orders", 1, op_id="1")

    def find() -> None:
        raise RetryAfter(30)

    intent = Intent("mail", raising(Boom()), reconcile=find)
    j.recover(0, intents=lambda _: [intent])

    stop = j.recover(0, intents=lambda _: [intent]).stopped

    assert stop is not None
    assert (stop.reason, stop.retry_at) == ("unresolved", START_TIME + timedelta(seconds=30))


def test_named_recover_does_not_sleep_for_the_delay_of_a_lookup(open_journal: Open) -> None:
    j = open_journal(clock=lambda: START)
    j.append("orders", 1, op_id="1")
    find = Stub(RetryAfter(1))
    intent = Intent("mail", raising(Boom()), reconcile=find)
    j.recover("receipts", intents=lambda _: [intent])

    stop = j.recover("receipts", intents=lambda _: [intent], max_sleep=2).stopped

    assert stop is not None
    assert (stop.retry_at, len(find.calls)) == (START_TIME + timedelta(seconds=1), 1)


@pytest.mark.slow
def test_consumer_waits_for_the_delay_and_then_continues(open_journal: Open) -> None:
    j = open_journal(clock=lambda: START)
    mailer = Mailer(1)

    mailer.consume(j)
    j.wait_for_cursor("receipts", j.append("orders", 1, op_id="1").position)

    first, second = mailer.called_at
    assert second - first >= 1


def test_operator_ends_the_delay(open_journal: Open) -> None:
    j = open_journal()
    position = j.append("orders", 1, op_id="1").position
    mailer = Mailer(3600)
    mailer.consume(j)
    j.wait_for_cursor("receipts", 0)
    plain = Journal(j._handle)  # `j` may be an adapter of the async API.
    wait_until_stuck(plain, "failed")

    assert plain.admin.retry_consumer("receipts", actor="eve", reason="the quota was raised")

    j.wait_for_cursor("receipts", position)
    assert len(mailer.called_at) == 2


@pytest.mark.postgres
@pytest.mark.slow
def test_standby_does_not_take_over_from_a_stuck_consumer_during_the_delay(postgres_url: str) -> None:
    mailer = Mailer(1)
    with (
        journal.open(postgres_url, create=True, clock=lambda: START) as j,
        journal.open(postgres_url, clock=lambda: START) as other,
    ):
        mailer.consume(j)
        mailer.consume(other)

        j.wait_for_cursor("receipts", j.append("orders", 1, op_id="1").position)

    first, second = mailer.called_at
    assert second - first >= 1


@pytest.mark.parametrize("source", ["effect", "idempotent effect", "lookup"])
def test_named_recover_returns_the_same_stop_until_each_delay_ends(open_journal: Open, source: str) -> None:
    clock = ManualClock()
    j = open_journal(clock=clock)
    j.append("orders", 1, op_id="1")
    provider = Stub(RetryAfter(3600), RetryAfter(3600))
    intent = Intent("mail", provider, idempotent=False if source == "effect" else "forever")
    if source == "lookup":
        intent = Intent("mail", raising(Boom()), reconcile=provider)
        j.recover("receipts", intents=lambda _: [intent])

    def recover() -> tuple[object, ...]:
        stop = j.recover("receipts", intents=lambda _: [intent]).stopped
        assert stop is not None
        return stop.position, stop.op_id, stop.key, stop.reason, stop.retry_at, type(stop.error)

    for requests in (1, 2):
        first = recover()
        clock.advance(3599)
        assert recover() == first
        assert len(provider.calls) == requests
        clock.advance(1)


@pytest.mark.parametrize("cause", ["retry", "final effect", "wrong clock"])
def test_remembered_delay_ends_early(open_journal: Open, cause: str) -> None:
    now = START
    j = open_journal(clock=lambda: now)
    event = j.append("orders", 1, op_id="1")
    mailer = Mailer(3600)
    j.recover("receipts", intents=mailer.intents)

    if cause == "retry":
        j.admin.retry_consumer("receipts", actor="eve", reason="the quota was raised")
    elif cause == "final effect":
        j.recover(0, intents=mailer.intents)
    else:
        now -= 86_400 * 10**9

    assert j.recover("receipts", intents=mailer.intents) == event.position
    assert len(mailer.called_at) == 2


def test_queued_retry_runs_during_the_delay_and_does_not_end_it(open_journal: Open) -> None:
    j = open_journal()
    admin = j.admin
    mailers = {"parked": Mailer(3600), "delayed": Mailer(3600)}
    parked = j.append("orders", 1, op_id="parked").position
    j.append("orders", 2, op_id="delayed")
    recover = partial(j.recover, "receipts", intents=lambda event: mailers[event.op_id].intents(event))
    recover()
    admin.park_event("receipts", parked, actor="eve", reason="later")
    recover()

    admin.retry_consumer("receipts", position=parked, actor="eve", reason="now")
    recover()

    assert [len(mailer.called_at) for mailer in mailers.values()] == [2, 1]


@pytest.mark.slow
def test_new_owner_waits_for_the_rest_of_the_delay(open_journal: Open) -> None:
    clock = ManualClock()
    j = open_journal(clock=clock)
    position = j.append("orders", 1, op_id="1").position
    mailer = Mailer(3600)
    j.recover("receipts", intents=mailer.intents)
    clock.advance(3599.7)

    mailer.consume(j)
    j.wait_for_cursor("receipts", position)

    first, second = mailer.called_at
    assert second - first >= 0.29


def test_new_owner_that_waits_for_hours_is_not_hung(open_journal: Open) -> None:
    clock = ManualClock()
    j = open_journal(clock=clock)
    plain = Journal(j._handle)
    j.append("orders", 1, op_id="1")
    mailer = Mailer(3 * 3600)
    j.recover("receipts", intents=mailer.intents)
    mailer.consume(j)
    wait_until(lambda: status_of(plain).is_running)

    clock.advance(2 * 3600)

    status = status_of(plain)
    assert (status.reason, status.is_stuck, len(mailer.called_at)) == ("failed", False, 1)


def test_cursor_of_recover_is_stuck_only_if_the_provider_refuses_again(open_journal: Open) -> None:
    clock = ManualClock()
    j = open_journal(clock=clock)
    j.append("orders", 1, op_id="1")
    intent = Intent("mail", raising(RetryAfter(3600)), idempotent=False)

    for is_stuck in (False, True):
        j.recover("receipts", intents=lambda _: [intent])
        clock.advance(3600)
        status = status_of(Journal(j._handle))
        assert (status.is_stuck, status.retry_at) == (is_stuck, to_datetime(clock()))


@pytest.mark.slow
def test_clean_stop_ends_the_wait_of_a_new_owner_and_keeps_the_delay(tmp_path: Path) -> None:
    mailer = Mailer(3600)
    with journal.open(tmp_path, create=True) as j:
        j.append("orders", 1, op_id="1")
        j.recover("receipts", intents=mailer.intents)

        with j.consumer("receipts", intents=mailer.intents) as consumer:
            wait_until(lambda: status_of(j).is_running)

        assert consumer.done()
        assert j.recover("receipts", intents=mailer.intents).stopped
    assert len(mailer.called_at) == 1


@pytest.mark.slow
@pytest.mark.postgres
def test_named_recover_drains_the_outbox_during_the_delay(empty_postgres_journal: str) -> None:
    mailer = Mailer(3600)
    with journal.open(empty_postgres_journal) as j:
        j.append("orders", 1, op_id="1")
        j.recover("receipts", intents=mailer.intents)
        with connect(empty_postgres_journal) as connection, connection.transaction():
            j.enqueue(connection, "orders", 2, op_id="2")

        j.recover("receipts", intents=mailer.intents)

        assert j.find("orders", "2") is not None
    assert len(mailer.called_at) == 1


@pytest.mark.slow
def test_call_that_only_waits_for_another_attempt_keeps_the_delay(tmp_path: Path) -> None:
    program = """if True:
        import journal, sys

        def send():
            print(flush=True)
            sys.stdin.read()
            raise journal.NotPerformed("down")

        with journal.open(sys.argv[1], create=True) as j:
            j.recover(0, intents=lambda _: [journal.Intent("mail", send, idempotent=False)])
    """
    command = [sys.executable, "-c", program, str(tmp_path)]
    with journal.open(tmp_path, create=True, wait_timeout=0.05) as j:
        j.append("orders", 1, op_id="1")
        throttled = [Intent("mail", provider := Stub(RetryAfter(3600)), idempotent=False)]
        slow_intents = BlockingStub(throttled)
        waiting = BackgroundCall(lambda: j.recover("receipts", intents=slow_intents))
        slow_intents.wait_until_entered()  # This call has started before the delay.
        j.recover("receipts", intents=lambda _: throttled)

        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdout
            assert process.stdout.readline()
            slow_intents.open()
            stop = waiting.result().stopped
        j.recover("receipts", intents=lambda _: throttled)

    assert stop is not None
    assert (stop.reason, len(provider.calls)) == ("in_flight", 1)


@pytest.mark.slow
def test_consumer_whose_processes_die_is_not_crashing_during_the_delay(tmp_path: Path) -> None:
    clock = ManualClock()
    program = f"""if True:
        import journal, journal.admin, os, sys, time
        j = journal.open(sys.argv[1], create=True, clock=lambda: {clock()})
        with j.consumer("receipts", intents=lambda event: os._exit(1)):
            while not j.admin.status().cursors[0].is_running:
                time.sleep(0.01)
            os._exit(0)
    """
    with journal.open(tmp_path, create=True, clock=clock) as j:
        j.append("orders", 1, op_id="1")
        j.recover("receipts", intents=Mailer(3600).intents)
        for _ in range(5):
            subprocess.run([sys.executable, "-c", program, tmp_path], check=True, timeout=30)

        clock.advance(3599)

        assert [problem.reason for problem in status_of(j).problems] == ["unattended", "failed"]


@pytest.mark.parametrize("form", [int, str])
@pytest.mark.parametrize("ahead, delay", [(3600, 3600), (-3600, 1), (200_000, 86_400), (-200_000, 86_400)])
def test_number_near_the_unix_time_is_the_end_of_the_delay(form: type, ahead: int, delay: int) -> None:
    assert RetryAfter(form(time.time() + ahead)).delay == pytest.approx(delay, rel=0.1)


def test_recover_continues_after_a_unix_time(open_journal: Open) -> None:
    now = START
    j = open_journal(clock=lambda: now)
    j.append("orders", 1, op_id="1")
    mailer = Mailer(time.time() + 120)
    assert j.recover("receipts", intents=mailer.intents, start="beginning").stopped

    now += 121 * 10**9
    assert j.recover("receipts", intents=mailer.intents).ran == 1
