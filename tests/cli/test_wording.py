"""What the commands and the logs show while an effect waits, runs again, or has failed permanently."""

import json
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, NotPerformed, Retry
from journal.testing import ManualClock
from tests.support.cli import json_logger, run
from tests.support.payouts import Payouts
from tests.support.stubs import Stub
from tests.support.threads import wait_until

EAGER = Retry(stuck_after=1_000, initial=0.001, maximum=0.01)


def unanswered_charge(event: Committed) -> Iterator[Intent]:
    lookup = Stub(NotPerformed("no charge"))
    yield Intent(event.effect_key("charge"), Stub(TimeoutError()), reconcile=lookup, idempotent=False, grace=600)


def logged_failures(log: Path) -> list[dict[str, Any]]:
    complete_lines = log.read_text().split("\n")[:-1]
    return [line for line in map(json.loads, complete_lines) if line["event"] == "consumer_failed"]


def test_status_gives_the_end_of_a_grace_period(new_journal_location: Callable[[], str]) -> None:
    clock = ManualClock(datetime(2030, 1, 1, 12, tzinfo=UTC))
    with journal.open(new_journal_location(), create=True, clock=clock) as j:
        j.append("orders", 1, op_id="a")
        j.recover("charges", intents=unanswered_charge)
        assert "its grace period ends at 2030-01-01 12:10:00 UTC." in str(j.admin.status().cursors[0].advice)

        clock.advance(600)
        assert "ends at" not in str(j.admin.status().cursors[0].advice)


def test_status_keeps_the_last_error_while_recover_tries_again(new_journal_location: Callable[[], str]) -> None:
    shown = []
    with journal.open(new_journal_location(), create=True) as j:

        def mail() -> None:
            shown.append(j.admin.status().cursors[0].error)
            raise ConnectionError("503")

        j.append("orders", 1, op_id="a")
        j.recover("mails", intents=lambda _: [Intent("mail", mail, idempotent="forever")])
        j.recover("mails", intents=lambda _: [Intent("mail", mail, idempotent="forever")])

    assert shown[-1] == "ConnectionError: 503"


@pytest.mark.parametrize("concurrency", [1, 2])
def test_wait_for_a_grace_period_logs_no_traceback(tmp_path: Path, concurrency: int) -> None:
    log = tmp_path / "log"
    with journal.open(tmp_path / "journal", create=True, logger=json_logger(log)) as j:
        j.append("orders", 1, op_id="a")
        with j.consumer("charges", intents=unanswered_charge, start="beginning", retry=EAGER, concurrency=concurrency):
            wait_until(lambda: len(logged_failures(log)) >= 2)

    timeout, wait, *_ = logged_failures(log)
    assert "TimeoutError" in timeout["traceback"]
    assert "traceback" not in wait


def test_wait_for_a_confirmation_logs_no_traceback(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("orders", 1, op_id="a")
        j.store.backup(tmp_path / "backup")
    assert run("store", "restore", tmp_path / "backup", tmp_path / "restored").exit_code == 0
    log.touch()

    with (
        journal.open(tmp_path / "restored", logger=json_logger(log)) as j,
        j.consumer("charges", intents=unanswered_charge, start="beginning", retry=EAGER),
    ):
        wait_until(lambda: logged_failures(log))

    assert "traceback" not in logged_failures(log)[0]


@pytest.mark.parametrize("command", [["effects"], ["log"], ["show", "mail"]], ids=" ".join)
def test_effect_without_a_lookup_is_not_shown_as_reconciled(tmp_path: Path, command: list[str]) -> None:
    with journal.open(tmp_path, create=True) as j:
        with pytest.raises(journal.EffectUnresolvedError):
            j.effect("mail", run=Stub(TimeoutError()))
        j.effect("mail", run=Stub(None))

    output = run(command[0], tmp_path, *command[1:]).stdout

    assert "uncertain" in output
    assert "reconcile" not in output


def test_resolution_warns_that_another_event_can_send_the_effect(new_journal_location: Callable[[], str]) -> None:
    location, sent = new_journal_location(), []

    def intents(event: Committed) -> Iterator[Intent]:
        def pay() -> None:
            if event.op_id == "first":
                raise PermissionError
            sent.append(event.op_id)

        yield Intent("wage", pay, idempotent=False, permanent=PermissionError)

    with journal.open(location, create=True) as j:
        j.append("wages", 1, op_id="first")
        j.recover("wages", intents=intents)
    answer = run("resolve", location, "wage", "--not-performed", "closed", "--reason", "checked")
    with journal.open(location) as j:
        j.append("wages", 1, op_id="second")
        j.recover("wages", intents=intents)

    assert "until you retry its event, or another event or a direct call uses its key" in answer.stderr
    assert sent == ["second"]


def test_status_gives_no_all_clear_after_a_permanent_failure_and_lists_that_consumer_first(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        Payouts(j).refuse("ann")
        for number in range(10):
            j.recover(f"healthy-{number}", intents=lambda _: [], start="end")

    result = run("status", tmp_path)

    lines = result.stdout.splitlines()
    assert (result.exit_code, lines[0]) == (0, "No action required: 1 permanent failure.")
    assert next(line for line in lines if line.startswith(("healthy", "payouts"))).startswith("payouts")
