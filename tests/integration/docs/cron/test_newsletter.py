"""Run the newsletter's script for cron against a mail server that kills it or fails."""

import signal
import subprocess
from pathlib import Path

import pytest

from tests.integration.docs.cron.jobs import kill_script, run_killable
from tests.integration.docs.cron.providers import MailServer, at_call, hang_up
from tests.support import cli
from tests.support.platforms import needs_signals

pytestmark = needs_signals

ANN, BOB, CAT = EVERYONE = ["ann@example.com", "bob@example.com", "cat@example.com"]


@pytest.fixture
def server(mail: MailServer) -> MailServer:
    cli.run("init", "news.journal")
    Path("customers.txt").write_text("".join(f"{address}\n" for address in EVERYONE), encoding="utf-8")
    return mail


def run_script() -> subprocess.CompletedProcess[str]:
    return run_killable("python newsletter.py 2030-01")


def test_mail_that_a_kill_has_lost_is_reported_and_only_sent_once_resolved(server: MailServer) -> None:
    server.hook = at_call(2, "before", kill_script)

    assert run_script().returncode == -signal.SIGKILL
    rerun = run_script()
    assert rerun.returncode == 1
    assert rerun.stdout.startswith(f"uncertain: effect ('mail', '2030-01', '{BOB}')")
    assert server.addresses() == [ANN, CAT]

    cli.run("resolve", "news.journal", f'["mail","2030-01","{BOB}"]', "--not-performed", "--reason", "not in the log")
    assert run_script().returncode == 0
    assert server.addresses() == EVERYONE


def test_kill_after_a_delivery_neither_repeats_nor_skips_a_customer(server: MailServer) -> None:
    server.hook = at_call(2, "after", kill_script)

    assert [run_script().returncode for _ in range(2)] == [-signal.SIGKILL, 1]
    cli.run("resolve", "news.journal", f'["mail","2030-01","{BOB}"]', "--accepted", '"sent"', "--reason", "in the log")

    assert run_script().returncode == 0
    assert server.addresses() == EVERYONE


def test_broken_connection_and_rejected_mail_are_reported_and_do_not_block_the_run(server: MailServer) -> None:
    server.hook = at_call(1, "before", hang_up)
    server.answers[BOB] = "550 No such user"

    done = run_script()

    assert done.returncode == 1
    assert [line.split(":")[0] for line in done.stdout.splitlines()] == ["uncertain", "failed-permanently"]
    assert server.addresses() == [CAT]


def test_deferred_mail_does_not_block_the_list_and_is_sent_by_the_next_run(server: MailServer) -> None:
    server.answers[BOB] = "451 Try again later"
    assert run_script().returncode == 75
    assert server.addresses() == [ANN, CAT]
    server.answers.clear()

    assert run_script().returncode == 0
    assert server.addresses() == EVERYONE


def test_list_that_is_saved_in_another_way_mails_nobody_again(server: MailServer) -> None:
    run_script()
    saved = f'\ufeff{ANN},\r\n\r\n "Bob, Jr." <{BOB.upper()}>;\r\n{CAT}, dan@example.com,\r\n{ANN}'
    Path("customers.txt").write_bytes(saved.encode())

    assert run_script().returncode == 0
    assert server.addresses() == [*EVERYONE, "dan@example.com"]


def test_line_without_an_address_is_named(server: MailServer) -> None:
    Path("customers.txt").write_text(f"{ANN}\nbob.example.com\n", encoding="utf-8")

    done = run_script()

    assert (done.returncode, done.stderr) == (1, "customers.txt: 'bob.example.com' isn't an email address\n")
    assert server.delivered == []
