"""Handling an incident from the command line."""

import asyncio
import contextlib
import json
import re
import shlex
import sys
import threading
from collections.abc import Callable, Collection
from datetime import UTC, datetime
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from typer.testing import CliRunner, Result

import journal
from journal.cli.app import app
from tests.support.cli import run, run_json
from tests.support.incident import Collector, Outage, abandon_job, handler_of

Command = Callable[..., Result]


@pytest.fixture
def command(collector: Collector, monkeypatch: pytest.MonkeyPatch) -> Command:
    """Return a function that runs a command line, and checks its exit status. The app is `service:app`."""
    service: Any = ModuleType("service")
    service.app = collector.app
    monkeypatch.setitem(sys.modules, "service", service)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.setenv("JOURNAL_URL", str(collector.location))

    def invoke(line: str, status: int = 0) -> Result:
        collector.app.close()
        result = CliRunner().invoke(app, shlex.split(line), catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result

    return invoke


def ids(result: Result) -> list[str]:
    return [json.loads(line)["id"] for line in result.stdout.splitlines()]


def test_calls_are_shown_and_found_by_function_and_arguments(collector: Collector, command: Command) -> None:
    collector.park("in-1")
    collector.park("lost", failure=TimeoutError)
    (call,) = re.findall(r"^lost .* (charge\(.*\)) +TimeoutError", command("jobs").stdout, re.MULTILINE)

    history = command("show in-1").stdout.partition("Traceback")[0]
    assert history.count("ConnectionError") == 1
    assert not re.search(r'"collect"|intent', history)
    for target in (shlex.quote(call), "lost --name charge"):
        assert command(f"show {target}").stdout.startswith(f"{call}  (at most once)")


def test_outage_is_one_group_that_one_command_retries(collector: Collector, command: Command) -> None:
    collector.park("in-1", "in-2", "in-3")
    collector.park("lost", failure=TimeoutError)
    (group,) = re.findall(r"--all --group (\w+)", command("status", 1).stdout)
    assert json.loads(command("status --json", 1).stdout)["failures"][0]["id"] == group
    assert command("show in-1").stdout.count("in request_payment") == 1

    assert "now paused" in command("pause effect charge --reason outage --actor ann").stdout
    assert "'charge' was paused by ann" in command("status", 1).stdout
    assert "would retry 3 jobs" in command(f"retry --all --group {group} --dry-run").stdout
    assert command(f"retry --all --group {group} --reason fixed").stdout == "retried 3 jobs\n"
    collector.app.recover()
    assert collector.charges == []

    assert json.loads(command("resume effect charge --reason over --json").stdout)["changed"]
    collector.app.recover()
    assert collector.charges == ["in-1", "in-2", "in-3"]
    assert "left out 1 job with an uncertain effect" in command("retry --all --reason again").stderr


@pytest.mark.slow
@pytest.mark.parametrize("lost", [(), range(0, Outage.MAILS, 3)], ids=["all-delivered", "some-delivered"])
def test_outage_of_bank_and_mailer_is_cleared_with_two_commands(tmp_path: Path, lost: Collection[int]) -> None:
    with Outage(tmp_path / "j", lost) as outage:
        outage.app.close()
        status = run("status", outage.location).stdout
        screen = "\n".join(line[:80] for line in status.splitlines())
        assert re.search(r"Fix and retry: 100 parked jobs\n.*\n +HTTPStatusError: .*503", screen)
        assert re.search(r"Resolve: 24 effects\n.*\n +HTTPStatusError: .*504", screen)
        assert not re.search(
            "stalled|unresolved|unfinished|intent|proof", status + run("status", "--help").stdout, re.IGNORECASE
        )

        accept_all = ["resolve", outage.location, "--all", "--accepted", "null", "--reason", "checked"]
        assert run(*accept_all).exit_code == 2
        assert "no uncertain effect matches" in run(*accept_all, "--name", "transfer").stderr
        assert run("status", outage.location).stdout.count("100 parked jobs") == 1

        retry, ask = (shlex.split(line) for line in re.findall(r"^ +journal (.*)", status, re.MULTILINE))
        assert run(*retry).stdout == "retried 100 jobs\n"
        if lost:
            invoices = [each["arguments"]["invoice"] for each in run_json(*ask, "--dry-run")]
            answers = "".join("yes\nnull\n" if invoice in outage.mails else "no\n" for invoice in invoices)
            assert CliRunner().invoke(app, [*ask, "--reason", "checked"], input=answers).exit_code == 0
        else:
            assert re.search(r"remind +remind-7 +mail\(invoice=7\)", run(*accept_all, "--name", "mail").stdout)
        outage.assert_cleared()


@pytest.mark.slow
def test_status_fails_until_the_job_of_a_dead_worker_is_taken_over(tmp_path: Path) -> None:
    abandon_job(tmp_path)
    result = run("status", tmp_path)
    assert result.exit_code == 1
    assert "Abandoned jobs: 1 (their worker has died). Start `journal worker`" in result.stdout

    with contextlib.closing(journal.App(tmp_path)) as service:
        handler_of(service, name="work")(lambda _: None)
        service.recover()
    result = run("status", tmp_path)
    assert (result.exit_code, "Abandoned" in result.stdout) == (0, False)


def test_bulk_action_skips_what_changed_after_the_dry_run(collector: Collector, command: Command) -> None:
    collector.park("a", "b")
    collector.park("c", customer="ben")
    preview = json.loads(command("cancel --all --label customer=ann --dry-run --json").stdout)
    command("retry a --reason fixed")

    result = command(f"cancel --all --label customer=ann --at {preview['position']} --reason closed --json", 1)

    assert (preview["count"], json.loads(result.stdout)) == (2, {"changed": 1, "skipped": 1, "held": 0})
    assert collector.statuses() == {"a": "pending", "b": "cancelled", "c": "parked"}


def test_jobs_are_found_by_each_filter(collector: Collector, command: Command) -> None:
    collector.park("in-1", customer="a=b")
    collector.due = ["in-2", "other"]
    collector.nightly.submit(datetime.now(UTC), id="2026/1")
    collector.app.recover()

    assert ids(command("jobs --label customer=a=b --json")) == ids(command("jobs --error DOWN --json")) == ["in-1"]
    assert ids(command("jobs --prefix in- --json")) == ["in-1", "in-2"]
    assert ids(command("jobs --parent nightly/2026/1 --json")) == ["in-2", "other"]
    assert "children: 2 completed" in command("show 2026/1").stdout
    assert "labels: customer=ann\nparent: nightly/2026/1" in command("show other").stdout


@pytest.mark.parametrize(
    "line, message",
    [
        ("cancel --handler collect --reason x", "either an ID or --all"),
        ("cancel a --prefix a --reason x", "need --all"),
        ("cancel a --dry-run", "need --all"),
        ("cancel --all", "--reason"),
        ("retry a", "--reason"),
        ("cancel --all --children --reason x", "--children"),
        ("cancel --all --label customer --reason x", "NAME=VALUE"),
        ("cancel --all --label a=1 --label a=2 --reason x", "two values"),
        ("cancel --all --status stuck --reason x", "not 'stuck'"),
        ("cancel --all --group 1 --reason x", "not '1'"),
        ("retry --all --parent a --reason x", "HANDLER/ID"),
        ("retry --all --handler colect --reason x", "collect, nightly"),
        ("pause effect chrage --reason x", "charge, debit"),
        ("pause job a --reason x", "'handler' or 'effect'"),
        ("jobs run-schedule daily --reason x", "the journal has: nightly"),
        ("audit providers service:app", "--since"),
        ("audit providers service:app --since yesterday", "not a time"),
        ("audit providers service:app --since 1h", "no effect has an audit function"),
        ("effects --duplicates --limit 1", "cannot be combined"),
    ],
)
def test_malformed_command_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, message: str
) -> None:
    collector = Collector(tmp_path)
    collector.submit("a")
    head = collector.app.journal.head()
    collector.app.close()
    monkeypatch.setitem(sys.modules, "service", collector)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.setenv("JOURNAL_URL", str(tmp_path))

    result = run(*line.split())

    assert (result.exit_code, message in result.stderr) == (2, True), result.output
    with journal.open(tmp_path) as j:
        assert j.head() == head


def test_diverged_job_is_shown_and_accepted(collector: Collector, command: Command) -> None:
    collector.diverge("a")
    assert re.search(r"recorded call: effect charge .*\nnew call: effect debit ", command("show a").stdout)
    assert "diverged" in command("check service:app", 1).stdout

    command("retry a --accept-changes --reason intended")

    collector.app.recover()
    assert collector.statuses() == {"a": "completed"}
    assert command("check service:app").stdout == "no problems found\n"


@pytest.mark.parametrize("options,charges", [("a --accept-changes", 1), ("a --as-new", 2), ("--all --as-new", 2)])
def test_changed_argument_is_shown_and_accepted(
    collector: Collector, command: Command, options: str, charges: int
) -> None:
    collector.change_argument("a")
    assert re.search(r"\nnew call: effect .*overdue", command("show a").stdout)

    command(f"retry {options} --reason intended")

    collector.app.recover()
    assert (collector.statuses(), len(collector.charges)) == ({"a": "completed"}, charges)


def test_check_prints_one_example_of_each_cause(collector: Collector, command: Command) -> None:
    for job_id in ("ann", "bob", "eve"):
        collector.submit(job_id, **{"await": "receipt"})
    collector.app.recover()
    collector.method = "debit"

    example, *rest = command("check service:app", 1).stdout.splitlines()

    assert example.startswith("job 'ann' of handler 'collect' would be parked (diverged)")
    assert rest == ["  and 2 similar jobs; --json lists them all", "3 problems found"]


def test_schedule_is_run_and_cancelled_with_its_children(collector: Collector, command: Command) -> None:
    collector.due = ["a"]
    collector.admin.pause("handler", "collect", actor="ann", reason="outage")
    assert "late by" in command("status").stdout  # The command uses the real clock.

    job_id = json.loads(command("jobs run-schedule nightly --reason missed --json").stdout)["id"]
    collector.app.recover()
    assert re.search(rf"nightly +0 2 \* \* \* \(Europe/Berlin\) .* {job_id} waiting", command("status").stdout)
    assert json.loads(command("status --json").stdout)["schedules"][0]["name"] == "nightly"
    assert "waits for: job collect/a" in command(f"show {job_id}").stdout

    command(f"cancel {job_id} --children --reason wrong")
    assert collector.statuses() == {"a": "cancelled"}


def test_values_with_different_ids_queue_up(collector: Collector, command: Command) -> None:
    collector.submit("a")
    for message_id, value, status in (("1", 1, 0), ("2", 2, 0), ("1", 3, 1)):
        command(f"deliver a card {value} --id {message_id} --reason test", status)
    command("cancel a --reason test")
    assert "unread message: card 2" in command("show a").stdout


def test_known_duplicate_is_listed_until_it_is_acknowledged(collector: Collector, command: Command) -> None:
    key = shlex.quote(json.dumps(collector.duplicate("a")))
    assert '"ch-late"' in command("status", 1).stdout
    assert json.loads(command("effects --duplicates --json", 1).stdout)["result"] == "ch-late"
    assert json.loads(command("effects --find ch-late --json").stdout)["proof"] == "ch-1"

    command("effects acknowledge a --name charge --reason refunded")

    command(f"effects acknowledge {key} --reason refunded", 1)
    command("status")
    assert "duplicate acknowledged: refunded" in command(f"show {key}").stdout


def test_restore_is_confirmed_after_showing_what_it_affects(collector: Collector, tmp_path: Path) -> None:
    collector.charge.reconcile(lambda invoice: None)
    collector.submit("a", "b")
    collector.app.journal.backup(copy := tmp_path / "copy")

    for arguments, status in (
        (["status"], 1),
        (["store", "confirm-restored", "--dry-run"], 0),
        (["store", "confirm-restored"], 2),
    ):
        result = run(*arguments, copy)
        assert (result.exit_code, "lost records: 2." in result.stdout) == (status, True)
        assert "Effects without a lookup: debit." in result.stdout

    (report,) = run_json("store", "confirm-restored", copy, "--without-logs", "--reason", "checked")
    assert (report["jobs"], report["without_lookup"], report["confirmed"]) == (2, ["debit"], True)
    assert [run("status", copy).exit_code, run("store", "confirm-restored", copy, "--reason", "again").exit_code] == [
        0,
        1,
    ]


def test_audit_exits_with_1_for_findings_and_2_if_the_provider_fails(collector: Collector, command: Command) -> None:
    answers: list[Any] = [[], [], [(None, object())]]
    collector.charge.audit(lambda since, until: answers.pop())
    collector.submit("a")
    collector.app.recover()
    collector.clock.advance(600)

    found = command("audit providers service:app --since 1h --json", 1).stdout.splitlines()
    assert [json.loads(line)["kind"] for line in found] == ["missing", "unknown"]
    assert command("audit providers service:app --since 2025-12-31T23:00", 1).stdout.startswith("missing: effect")
    assert command("audit providers service:app --since 2h --until 1h").stdout == "no differences found\n"
    assert "IndexError" in command("audit providers service:app --since 1h", 2).stderr


def test_long_lists_are_shortened_unless_full(collector: Collector, command: Command) -> None:
    collector.park(*"abcdefghijkl", failure=TimeoutError)

    assert "and 2 more; pass --full" in command("status", 1).stdout
    assert command("status --full", 1).stdout.count("charge(invoice=") == 12


@pytest.mark.postgres
@pytest.mark.slow
def test_status_names_the_worker_of_a_running_call(postgres_url: str) -> None:
    service, started, release = journal.App(postgres_url), threading.Event(), threading.Event()

    @service.effect(limit=service.limit("bank", concurrency=1))
    def charge() -> None:
        started.set()
        release.wait(60)

    handler_of(service, name="work")(lambda order: charge()).submit(1, id="a")
    with service.journal, service.worker():
        try:
            started.wait(60)
            (job,), output = run_json("jobs", postgres_url), run("status", postgres_url).stdout
        finally:
            release.set()

    assert re.search(rf"oldest running call is charge, for .* on {job['worker']}", output)
    assert re.search(rf"{job['worker']} .* 1 of 8 +0 +work/a", output)
    assert re.search(r"bank +1 at once +1 +0 +saturated", output)


@pytest.mark.parametrize("job_id", ["first", "last"])
def test_commands_explain_that_a_job_has_expired(tmp_path: Path, job_id: str) -> None:
    collector = Collector(tmp_path, retention=0)
    collector.submit("first", "last")
    for _ in range(2):
        collector.app.recover()
    collector.app.close()

    results = [run("show", tmp_path, job_id), run("retry", tmp_path, job_id, "--reason", "test")]

    assert [result.exit_code for result in results] == [1, 2]
    assert all("deleted after the retention period" in result.output for result in results)


def test_show_has_a_result_that_a_timeout_hid(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    limits: list[asyncio.Timeout] = []
    with contextlib.closing(journal.App(tmp_path / "shop.journal")) as shop:

        @shop.effect
        async def transfer() -> None:
            limits[0].reschedule(0)
            while not limits[0].expired():  # noqa: ASYNC110 - a timeout has no event
                await asyncio.sleep(0)

        @shop.handler
        async def pay(order: int) -> None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None) as limit:
                    limits.append(limit)
                    await asyncio.gather(transfer())

        pay.submit(1, id="a")
        shop.recover()

    assert [message.split()[0] for message in caplog.messages] == ["journal_created", "result_hidden"]
    assert "hid the result" in CliRunner().invoke(app, ["show", str(tmp_path / "shop.journal"), "a"]).output
