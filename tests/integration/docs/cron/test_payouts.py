"""Run the payout script against a bank and a mail server, and change its file between the runs."""

import ast
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.docs.cron.jobs import Row, follow, kill_script, outcome, shell, write_rows
from tests.integration.docs.cron.providers import Bank, MailServer, at_call, hang_up
from tests.integration.docs.listings import apply_diffs
from tests.integration.docs.pages import ROOT, edit, read_blocks, run_commands
from tests.support.http_server import serving
from tests.support.platforms import needs_signals

pytestmark = needs_signals

PAGE = ROOT / "docs/start/scripts.md"
BLOCKS = list(read_blocks(PAGE))
CREATE, CORRECT = [block for block in BLOCKS if block.language == "console"]
[REMEDIES] = [block.text for block in BLOCKS if block.language == "bash"]
ACCEPT, NOT_PERFORMED = REMEDIES.replace("\\\n", "").splitlines()
SCRIPT = "python payouts.py payouts.csv"
ANN = Row("2030-01/ann", "DE01", 1200, "ann@example.com")
BOB = Row("2030-01/bob", "DE02", 800, "bob@example.com")
MORE = BOB._replace(cents=900)
MOVED = BOB._replace(email="robert@example.com")


@pytest.fixture(autouse=True)
def _set_up(mail: MailServer, bank: Bank) -> None:
    run_commands(CREATE)


def run(*rows: Row, option: str = "") -> tuple[int, list[str]]:
    """Return the script's exit status for a file with these rows, and the states of what it has left."""
    write_rows(rows)
    return outcome(f"{SCRIPT} {option}")


def test_rejected_row_is_paid_once_corrected(bank: Bank, mail: MailServer) -> None:
    bank.answers["closed"] = 422

    follow(CORRECT)

    assert bank.books() == [ANN[:3], BOB[:3]]
    assert mail.addresses() == [ANN.email, BOB.email]


def test_script_has_at_most_55_lines_of_its_own_and_no_condition_for_giving_up() -> None:
    """Imports and blank lines don't count, and neither does the code that reads the file or calls a provider."""
    source = (ROOT / "docs/examples/cron/payouts.py").read_text(encoding="utf-8")
    exempt = {"Data", "read_rows", "bank", "to_payout", "pay", "find_payout", "connect", "mail"}
    lines = []
    for node in ast.parse(source).body[1:]:
        name = ast.unparse(node.targets[0]) if isinstance(node, ast.Assign) else getattr(node, "name", None)
        if name not in exempt and not isinstance(node, ast.Import | ast.ImportFrom):
            first = min(each.lineno for each in [node, *getattr(node, "decorator_list", [])])
            own = source.splitlines()[first - 1 : node.end_lineno]
            lines += [line for line in own if line and "read_rows(file)" not in line]

    assert len(lines) <= 55
    assert "give_up_if" not in source


def test_terminal_shows_a_progress_bar(bank: Bank) -> None:
    terminal = {"TTY_COMPATIBLE": "1", "FORCE_COLOR": "1", "TERM": "xterm", "PYTHONIOENCODING": "utf-8"}

    output = subprocess.check_output([sys.executable, "payouts.py", "payouts.csv"], env=os.environ | terminal)

    assert "━" * 20 in output.decode()
    assert len(bank.paid) == 2


@pytest.mark.parametrize("option, status", [("--preview", 0), ("--preview --remove", 0), ("--previw", 2)])
def test_preview_or_mistyped_option_neither_pays_nor_stores(bank: Bank, option: str, status: int) -> None:
    bank.answers[BOB.account] = 401
    run(BOB)
    bank.answers.clear()
    write_rows([MORE, ANN])

    assert shell(f"{SCRIPT} {option}").returncode == status

    assert bank.paid == []
    write_rows([BOB])
    assert shell(f"{SCRIPT} --preview").stdout == "{'2030-01/bob': 'unfinished'}\n"


def test_rest_of_a_wrong_file_is_never_paid_and_is_listed_until_it_is_removed(bank: Bank, mail: MailServer) -> None:
    wrong = [Row(f"wrong-{number}", "DE09", 1, "eve@example.com") for number in range(3)]
    write_rows(wrong, "wrong.csv")
    bank.hook = at_call(1, "after", kill_script)
    assert outcome("python payouts.py wrong.csv") == (-signal.SIGKILL, [])

    assert run(BOB)[1] == ["missing"] * 3

    assert outcome("python payouts.py wrong.csv --remove") == run(BOB) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3], wrong[0][:3]], [BOB.email])


def test_older_file_does_not_undo_a_correction(bank: Bank) -> None:
    bank.answers[BOB.account] = 401
    run(BOB)
    shutil.copy2("payouts.csv", "older.csv")
    run(MORE)
    bank.answers.clear()

    done = shell("python payouts.py older.csv")

    assert (done.returncode, bank.paid) == (1, [])
    assert done.stderr.startswith("ValueError: ")


def test_row_that_is_removed_before_its_first_run_is_not_paid_from_an_older_file(bank: Bank) -> None:
    run(ANN)
    write_rows([ANN, BOB], "older.csv")
    os.utime("older.csv", (Path("older.csv").stat().st_mtime - 60,) * 2)
    assert run(BOB, option="--remove") == (0, [])

    done = shell("python payouts.py older.csv")

    assert (done.returncode, bank.books()) == (1, [ANN[:3]])
    assert done.stderr.startswith("ValueError: ")


def test_journal_of_a_rehearsal_refuses_another_bank_until_its_note_is_deleted(bank: Bank) -> None:
    with serving(Bank()) as other:
        elsewhere = f"BANK_URL={other.url} {SCRIPT}"
        assert shell(f"{elsewhere} --preview").returncode == 0  # This doesn't choose the bank.
        assert run(ANN) == (0, [])
        write_rows([ANN, BOB])

        for option in ("", "--preview"):
            done = shell(f"{elsewhere} {option}")
            assert (done.returncode, other.paid) == (1, [])
            assert f"the bank at 127.0.0.1:{bank.server_port}" in done.stderr

        Path("payouts.bank").unlink()
        assert shell(elsewhere).returncode == 0
        assert other.books() == [BOB[:3]]


def test_amounts_with_decimals_are_paid_in_cents_as_the_page_converts_them(bank: Bank) -> None:
    snippets = re.findall(r"`([^`\n]*\btext\)[^`\n]*)`", PAGE.read_text(encoding="utf-8"))
    check, convert = (code.replace("text", 'row["cents"]') for code in snippets)
    edit("payouts.py", 'row["cents"].isdecimal()', check)
    edit("payouts.py", 'int(row["cents"])', convert)
    edit("payouts.py", "import sys\n", "import re, sys\nfrom decimal import Decimal\n")
    write_rows([ANN._replace(cents="1.200")])
    assert "not '1.200'" in shell(SCRIPT).stderr

    assert run(ANN._replace(cents="19.99"), BOB._replace(cents="12.5")) == (0, [])
    assert [cents for *_, cents in bank.books()] == [1999, 1250]


def test_id_that_has_lost_its_zeros_is_not_paid_again(bank: Bank) -> None:
    run(BOB._replace(id="000417"))
    write_rows([BOB._replace(id="417")])

    done = shell(SCRIPT)

    assert (done.returncode, len(bank.paid)) == (1, 1)
    assert "'000417'" in done.stderr


def test_provider_with_keys_but_no_lookup_pays_once_after_a_kill(bank: Bank) -> None:
    edit("payouts.py", "        reconcile=partial(find_payout, row.id),\n", "")
    bank.hook = at_call(1, "after", kill_script)
    assert run(BOB) == (-signal.SIGKILL, [])

    assert run(BOB) == (0, [])
    assert bank.books() == [BOB[:3]]


def test_bank_that_remembers_rejections_only_pays_a_correction_with_the_suffix(bank: Bank) -> None:
    bank.answers["closed"], bank.stores_rejections = 422, True
    run(BOB._replace(account="closed"))
    assert run(BOB) == (1, ["rejected"])

    apply_diffs("start/scripts.md")
    edit("payouts.py", "import logging\n", "import hashlib\nimport logging\n")

    assert run(MORE) == (0, [])
    assert bank.books() == [MORE[:3]]
    assert max(map(len, bank.keys)) <= 36


@pytest.mark.parametrize(
    "status, versions",
    [(401, [BOB, MORE, BOB]), (422, [BOB, MORE, BOB]), (401, [BOB, MOVED, MORE]), (422, [BOB, MOVED, MORE])],
    ids=[
        "deferred and changed back",
        "rejected and changed back",
        "deferred and edited twice",
        "rejected and edited twice",
    ],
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


@pytest.mark.parametrize("changed", [MORE, MOVED], ids=["amount", "address"])
def test_change_of_a_finished_row_is_reported_until_it_is_changed_back(
    bank: Bank, mail: MailServer, changed: Row
) -> None:
    run(BOB)
    assert run(changed) == (1, ["changed"])

    assert run(BOB) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


def test_change_of_a_row_that_was_paid_just_before_a_kill_is_reported(bank: Bank, mail: MailServer) -> None:
    bank.hook = at_call(1, "after", kill_script)
    assert run(BOB) == (-signal.SIGKILL, [])

    assert run(MORE) == (1, ["changed"])

    assert run(BOB) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [BOB.email])


@pytest.mark.parametrize("answer", ["451 Try again later", "550 No such user"])
def test_corrected_address_gets_the_statement_without_a_second_payout(
    bank: Bank, mail: MailServer, answer: str
) -> None:
    mail.answers[BOB.email] = answer
    run(BOB)

    assert run(MOVED) == (0, [])
    assert (bank.books(), mail.addresses()) == ([BOB[:3]], [MOVED.email])


def test_rejection_stays_listed_without_its_row_until_it_is_removed(bank: Bank) -> None:
    bank.answers[BOB.account] = 422
    assert run(BOB) == run() == (1, ["rejected"])

    assert run(BOB, option="--remove") == run() == (0, [])
    assert bank.paid == []


@pytest.mark.parametrize("moment, remedy", [("before", NOT_PERFORMED), ("after", ACCEPT)], ids=["lost", "delivered"])
def test_uncertain_mail_is_delivered_once_after_it_is_resolved(mail: MailServer, moment: str, remedy: str) -> None:
    mail.hook = at_call(1, moment, hang_up)
    assert run(BOB) == (1, ["uncertain"])

    shell(remedy).check_returncode()

    assert run(BOB) == (0, [])
    assert mail.addresses() == [BOB.email]
