"""Run the newsletter's script for cron against a mail server that kills it or fails."""

import signal
import subprocess

import pytest

from tests.integration.docs.cron.jobs import kill_script, outcome, run_killable, write_addresses
from tests.integration.docs.cron.providers import MailServer, at_call, hang_up
from tests.support import cli
from tests.support.platforms import needs_signals

pytestmark = needs_signals

ANN, BOB, CAT = EVERYONE = ["ann@example.com", "bob@example.com", "cat@example.com"]
SCRIPT = "python newsletter.py 2030-01 customers.csv"


@pytest.fixture
def server(mail: MailServer) -> MailServer:
    cli.run("init", "news.journal")
    write_addresses(EVERYONE)
    return mail


def run_script() -> subprocess.CompletedProcess[str]:
    return run_killable(SCRIPT)


def test_mail_that_a_kill_has_lost_is_reported_and_only_sent_once_resolved(server: MailServer) -> None:
    server.hook = at_call(2, "before", kill_script)

    assert run_script().returncode == -signal.SIGKILL
    rerun = run_script()
    assert rerun.returncode == 1
    assert rerun.stdout.startswith("uncertain:")
    assert f"2030-01/{BOB}" in rerun.stdout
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
    assert [line.split(":")[0] for line in done.stdout.splitlines()] == ["uncertain", "rejected"]
    assert server.addresses() == [CAT]


def test_deferred_mail_does_not_block_the_list_and_is_sent_by_the_next_run(server: MailServer) -> None:
    server.answers[BOB] = "451 Try again later"
    assert run_script().returncode == 75
    assert server.addresses() == [ANN, CAT]
    server.answers.clear()

    assert run_script().returncode == 0
    assert server.addresses() == EVERYONE


@pytest.mark.parametrize("answer", ["451 Try again later", "550 No such user"])
def test_unsent_mail_is_dropped_once_its_address_has_left_the_list(server: MailServer, answer: str) -> None:
    server.answers[BOB] = answer
    run_script()
    server.answers.clear()
    write_addresses([ANN, CAT])

    assert outcome(SCRIPT) == (0, [])
    assert server.addresses() == [ANN, CAT]


def test_next_issue_drops_an_unsent_mail_but_keeps_reporting_an_uncertain_one(server: MailServer) -> None:
    server.hook = at_call(1, "before", hang_up)
    server.answers[BOB] = "451 Try again later"
    run_script()
    server.answers.clear()

    assert outcome(SCRIPT.replace("2030-01", "2030-02")) == (1, ["uncertain"])
    assert server.addresses() == [ANN, BOB, CAT, CAT]


def test_preview_sends_nothing_and_remove_drops_the_unsent_mails(server: MailServer) -> None:
    assert run_killable(f"{SCRIPT} --preview").stdout.count("'new'") == 3
    assert server.delivered == []
    server.answers[BOB] = "451 Try again later"
    run_script()
    server.answers.clear()

    assert outcome(f"{SCRIPT} --remove") == (0, [])
    assert server.addresses() == [ANN, CAT]

    assert outcome(SCRIPT) == (0, [])
    assert server.addresses() == EVERYONE
