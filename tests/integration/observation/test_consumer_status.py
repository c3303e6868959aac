"""Consumers and saved cursors in `journal status` and in the metrics."""

import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry
from typer.testing import CliRunner

import journal
from journal import Committed, Intent, Journal, Retry
from journal.admin import CursorStatus
from journal.cli.app import app as cli
from journal.contrib.prometheus import JournalCollector
from tests.support.cli import not_found, run, run_json
from tests.support.consumers import run_consumer, run_projection
from tests.support.lmdb_files import flip
from tests.support.threads import BackgroundCall, wait_until

WEEK_SECONDS = 7 * 86_400
HOSTILE = "-'\" $(id) \\\n\x1b[2J\u202e"


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.slow)])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return tmp_path / "the shop's" if request.param == "lmdb" else request.getfixturevalue("postgres_url")


@pytest.fixture
def j(location: Any) -> Iterator[Journal]:
    with journal.open(location, create=True) as opened:
        yield opened


def bouncing_mail(event: Committed) -> list[Intent]:
    def send() -> None:
        raise journal.NotPerformed("blocked")

    return [Intent(event.effect_key("mail"), run=send, reconcile=not_found)]


def only_cursor(j: Journal) -> CursorStatus:
    (cursor,) = j.admin.status().cursors
    return cursor


def metric(j: Journal, name: str, **labels: str) -> Any:
    registry = CollectorRegistry()
    registry.register(JournalCollector(j))
    return registry.get_sample_value(name, {"path": j.path, **labels})


def paste_first_command(output: str, answers: str = "") -> str:
    line = next(line for line in output.splitlines() if line.startswith("      journal "))
    result = CliRunner().invoke(cli, shlex.split(line)[1:], input=answers)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_own_cursor_held_for_a_week_is_stuck_until_it_is_moved(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True, clock=lambda: time.time_ns() - WEEK_SECONDS * 10**9) as j:
        j.append("orders", {}, op_id=HOSTILE)
        j.save_cursor("receipts", j.recover(0, intents=bouncing_mail))
        assert not only_cursor(j).is_stuck

    with journal.open(tmp_path) as j:
        j.save_cursor("receipts", j.recover(0, intents=bouncing_mail))
        assert metric(j, "journal_cursor_lag_seconds", cursor="receipts") >= WEEK_SECONDS
    result = run("status", tmp_path)
    assert result.exit_code == 1
    assert "blocked" in paste_first_command(result.stdout)
    (cursor,) = run_json("status", tmp_path)[0]["cursors"]
    assert (cursor["op_id"], cursor["error"]) == (HOSTILE, "NotPerformed: blocked")

    assert run("cursor", tmp_path, "receipts", "--to", "1", "--reason", "blocked").exit_code == 0
    assert run("status", tmp_path).exit_code == 0


@pytest.mark.parametrize(
    "error", [journal.NotPerformed("blocked"), TimeoutError()], ids=["failed", "may have happened"]
)
def test_status_prints_the_command_that_moves_an_own_cursor_past_its_event(tmp_path: Path, error: Exception) -> None:
    shipped: list[str] = []

    def intents(event: journal.Committed) -> list[journal.Intent]:
        def charge() -> None:
            if event.op_id == "bad":
                raise error

        return [
            journal.Intent(event.effect_key("charge"), charge, idempotent="forever"),
            journal.Intent(event.effect_key("ship"), lambda: shipped.append(event.op_id), idempotent="forever"),
        ]

    with journal.open(tmp_path, create=True, clock=lambda: time.time_ns() - WEEK_SECONDS * 10**9) as j:
        j.append_all("orders", [("bad", {}), ("good", {})])
        j.save_cursor("orders", j.recover(0, intents=intents))
    assert "journal cursor --to 1" in run("park", tmp_path, "orders", "1", "--reason", "blocked").output

    (command,) = [line for line in run("status", tmp_path).stdout.splitlines() if "journal cursor" in line]
    assert run(*shlex.split(command)[1:]).exit_code == 0

    with journal.open(tmp_path) as j:
        assert j.recover(j.cursor("orders"), intents=intents).stopped is None
    assert shipped == ["good"]


@pytest.mark.parametrize("intents, error", [(bouncing_mail, "NotPerformed"), (lambda _: 1 / 0, "ZeroDivision")])
def test_consumer_without_attempts_left_is_stuck(j: Journal, location: Any, intents: Any, error: str) -> None:
    j.append("orders", {}, op_id="7")
    call = BackgroundCall(
        lambda: run_consumer(j, "receipts", intents=intents, start="beginning", retry=Retry(stuck_after=1))
    )
    wait_until(lambda: j.admin.status().needs_operator)
    assert metric(j, "journal_cursor_lag_seconds", cursor="receipts") > 0
    j.close()
    call.result()

    result = run("status", location)
    assert result.exit_code == 1
    assert f"Error:    {error}" in result.stdout
    assert "'7' in stream 'orders'" in result.stdout


@pytest.mark.parametrize("key", [HOSTILE, ("mail", HOSTILE)], ids=["string", "tuple"])
def test_printed_command_resolves_the_uncertain_effect_of_a_consumer(tmp_path: Path, key: Any) -> None:
    options: Any = {
        "intents": lambda _: [Intent(key, run=lambda: 1 / 0, reconcile=not_found)],
        "retry": Retry(initial=0.01, maximum=0.05),
    }
    with journal.open(tmp_path / "the shop's", create=True) as j:
        j.append("orders", {}, op_id=HOSTILE)
        j.save_cursor(HOSTILE, 0)
        call = BackgroundCall(lambda: run_consumer(j, HOSTILE, **options))
        wait_until(lambda: only_cursor(j).reason == "uncertain")
    call.result()

    output = run("status", j.path).stdout
    assert all(line.isprintable() for line in output.splitlines())
    paste_first_command(output, "yes\nin the log\n7\n")

    with journal.open(j.path, create=True) as j:
        assert (only_cursor(j).reason, only_cursor(j).is_stuck) == ("resolved", False)
        call = BackgroundCall(lambda: run_consumer(j, HOSTILE, **options))
        wait_until(lambda: only_cursor(j).lag_seconds == 0)
    call.result()


def test_killed_consumer_lags_once_its_own_stream_has_an_event(j: Journal, location: Any) -> None:
    code = """
import journal, sys
with journal.open(sys.argv[1], create=True).consumer("receipts", intents=lambda _: [], stream="orders") as done:
    done.result()
"""
    with subprocess.Popen([sys.executable, "-c", code, location]) as process:
        try:
            wait_until(lambda: j.admin.consumers() and only_cursor(j).is_running)
        finally:
            process.kill()
    wait_until(lambda: not only_cursor(j).is_running)
    j.append("visits", {}, op_id="1")
    assert metric(j, "journal_cursor_lag_seconds", cursor="receipts") == 0

    j.append("orders", {}, op_id="1")
    assert metric(j, "journal_cursor_lag_seconds", cursor="receipts") > 0
    j.close()
    assert re.search(r"(?m)^receipts +stopped ", run("status", location).stdout)


def test_cursor_before_a_compacted_event_is_stuck(j: Journal) -> None:
    j.save_cursor("receipts", 0)
    j.store.compact("orders", j.append("orders", {}, op_id="1").position, past_cursors=["receipts"])
    assert (only_cursor(j).reason, only_cursor(j).is_stuck) == ("unusable", True)


def test_cursor_before_a_corrupt_event_is_stuck(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.save_cursor("receipts", 0)
        j.append_all("orders", [("1", "to be damaged"), ("2", "intact")])
    flip(tmp_path, b"to be damaged", 0)
    (cursor,) = run_json("status", tmp_path)[0]["cursors"]
    assert (cursor["reason"], cursor["is_stuck"]) == ("corrupt", True)


def test_cursor_before_a_restore_has_the_first_event_after_it(tmp_path: Path) -> None:
    with journal.open(tmp_path / "original", create=True) as j:
        j.save_cursor("receipts", j.append("orders", {}, op_id="handled").position)
        j.store.backup(tmp_path / "backup")
        j.append("orders", {}, op_id="lost")
    assert run("store", "restore", tmp_path / "backup", tmp_path / "restored").exit_code == 0
    with journal.open(tmp_path / "restored") as j:
        assert only_cursor(j).lag_seconds == 0
        j.append("orders", {}, op_id="new")
        assert only_cursor(j).op_id == "new"


def test_status_names_what_each_consumer_needs_after_a_restore(tmp_path: Path, location: Any) -> None:
    with journal.open(tmp_path / "original", create=True) as j:
        j.append("orders", {}, op_id="kept")
        j.store.backup(tmp_path / "backup")
        lost = j.append("orders", {}, op_id="lost")
    journal.restore(tmp_path / "backup", location)
    with journal.open(location, create=True) as j:
        consumer = BackgroundCall(lambda: run_consumer(j, "receipts", intents=bouncing_mail, start="beginning"))
        read_model = BackgroundCall(lambda: run_projection(j, "sales", apply=print, checkpoint=lambda: lost.position))
        wait_until(lambda: [cursor.reason for cursor in j.admin.status().cursors] == ["restored", "error"])
    consumer.result()
    read_model.result()

    output = run("status", location).stdout

    assert "at the first retry after the confirmation" in output
    assert "rebuild anything derived from later events" in output


def test_search_behind_many_reset_events_uses_the_streams_unless_they_are_many_too(j: Journal) -> None:
    j.append_all("drafts", [(str(number), number) for number in range(1_000)])
    j.store.reset("drafts")
    j.save_cursor("abandoned", 0)
    assert only_cursor(j).lag_seconds == 0
    j.append("visits", {}, op_id="first")
    j.append("orders", {}, op_id="second")
    assert only_cursor(j).op_id == "first"
    for number in range(250):
        j.append(f"order-{number}", {}, op_id="later")
    assert only_cursor(j).reason == "distant"
    assert only_cursor(j).lag_seconds > 0


def test_cursor_after_the_last_event_of_many_streams_is_not_distant(j: Journal) -> None:
    for number in range(251):
        last = j.append(f"order-{number}", {}, op_id="placed")
    j.append_all("drafts", [(str(number), number) for number in range(1_000)])
    j.store.reset("drafts")
    j.save_cursor("finished", last.position)
    assert (only_cursor(j).problems, only_cursor(j).lag_seconds) == ((), 0)
