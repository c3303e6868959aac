"""The scripts that users copied before there was `run_rows` still work, and the new ones continue their journals."""

import signal
from pathlib import Path

import pytest

from tests.integration.docs.cron.jobs import Row, kill_script, outcome, shell, write_addresses, write_rows
from tests.integration.docs.cron.providers import Bank, MailServer, at_call, hang_up
from tests.support import cli
from tests.support.platforms import needs_signals

pytestmark = needs_signals

OLD, NEW = "python old_payouts.py payouts.csv", "python payouts.py payouts.csv"
NAMES = ["paid", "corrected", "closed", "deferred", "typo", "full", "killed"]


@pytest.mark.parametrize("script", [OLD, NEW], ids=["old", "new"])
def test_script_finishes_each_kind_of_row_that_the_old_payout_script_has_left(
    bank: Bank, mail: MailServer, script: str
) -> None:
    cli.run("init", "payouts.journal")
    rows = {name: Row(name, name, 100, f"{name}@example.com") for name in NAMES}
    bank.answers = {"corrected": 422, "closed": 422, "deferred": 401}
    mail.answers = {"typo@example.com": "550 No such user", "full@example.com": "452 Mailbox full"}
    write_rows(list(rows.values())[:-1])
    assert outcome(OLD)[0] == 1
    rows["corrected"] = rows["corrected"]._replace(account="DE01")
    write_rows(list(rows.values())[:-1])
    assert outcome(OLD)[0] == 1
    write_rows(rows.values())
    bank.keys.clear()  # From now on, the bank would pay a finished row again.
    bank.hook = at_call(1, "after", kill_script)
    assert outcome(OLD)[0] == -signal.SIGKILL
    del bank.answers["deferred"], mail.answers["full@example.com"]

    plans = shell(f"{NEW} --preview").stdout
    assert "'new'" not in plans
    assert "'edited'" not in plans
    assert outcome(script) == (1, ["rejected" if script == NEW else "failed-permanently"] * 2)
    rows["closed"] = rows["closed"]._replace(account="DE02")
    rows["typo"] = rows["typo"]._replace(email="right@example.com")
    write_rows(rows.values())

    assert outcome(script) == (0, [])
    assert bank.books() == sorted(row[:3] for row in rows.values())
    assert mail.addresses() == sorted(row.email for row in rows.values())


BOB = Row("bob", "DE02", 800, "bob@example.com")


def test_change_that_was_dismissed_under_the_old_script_stays_dismissed(bank: Bank, mail: MailServer) -> None:
    cli.run("init", "payouts.journal")
    write_rows([BOB])
    outcome(OLD)
    write_rows([BOB._replace(cents=900)])
    position = shell(OLD).stdout.partition("position ")[2].partition(")")[0]
    assert cli.run("dismiss", "payouts.journal", "payouts", position, "--reason", "paid by hand").exit_code == 0

    assert outcome(NEW) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


def test_version_that_the_old_script_has_parked_is_passed_once_its_row_is_paid(bank: Bank, mail: MailServer) -> None:
    cli.run("init", "payouts.journal")
    bank.answers[BOB.account] = 422
    moved = BOB._replace(email="robert@example.com")
    corrected = moved._replace(account="DE03")
    for version in (BOB, moved, corrected):
        write_rows([version])
        left = outcome(OLD)
    assert left == (1, ["parked"])

    assert outcome(NEW) == (0, [])
    assert (bank.books(), mail.addresses()) == ([corrected[:3]], [corrected.email])


@pytest.mark.parametrize(
    "script", ["python old_newsletter.py 2030-01", "python newsletter.py 2030-01 customers.csv"], ids=["old", "new"]
)
def test_script_finishes_an_issue_that_the_old_newsletter_has_begun(mail: MailServer, script: str) -> None:
    cli.run("init", "news.journal")
    addresses = [f"{name}@example.com" for name in ("ann", "bob", "cat", "dan")]
    Path("customers.txt").write_text("\n".join(addresses[:3]), encoding="utf-8")
    mail.hook = at_call(1, "after", hang_up)
    mail.answers[addresses[1]] = "451 Try again later"
    assert outcome("python old_newsletter.py 2030-01") == (1, ["uncertain", "failed"])
    mail.answers.clear()
    Path("customers.txt").write_text("\n".join(addresses), encoding="utf-8")
    write_addresses(addresses)

    assert outcome(script) == (1, ["uncertain"])
    assert mail.addresses() == addresses
