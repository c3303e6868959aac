"""Run the payout script against a bank and a mail server, and change its file between the runs."""

import re
import signal
from pathlib import Path

import pytest

from tests.integration.docs.cron.jobs import (
    Row,
    follow,
    kill_script,
    run_killable,
    shell,
    write_rows,
)
from tests.integration.docs.cron.providers import Bank, MailServer, at_call, hang_up
from tests.integration.docs.listings import apply_diffs
from tests.integration.docs.pages import ROOT, edit, read_blocks, run_commands
from tests.support.platforms import needs_signals

pytestmark = needs_signals

BLOCKS = list(read_blocks(ROOT / "docs/start/scripts.md"))
CREATE, CORRECT = [block for block in BLOCKS if block.language == "console"]
REMEDIES, PROGRESS = [block.text for block in BLOCKS if block.language == "bash"]
DISMISS, RESEND, ACCEPT, NOT_PERFORMED = REMEDIES.replace("\\\n", "").splitlines()
SCRIPT = "python payouts.py payouts.csv"
HEADER = "id,account,cents,email\n"
BOB = Row("2030-01/bob", "DE02", 800, "bob@example.com")
MORE = BOB._replace(cents=900)
MOVED = BOB._replace(email="robert@example.com")


@pytest.fixture(autouse=True)
def _set_up(mail: MailServer, bank: Bank) -> None:
    run_commands(CREATE)


def run(*rows: Row) -> tuple[int, list[str]]:
    """Return the script's exit status for a file with these rows, and the states of what it has left."""
    write_rows(rows)
    done = run_killable(SCRIPT)
    assert done.stderr == ""
    return done.returncode, [line.partition(":")[0] for line in done.stdout.splitlines()]


def dismiss_what_is_left() -> None:
    [position] = re.findall(r"position (\d+)\)", shell(SCRIPT).stdout)
    shell(DISMISS.replace("POSITION", position)).check_returncode()


def test_rejected_row_is_paid_once_corrected_and_the_log_shows_each_effect(bank: Bank, mail: MailServer) -> None:
    bank.answers["closed"] = 422

    follow(CORRECT)

    assert bank.books() == [("2030-01/ann", "DE01", 1200), BOB[:3]]
    assert mail.addresses() == ["ann@example.com", BOB.email]
    assert len(shell(PROGRESS.replace("tail -f", "cat")).stdout.splitlines()) == 4


def test_bank_that_remembers_rejections_only_pays_a_correction_with_the_suffix(bank: Bank) -> None:
    bank.answers["closed"], bank.stores_rejections = 422, True
    run(BOB._replace(account="closed"))
    assert run(BOB) == (1, ["failed-permanently"])

    apply_diffs("start/scripts.md")
    edit("payouts.py", "import csv\n", "import csv\nimport hashlib\n")

    assert run(MORE) == (0, [])
    assert bank.books() == [MORE[:3]]


@pytest.mark.parametrize(
    "status, versions",
    [(401, [BOB, MORE, BOB]), (422, [BOB, MORE, BOB]), (401, [BOB, MOVED, MORE])],
    ids=["deferred and changed back", "rejected and changed back", "deferred with a new address and amount"],
)
def test_row_that_changes_while_it_fails_is_only_paid_as_it_ends_up(
    bank: Bank, mail: MailServer, versions: list[Row], status: int
) -> None:
    *earlier, last = versions
    bank.answers[BOB.account] = status
    for version in earlier:
        assert run(version)[0] == (75 if status == 401 else 1)
    bank.answers.clear()

    assert run(last) == (0, [])
    assert (bank.books(), mail.addresses()) == ([last[:3]], [last.email])


def test_version_that_repeats_a_rejection_is_parked_until_it_is_dismissed(bank: Bank, mail: MailServer) -> None:
    bank.answers[BOB.account] = 422
    run(BOB)
    run(MOVED)
    corrected = MOVED._replace(account="DE03")
    assert run(corrected) == (1, ["parked"])

    dismiss_what_is_left()

    assert run(corrected) == (0, [])
    assert (bank.books(), mail.addresses()) == ([corrected[:3]], [corrected.email])


@pytest.mark.parametrize("changed", [MORE, MOVED], ids=["amount", "address"])
def test_change_of_a_finished_row_is_a_conflict_until_it_is_dismissed(
    bank: Bank, mail: MailServer, changed: Row
) -> None:
    run(BOB)
    assert run(changed) == (1, ["conflict"])

    dismiss_what_is_left()

    assert run(changed) == run(BOB) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


def test_change_of_a_row_that_was_paid_just_before_a_kill_is_a_conflict(bank: Bank, mail: MailServer) -> None:
    bank.hook = at_call(1, "after", kill_script)
    assert run(BOB) == (-signal.SIGKILL, [])

    assert run(MORE) == (1, ["conflict"])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


@pytest.mark.parametrize("answer", ["451 Try again later", "550 No such user"])
def test_corrected_address_gets_the_statement_without_a_second_payout(
    bank: Bank, mail: MailServer, answer: str
) -> None:
    mail.answers[BOB.email] = answer
    run(BOB)

    assert run(MOVED) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [MOVED.email])


def test_deferred_statement_is_still_sent_if_its_new_address_comes_with_a_conflict(
    bank: Bank, mail: MailServer
) -> None:
    mail.answers[BOB.email] = "451 Try again later"
    run(BOB)
    mail.answers.clear()
    changed = MOVED._replace(account="DE03")
    assert run(changed) == (1, ["conflict"])

    dismiss_what_is_left()

    assert run(changed) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


def test_rejection_stays_listed_without_its_row_until_it_is_dismissed(bank: Bank) -> None:
    bank.answers[BOB.account] = 422
    assert run(BOB) == run() == (1, ["failed-permanently"])

    dismiss_what_is_left()

    assert run(BOB) == (0, [])


def test_rejected_row_is_paid_once_it_is_resent(bank: Bank, mail: MailServer) -> None:
    bank.answers[BOB.account] = 403
    run(BOB)
    bank.answers.clear()

    shell(RESEND).check_returncode()

    assert run(BOB) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


@pytest.mark.parametrize("moment, remedy", [("before", NOT_PERFORMED), ("after", ACCEPT)], ids=["lost", "delivered"])
def test_uncertain_mail_is_delivered_once_after_it_is_resolved(mail: MailServer, moment: str, remedy: str) -> None:
    mail.hook = at_call(1, moment, hang_up)
    assert run(BOB) == (1, ["uncertain"])

    shell(remedy).check_returncode()

    assert run(BOB) == (0, [])
    assert mail.addresses() == [BOB.email]


def test_file_that_is_saved_in_another_way_changes_nothing(bank: Bank) -> None:
    run(BOB)
    saved = '\ufeffemail, id, cents, account, note,\r\n\r\nbob@example.com ,"2030-01/bob",0800,DE02,new,\r\n,,,,,\r\n'
    Path("payouts.csv").write_bytes(saved.encode())

    assert shell(SCRIPT).returncode == 0
    assert bank.books() == [BOB[:3]]


@pytest.mark.parametrize(
    "text, message",
    [
        ("", "the header must be"),
        ("id;account;cents;email\n", "the header must be"),
        (f"{HEADER}a,DE01,1,a@example.com\na,DE01,1,a@example.com\n", "the id is repeated"),
        (f"{HEADER}a,DE01,1,a@example.com\nTotal,,1,\n", "the id or the account is empty"),
        (f"{HEADER}a,DE01,1,a@example.com\nb,DE02,1,200,b@example.com\n", "expected 4 cells"),
        (f"{HEADER}a,DE01,1,a@example.com\nb,DE02,12.00,b@example.com\n", "cents must be only digits"),
    ],
    ids=["empty", "semicolons", "duplicate", "total", "thousands", "decimal"],
)
def test_malformed_file_is_refused_before_anything_is_paid(bank: Bank, text: str, message: str) -> None:
    Path("payouts.csv").write_text(text, encoding="utf-8")

    done = shell(SCRIPT)

    assert done.returncode == 1
    assert done.stderr.startswith(f"payouts.csv: {message}")
    assert bank.keys == {}
