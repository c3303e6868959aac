"""An operator finds, cancels and releases timers, and repeats those that a restore has lost."""

import contextlib
import json
import logging
import shlex
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._base.format.tables import PENDING_TIMERS, TIMER_LISTS
from journal._base.storage import scan_all
from tests.support.cli import json_logger, printed_command, run, run_json
from tests.support.rows import commit
from tests.support.timer_incidents import HOSTILE_NAMES, failing_timers, open_in_the_past, set_expiry

pytestmark = pytest.mark.slow


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    return new_journal_location()


def run_printed_commands(output: str) -> None:
    commands = [shlex.split(line) for line in output.splitlines() if line.startswith("      journal ")]
    assert commands
    for _, *arguments in commands:
        result = run(*arguments)
        assert result.exit_code == 0, result.output


def follow_status(location: str, *expected: str) -> None:
    """Check that the status reports a problem, which its commands then end."""
    result = run("status", location)
    assert result.exit_code == 1
    for text in expected:
        assert text in result.stdout
    run_printed_commands(result.stdout)
    assert run("status", location).exit_code == 0


@pytest.mark.parametrize("minutes, is_late", [(1, False), (5.1, True)])
def test_timer_needs_an_operator_once_it_is_five_minutes_late(location: str, minutes: float, is_late: bool) -> None:
    with open_in_the_past(location, minutes=minutes) as j:
        set_expiry(j, "order")

    result = run("status", location)
    (status,) = run_json("status", location)

    assert result.exit_code == is_late
    assert "Streams with timers: 1 pending" in result.stdout
    assert ("Timers are late" in result.stdout) == is_late
    assert status["timers"]["earliest"]["at"] < status["at"]
    assert "seat-7" not in json.dumps(status)


def test_printed_commands_cancel_failing_timers_with_hostile_names(location: str) -> None:
    with failing_timers(location, HOSTILE_NAMES):
        pass

    assert "\x1b" not in run("status", location).stdout
    follow_status(location, "Failing timers", "the order is locked")


def test_stale_timer_is_reported_as_not_retried(location: str) -> None:
    with failing_timers(location, ["order"]) as j:
        j.append("order", "paid", op_id="paid")
        j.admin.fire_timers()

    follow_status(location, "Stale timers", "j.admin.fire_timer(stream, op_id, actor=..., reason=...)")


def test_full_status_lists_every_failing_timer(location: str) -> None:
    with failing_timers(location, [f"order-{number}" for number in range(12)]):
        pass

    assert "timers that aren't described here (2)" in run("status", location).stdout
    assert run("status", location, "--full").stdout.count("journal cancel-timer") == 12


@pytest.mark.parametrize("days_ago, title", [(9, "All timers are held"), (0, "Held timers (1 stream)")])
def test_held_timer_fires_after_the_printed_command(location: str, days_ago: int, title: str) -> None:
    with open_in_the_past(location, days=days_ago) as j:
        set_expiry(j, "order", days=days_ago - 9)

    follow_status(location, title)

    with journal.open(location) as j:
        assert j.admin.fire_timers() == 1


@pytest.mark.parametrize(
    "table, title, fired", [(PENDING_TIMERS, "queue of timers is damaged", 1), (TIMER_LISTS, "Unreadable", 0)]
)
def test_printed_command_repairs_a_damaged_row(location: str, table: bytes, title: str, fired: int) -> None:
    with journal.open(location, create=True) as j:
        set_expiry(j, "order", seconds=-1)
        (row,) = scan_all(j._store, table)
        commit(j, rows=[(row.key, b"\xc1")])
        assert j.admin.fire_timers() == 0

    follow_status(location, title)

    with journal.open(location) as j:
        assert j.admin.fire_timers() == fired


def test_show_lists_timers_with_commands_that_cancel_them(location: str) -> None:
    with journal.open(location, create=True) as j:
        for stream in HOSTILE_NAMES:
            set_expiry(j, stream, days=1)
            j.cron(stream, "report", "30 2 * * *", "Europe/Berlin", name=stream)

    for stream in HOSTILE_NAMES:
        shown = run("show", location, json.dumps(stream))
        assert shown.exit_code == 0
        assert '{"expired":"seat-7"}' in shown.stdout
        assert "30 2 * * * (Europe/Berlin)" in shown.stdout
        run_printed_commands(shown.stdout)

    assert "timers:" not in run("status", location).stdout


def test_show_has_both_if_a_stream_is_named_like_an_event(location: str) -> None:
    with journal.open(location, create=True) as j:
        j.append("order", "placed", op_id="order")
        j.schedule("order", "expired", op_id="expiry", after=timedelta(days=1))

    stream, event = run_json("show", location, "order")

    assert stream["timers"][0]["data"] == "expired"
    assert event["timeline"]


def test_cancellation_takes_only_the_timer_that_it_names(location: str, tmp_path: Path) -> None:
    with journal.open(location, create=True) as j:
        for op_id, name in ("old", "expiry"), ("new", "expiry"), ("other", "reminder"):
            j.schedule("order", op_id, op_id=op_id, name=name, after=timedelta(days=1))
    options = ("--reason", "paid by phone", "--actor", "ana", "--log", tmp_path / "log")

    assert run("cancel-timer", location, "order", *options).exit_code == 2
    assert run("cancel-timer", location, "order", "old", *options).exit_code == 1
    assert run("cancel-timer", location, "order", "expiry", *options).exit_code == 0

    line = json.loads((tmp_path / "log").read_text())
    assert line.items() >= {"action": "cancel_timer", "op_id": "new", "actor": "ana", "reason": "paid by phone"}.items()
    assert [timer["name"] for timer in run_json("show", location, "order")[0]["timers"]] == ["reminder"]


@pytest.fixture(params=["structlog", "logging"])
def logger(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    path = tmp_path / "service.log"
    standard = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - not shared with other tests
    with contextlib.closing(logging.FileHandler(path)) as handler:
        standard.addHandler(handler)
        yield standard if request.param == "logging" else json_logger(path)


def test_lost_changes_to_timers_are_listed_until_they_are_repeated(
    location: str, new_journal_location: Callable[[], str], tmp_path: Path, logger: Any
) -> None:
    logs = [tmp_path / "operator.log", tmp_path / "service.log"]
    with journal.open(location, create=True, logger=logger) as j:
        set_expiry(j, "ann", seconds=-1)
        set_expiry(j, "bob", days=1)
        j.store.backup(tmp_path / "backup")
        j.admin.fire_timers()
        j.cancel_timers("bob", "expiry", op_id="paid")
        set_expiry(j, "eve/1", days=-8)
    run("cancel-timer", location, "eve/1", "expiry", "--reason", "fraud", "--log", logs[0])
    assert run("audit", "logs", location, *logs, "--complete").exit_code == 0
    restored = new_journal_location()
    journal.restore(tmp_path / "backup", restored)
    dry_run = ("store", "confirm-restored", restored, "--logs", *logs, "--dry-run")

    def list_losses() -> list[tuple[object, ...]]:
        return [(line["lost"], line["name"]) for line in run_json(*dry_run) if "op_id" in line]

    assert sorted(list_losses()) == [
        ("timer cancellation", "eve/1"),
        ("timer command", "bob"),
        ("timer command", "eve/1"),
        ("timer event", "ann"),
    ]
    assert run("store", "confirm-restored", restored, "--logs", *logs, "--reason", "restored").exit_code == 0
    status = run("status", restored).stdout
    assert "j.admin.fire_timer(stream, op_id, actor=..., reason=...)" in status
    assert "cancel_timers()" in status

    with journal.open(restored) as j:
        j.admin.fire_timer("ann", "ann", actor="ana", reason="restore")
        j.cancel_timers("bob", "expiry", op_id="paid")
        set_expiry(j, "eve/1", days=-8)
    assert run(*printed_command(status, "cancel-timer")).exit_code == 0

    assert list_losses() == [("timer cancellation", "eve/1")]
    assert run_json("store", "release", restored, "--reason", "repeated") == [{"released": 2, "held_streams": 1}]
