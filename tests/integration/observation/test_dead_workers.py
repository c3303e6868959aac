"""What an operator sees of a worker that has died, or has never started."""

import html
import re
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Intent, Journal, NotPerformed, Retry
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.postgres import connect, sql, wait_for_row
from tests.support.stubs import Stub
from tests.support.threads import wait_until

STUCK = "Action required: 1 stuck consumer. 'payouts': No process runs the consumer."
KILLED_DURING_A_PAYOUT = """
import os, sys, time
import journal

j = journal.open(sys.argv[1], create=True, clock=lambda: time.time_ns() - int(sys.argv[2]) * 60 * 10**9)
j.append("ann", "withdrawn", op_id="withdraw")
pay = journal.Intent("pay", lambda: os._exit(9), idempotent="forever")
with j.consumer("payouts", intents=lambda _: [pay], start="beginning", concurrency=int(sys.argv[3])) as done:
    done.result()
"""
KILLED_DURING_A_STEP = """
import os, sys
import journal

orders = journal.Saga("order", int, [journal.Step("charge", lambda _: os._exit(9), undo=None, reconcile=lambda _: 1)])
orders.run(journal.open(sys.argv[1], create=True, state=orders.reducer), "1", 100)
"""


@pytest.fixture(params=["lmdb", "postgres"])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return tmp_path if request.param == "lmdb" else request.getfixturevalue("postgres_url")


def kill_worker(location: Any, *, minutes_ago: int, concurrency: int = 1) -> None:
    command = [sys.executable, "-c", KILLED_DURING_A_PAYOUT, str(location), str(minutes_ago), str(concurrency)]
    assert subprocess.run(command, check=False).returncode == 9


def start_and_stop_worker(j: Journal) -> None:
    with j.consumer("payouts", intents=lambda _: []):
        pass


def summary(location: Any) -> tuple[int, str]:
    """Return the exit code of `journal status`, and its first paragraph."""
    result = run("status", location)
    return result.exit_code, " ".join(result.stdout.partition("\n\n")[0].split())


def overview(j: Journal) -> str:
    with mounted(j) as client:
        return html.unescape(client.get("").text)


def web_headline(j: Journal) -> tuple[str, str]:
    (found,) = re.findall(r'class="headline (\w+)">(.*?)<', overview(j))
    return found[0], found[1]


@pytest.mark.parametrize(
    "minutes, exit_code, tone, text",
    [(2, 0, "uncertain", "No action required: 1 consumer may be restarting."), (20, 1, "failed", STUCK)],
    ids=["restart", "dead"],
)
def test_killed_worker_is_a_warning_and_then_an_alarm(
    location: Any, minutes: int, exit_code: int, tone: str, text: str
) -> None:
    kill_worker(location, minutes_ago=minutes)

    assert summary(location) == (exit_code, text)
    with journal.open(location, create=True) as j:
        assert web_headline(j) == (tone, text)


@pytest.mark.postgres
@pytest.mark.parametrize("concurrency", [1, 4])
def test_killed_container_is_stuck_although_its_effect_may_still_be_running(
    postgres_url: str, concurrency: int
) -> None:
    kill_worker(postgres_url, minutes_ago=6, concurrency=concurrency)
    sql(postgres_url, "UPDATE heartbeats SET host = 'shop-7f9c', pid = 1, seen_at = seen_at - interval '6 minutes'")
    sql(postgres_url, "UPDATE receipts SET at = at - 360e9")  # A commit counts as a heartbeat.
    wait_for_row(postgres_url, "SELECT 1 FROM owners WHERE status = 'silent'")  # So does the start of the server.

    assert summary(postgres_url) == (1, STUCK)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_parking_the_last_event_of_a_dead_worker_keeps_the_alarm_until_a_worker_has_run(
    location: Any, concurrency: int
) -> None:
    kill_worker(location, minutes_ago=20, concurrency=concurrency)
    clock = ManualClock(datetime.now(UTC))
    with journal.open(location, clock=clock) as j:
        j.admin.park_event("payouts", 1, force=True, actor="eve", reason="crashes")
        assert "unattended" in [each.reason for each in j.admin.status().problems]

        clock.advance(1)
        with j.consumer("payouts", intents=lambda _: []):
            wait_until(lambda: j.admin.consumers()[0].is_running)
        clock.advance(3_600)
        assert "unattended" not in [each.reason for each in j.admin.status().problems]


@pytest.mark.parametrize("concurrency", [1, 4])
def test_parking_the_last_event_of_a_stopped_worker_keeps_the_alarm(location: Any, concurrency: int) -> None:
    clock = ManualClock()
    pay = Intent("pay", Stub(NotPerformed("the bank is closed")), idempotent="forever")
    options = {"start": "beginning", "retry": Retry(initial=60), "concurrency": concurrency}
    with journal.open(location, create=True, clock=clock) as j:
        j.append("ann", "withdrawn", op_id="withdraw")
        with j.consumer("payouts", intents=lambda _: [pay], **options):
            wait_until(lambda: j.admin.consumers()[0].error)
        clock.advance(3_600)

        j.admin.park_event("payouts", 1, actor="eve", reason="blocks later events")

        assert [each.reason for each in j.admin.status().problems if each.needs_operator] == ["unattended"]


def test_worker_that_has_stopped_during_a_backoff_is_not_merely_delayed(location: Any) -> None:
    pay = Intent("pay", Stub(NotPerformed("the bank is closed")), idempotent="forever")
    with journal.open(location, create=True) as j:
        j.append("ann", "withdrawn", op_id="withdraw")
        with j.consumer("payouts", intents=lambda _: [pay], start="beginning", retry=Retry(initial=3_600)):
            wait_until(lambda: j.admin.consumers()[0].error)
            assert web_headline(j) == ("uncertain", "No action required: 1 delayed consumer.")

    assert summary(location) == (0, "No action required: 1 consumer may be restarting.")


def test_journal_without_a_cursor_says_so_until_a_worker_has_started(location: Any) -> None:
    text = "No action required. This journal has no consumers."
    with journal.open(location, create=True) as j:
        assert web_headline(j) == ("accepted", text)
    assert summary(location) == (0, text)

    with journal.open(location) as j:
        start_and_stop_worker(j)
    assert summary(location) == (0, "No action required.")


def test_due_timer_of_a_dead_worker_needs_an_operator_after_five_minutes(location: Any) -> None:
    clock = ManualClock()
    with journal.open(location, create=True, clock=clock) as j:
        start_and_stop_worker(j)
        j.schedule("ann", "expired", op_id="deadline", after=timedelta(minutes=1))

        clock.advance(60 + 299)
        assert not j.admin.status().needs_operator
        clock.advance(1)
        assert web_headline(j) == ("failed", "Action required: late timers.")


@pytest.mark.postgres
def test_enqueued_event_of_a_dead_worker_needs_an_operator_after_five_minutes(postgres_url: str) -> None:
    clock = ManualClock(datetime.now(UTC) - timedelta(minutes=5))
    with journal.open(postgres_url, create=True, clock=clock) as j:
        start_and_stop_worker(j)
        with connect(postgres_url) as connection:
            j.enqueue(connection, "ann", "withdrawn", op_id="withdraw")

        clock.advance(299)
        assert not j.admin.status().needs_operator
        clock.advance(1)
        assert web_headline(j) == ("failed", "Action required: waiting outbox entries.")
        assert "A consumer isn't running" in html.unescape(overview(j))
        assert "A consumer isn't running" in run("status", postgres_url).stdout


@pytest.mark.postgres
@pytest.mark.parametrize("reader", ["nightly recover", "paused consumer"])
def test_enqueued_event_may_wait_for_a_reader_that_needs_no_process(postgres_url: str, reader: str) -> None:
    clock = ManualClock()
    with journal.open(postgres_url, create=True, clock=clock) as j:
        if reader == "nightly recover":
            j.recover("payouts", intents=lambda _: [])
        else:
            start_and_stop_worker(j)
            j.admin.pause("payouts", actor="eve", reason="audit")
        with connect(postgres_url) as connection:
            j.enqueue(connection, "ann", "withdrawn", op_id="withdraw")

        clock.advance(23 * 3_600)

        assert not j.admin.status().needs_operator


def test_step_that_was_killed_in_run_is_left_to_the_worker_for_an_hour(location: Any) -> None:
    assert subprocess.run([sys.executable, "-c", KILLED_DURING_A_STEP, str(location)], check=False).returncode == 9
    clock = ManualClock(datetime.now(UTC))
    with journal.open(location, clock=clock) as j:
        wait_until(lambda: not j.admin.describe_effect(("order/1", "step", "charge")).worker)
        assert (j.admin.attention(), j.admin.status().needs_operator) == ([], False)
        assert j.admin.describe_effect(("order/1", "step", "charge")).is_waiting

        clock.advance(3_600)
        assert len(j.admin.attention()) == 1
