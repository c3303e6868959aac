"""Handling an incident from the command line."""

import json
import os
import re
import shlex
from collections.abc import Collection
from pathlib import Path

import pytest
from typer.testing import CliRunner

import journal
from journal.cli.app import app
from tests.support.cli import Command, printed_command, run, run_json
from tests.support.incident import Invoices, Outage


@pytest.mark.slow
def test_outage_is_one_group_that_one_command_retries(invoices: Invoices, command: Command) -> None:
    invoices.fail("in-1", "in-2", "in-3", failure=PermissionError)
    invoices.fail("lost")
    (group,) = set(re.findall(r" UTC  (\w+)  ", command("status").stdout))
    resend = f"resolve --all --failed --group {group} --not-performed refused --resend"

    assert "now paused" in command("pause collect --reason outage --actor ann").stdout
    assert "Paused by ann" in command("status").stdout
    assert len(command(f"{resend} --dry-run --json").stdout.splitlines()) == 3
    assert "queued 3 effects to be sent again" in command(f"{resend} --reason fixed").stdout
    invoices.recover()
    assert invoices.charges == []

    assert json.loads(command("resume collect --reason over --json").stdout)["changed"]
    invoices.recover()
    assert invoices.charges == ["in-1", "in-2", "in-3"]


@pytest.mark.slow
@pytest.mark.parametrize("lost", [(), Outage.INVOICES[::3]], ids=["all-delivered", "some-delivered"])
def test_outage_of_a_mailer_is_cleared_with_one_command(tmp_path: Path, lost: Collection[int]) -> None:
    with Outage(tmp_path / "j", lost) as outage:
        status = run("status", outage.location).stdout
        screen = "\n".join(line[:80] for line in status.splitlines())
        assert re.search(r"block nothing \(24\)\n.*\n +Error: +HTTPStatusError: .*504", screen)
        assert not re.search(
            "stalled|unresolved|unfinished|intent|proof", status + run("status", "--help").stdout, re.IGNORECASE
        )

        resolve = [*printed_command(status, "resolve"), "--reason", "checked"]
        if lost:
            listed = [each["data"] for each in run_json(*resolve, "--dry-run")]
            answers = "".join("yes\nnull\n" if invoice in outage.mails else "no\ny\n" for invoice in listed)
            assert CliRunner().invoke(app, resolve, input=answers).exit_code == 0
        else:
            assert "remind-1007" in run(*resolve, "--all", "--accepted", "null").stdout
        outage.assert_cleared()


@pytest.mark.parametrize(
    "line, message",
    [
        ("retry collect", "--reason"),
        ("pause colect --reason x", "colect"),
        ("audit logs service.log --since yesterday", "not a time"),
        ("effects --duplicates --limit 1", "cannot be combined"),
        ("erase --reason x", "--stream"),
        ("erase --effect a --stream ann --reason x", "--stream"),
        ("resolve --uncertain --reason x", "--all"),
        ("resolve --all --uncertain --reason x", "--group"),
        ("resolve b --uncertain --reason x", "no effect matches b"),
        ("resolve a --uncertain --resend --reason x", "--resend needs --not-performed"),
    ],
)
@pytest.mark.parametrize("invoices", ["lmdb"], indirect=True)
def test_malformed_command_changes_nothing(invoices: Invoices, command: Command, line: str, message: str) -> None:
    invoices.fail("a")
    before = list(invoices.j.store.log())

    assert message in command(line, 2).stderr
    assert list(invoices.j.store.log()) == before


@pytest.mark.slow
def test_known_duplicate_is_listed_until_it_is_acknowledged(invoices: Invoices, command: Command) -> None:
    key = shlex.quote(json.dumps(invoices.duplicate("a")))
    assert "An effect has happened twice" in command("status", 1).stdout
    assert '"ch-late"' in command(f"show {key}").stdout
    assert json.loads(command("effects --duplicates --json", 1).stdout)["result"] == "ch-late"
    assert json.loads(command("effects --find ch-late --json").stdout)["proof"] == "ch-1"

    command("effects acknowledge a --reason refunded")

    command(f"effects acknowledge {key} --reason refunded", 1)
    command("status")
    assert "duplicate acknowledged: refunded" in command(f"show {key}").stdout


@pytest.mark.slow
def test_restore_is_confirmed_after_showing_what_it_affects(invoices: Invoices, tmp_path: Path) -> None:
    invoices.submit("a", "b")
    invoices.j.store.backup(copy := tmp_path / "copy")

    for arguments, status in (
        (["status"], 1),
        (["store", "confirm-restored", "--dry-run"], 0),
        (["store", "confirm-restored"], 2),
    ):
        result = run(*arguments, copy)
        assert (result.exit_code, "restore" in result.stdout) == (status, True)

    (report,) = run_json("store", "confirm-restored", copy, "--without-logs", "--reason", "checked")
    assert report["confirmed"]
    assert [run("status", copy).exit_code, run("store", "confirm-restored", copy, "--reason", "again").exit_code] == [
        0,
        1,
    ]


@pytest.mark.slow
def test_long_lists_are_shortened_unless_full(invoices: Invoices, command: Command) -> None:
    invoices.fail(*(f"in-{number}" for number in range(12)))

    assert "and 2 more, which `journal status --full` lists" in command("status", 1).stdout
    assert command("status --full", 1).stdout.count('["charge",') == 12


@pytest.mark.postgres
@pytest.mark.slow
def test_status_names_the_process_of_a_running_effect(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        output = j.run_effect("charge", lambda: run("status", postgres_url).stdout)

    assert re.search(rf"Oldest running effect\n +Effect: +charge\n.*\n +Process: .*:{os.getpid()}", output)
