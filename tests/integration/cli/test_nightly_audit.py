"""`journal audit logs --since`, with logs that are rotated and a service that keeps running."""

import contextlib
import json
import logging
import subprocess
import time
from collections.abc import Callable, Iterator
from datetime import timedelta
from logging.handlers import WatchedFileHandler
from pathlib import Path
from typing import Any

import pytest
import structlog

import journal
from journal.cli import audit
from journal.cli.opening import open_journal
from tests.support import programs
from tests.support.cli import json_logger, run
from tests.support.receipts import Receipts

DAY_NANOSECONDS = 86_400 * 10**9
Location = Path | str


@pytest.fixture(params=["lmdb", "postgres"])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return tmp_path / "journal" if request.param == "lmdb" else request.getfixturevalue("postgres_url")


class Calendar:
    """The time of the service and of the commands. `during_pause` runs while the audit waits for the latest lines."""

    def __init__(self) -> None:
        self.days_ago = 10
        self.during_pause: Callable[[], object] = lambda: None

    def time_ns(self) -> int:
        return time.time_ns() - self.days_ago * DAY_NANOSECONDS

    def time(self) -> float:
        return self.time_ns() / 1e9

    def sleep(self, _seconds: float) -> None:
        self.during_pause()


@pytest.fixture(autouse=True)
def calendar(monkeypatch: pytest.MonkeyPatch) -> Calendar:
    calendar = Calendar()
    real_open = journal.open
    monkeypatch.setattr(journal, "open", lambda path, **options: real_open(path, clock=calendar.time_ns, **options))
    monkeypatch.setattr(audit, "time", calendar)
    return calendar


@pytest.fixture
def logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    directory = tmp_path / "logs"
    directory.mkdir(mode=0o700)
    monkeypatch.setenv("JOURNAL_LOG", str(directory / "operator.log"))
    return directory


@pytest.fixture
def logger(logs: Path) -> Iterator[Any]:
    standard = logging.Logger("service", logging.INFO)  # noqa: LOG001 - not shared with other tests
    with contextlib.closing(WatchedFileHandler(logs / "service.log")) as handler:
        standard.addHandler(handler)
        yield structlog.wrap_logger(standard, processors=[structlog.processors.JSONRenderer()])


def command(*arguments: object, status: int = 0) -> str:
    result = run(*arguments)
    assert result.exit_code == status, result.output
    return result.output


def nightly_audit(location: Location, logs: Path, *, status: int = 0) -> str:
    return command("audit", "logs", location, *logs.iterdir(), "--since", "25h", status=status)


def rotate(logs: Path) -> None:
    config = logs.parent / "logrotate.conf"
    config.write_text(f'"{logs}/*.log" {{\nrotate 2\ncompress\ncreate\nnotifempty\n}}\n')
    config.chmod(0o600)
    subprocess.run([programs.logrotate(), "--force", "--state", logs.parent / "state", config], check=True)


def work_through_incidents(receipts: Receipts, logger: Any, day: int) -> None:
    """Let an operator resolve a mail that timed out, park one that was refused, and compact a stream."""
    with journal.open(receipts.location, create=True, logger=logger) as j:
        visit = j.append(f"visits-{day}", "bob", op_id="visit")
        slow = j.append("orders", "slow", op_id=f"slow-{day}")
        gone = j.append("orders", "gone", op_id=f"gone-{day}")
    receipts.recover(logger=logger)  # The mail times out.
    receipts.recover(logger=logger)  # It has no lookup.
    key = json.dumps(slow.effect_key("mail"))
    command("resolve", receipts.location, key, "--accepted", "null", "--reason", "in the mail log")

    receipts.recover(logger=logger)
    command("park", receipts.location, "receipts", gone.position, "--reason", "no such mailbox")
    receipts.recover(logger=logger)

    command("store", "compact", receipts.location, visit.stream, "--through", visit.position, "--past-state")


@pytest.mark.needs("logrotate")
def test_rotated_logs_pass_each_day_unless_a_line_is_changed_or_logging_has_stopped(
    location: Location, logs: Path, logger: Any, calendar: Calendar
) -> None:
    receipts = Receipts(location)
    current = logs / "service.log"
    for day in range(6):
        with journal.open(location, create=True, logger=logger) as j:
            j.append("orders", "ann", op_id=f"order-{day}", actor="shop")
        receipts.recover(logger=logger)
        if day in (0, 4):
            work_through_incidents(receipts, logger, day)

        original = current.read_text()
        current.write_text(original.replace('"actor": "shop"', '"actor": "eve"'))
        assert "the log has actor 'eve'" in nightly_audit(location, logs, status=1)
        current.write_text(original)

        rotate(logs)
        nightly_audit(location, logs)
        calendar.days_ago -= 1

    assert {path.name for path in logs.glob("service*")} == {"service.log", "service.log.1.gz", "service.log.2.gz"}
    # The operator's lines of the first day have outlived those of the service.
    assert "missing log line" in command("audit", "logs", location, *logs.iterdir(), status=1)

    calendar.days_ago -= 1
    assert "0 of 0 records" in nightly_audit(location, logs)

    with journal.open(location) as j:
        j.append("orders", "ann", op_id="unlogged")
    assert "missing log line operation_committed for unlogged" in nightly_audit(location, logs, status=1)


def test_imported_event_belongs_to_the_period_of_its_import(location: Location, logs: Path, logger: Any) -> None:
    with journal.open(location, create=True, logger=logger) as j:
        j.store.import_events([{"stream": "orders", "op_id": "old", "data": 1, "at": "2001-02-03T00:00:00Z"}])

    assert "1 of 1 record" in nightly_audit(location, logs)


def test_recent_pruning_of_old_records_does_not_extend_the_period(
    location: Location, logs: Path, logger: Any, calendar: Calendar
) -> None:
    with journal.open(location, create=True) as j:
        j.step("quote", lambda: 1)
        j.append("orders", 1, op_id="unlogged")
    calendar.days_ago -= 3
    with journal.open(location, logger=logger) as j:
        j.store.prune_effects(older_than=timedelta(0))
        assert next(j.store.log()).kind == "pruned"

    nightly_audit(location, logs)


def test_lines_that_a_running_service_has_yet_to_write_are_not_missing(
    postgres_url: str, logs: Path, logger: Any, calendar: Calendar
) -> None:
    location = postgres_url  # One process cannot open a local journal twice.
    delayed = logs.parent / "delayed.log"
    with (
        journal.open(location, create=True, logger=json_logger(delayed)) as web,
        journal.open(location, logger=logger) as worker,
    ):
        web.append("orders", 1, op_id="just-before-the-audit")
        (logs / "web.log").touch()

        def keep_working() -> None:
            delayed.replace(logs / "web.log")
            web.append("orders", 2, op_id="logged-after-its-file-was-read")
            worker.append("orders", 3, op_id="logged-in-time")

        calendar.during_pause = keep_working
        assert "2 of 2 records" in nightly_audit(location, logs)


def test_cut_line_fails_only_while_its_record_is_in_the_period(tmp_path: Path, logs: Path, calendar: Calendar) -> None:
    path, log = tmp_path / "journal", logs / "service.log"
    with journal.open(path, create=True, logger=json_logger(log)) as j:
        j.append("orders", 1, op_id="cut")
    log.write_text(log.read_text()[:-3])

    nightly_audit(path, logs, status=1)
    calendar.days_ago -= 2
    assert "cannot read this log line" in nightly_audit(path, logs)


def test_records_that_a_restore_has_lost_are_ignored(location: Location, logs: Path, logger: Any) -> None:
    with journal.open(logs.parent / "lost", create=True, logger=logger) as j:
        j.append("orders", 1, op_id="saved")
        j.store.backup(logs.parent / "backup")
        j.append("orders", 2, op_id="lost")
    journal.restore(logs.parent / "backup", location)
    with journal.open(location, logger=logger) as j:
        j.append("orders", 3, op_id="new")

    assert "2 of 2 records" in nightly_audit(location, logs)
    assert "lost in a restore" in command("audit", "logs", location, *logs.iterdir(), status=1)


@pytest.mark.parametrize("option", ["--since=25h", "--complete"])
def test_max_missing_excuses_lines_except_the_intent_of_a_finished_run(
    location: Location, logs: Path, option: str
) -> None:
    log = logs / "service.log"
    with journal.open(location, create=True, logger=json_logger(log)) as j:
        j.append("orders", 1, op_id="1")
        j.effect("mail", run=lambda: "sent")
    *_, event, intent, outcome = log.read_text().splitlines(keepends=True)
    audit_allowing = ("audit", "logs", location, log, option, "--max-missing")

    log.write_text(intent)
    command(*audit_allowing, 1, status=1)
    command(*audit_allowing, 2)

    log.write_text(event + outcome)
    assert "a kill does not explain" in command(*audit_allowing, 2, status=1)


def test_period_in_the_future_is_an_error(tmp_path: Path) -> None:
    assert "in the future" in command("audit", "logs", tmp_path, __file__, "--since", "2999-01-01", status=2)


@pytest.mark.needs("logrotate")
def test_long_running_command_follows_a_rotation(tmp_path: Path, logs: Path) -> None:
    path = tmp_path / "journal"
    journal.open(path, create=True).close()
    with open_journal(path, readonly=False) as j:  # as `journal ui` does
        j.append("orders", 1, op_id="before")
        rotate(logs)
        j.append("orders", 2, op_id="after")

    assert "2 of 2 records" in nightly_audit(path, logs)


@pytest.mark.parametrize("line", ["vacuum {}", "restore --mark {}"])
def test_command_without_the_log_option_opens_journal_log(postgres_url: str, logs: Path, line: str) -> None:
    journal.open(postgres_url, create=True).close()
    logs.rmdir()

    assert "Set JOURNAL_LOG" in command("store", *line.format(postgres_url).split(), status=2)
    command("store", "stats", postgres_url)
