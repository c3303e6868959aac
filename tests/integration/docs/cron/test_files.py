"""Give both scripts files as people and spreadsheets save them. The scripts run in this process, which is faster."""

import runpy
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from tests.integration.docs.cron.providers import Bank, MailServer
from tests.support import cli

HEADER = "id,account,cents,email\n"
FIRST, SECOND = "007,DE01,1200,ann@example.com\n", "bö,DE02,800,bob@example.com\n"
CLEAN = HEADER + FIRST + SECOND
ADDRESSES = ["ann@example.com", "bob@example.com"]
Script = Callable[[str | bytes], int | str]
"""Runs a script on a file with this content, and returns its exit status or the message that it exits with."""


@pytest.fixture
def run(mail: MailServer, bank: Bank, monkeypatch: pytest.MonkeyPatch, script: str) -> Iterator[Script]:
    monkeypatch.syspath_prepend(Path.cwd())
    arguments = {"payouts": ["payouts.py"], "news": ["newsletter.py", "2030-01"]}[script]
    monkeypatch.setattr(sys, "argv", [*arguments, "list.csv"])
    monkeypatch.setattr(sys, "excepthook", sys.excepthook)  # Typer replaces it.
    cli.run("init", f"{script}.journal")

    def run(content: str | bytes) -> int | str:
        Path("list.csv").write_bytes(content.encode() if isinstance(content, str) else content)
        with pytest.raises(SystemExit) as ended:
            runpy.run_path(arguments[0])
        return ended.value.code

    yield run
    sys.modules.pop("sheet", None)


def stored(script: str) -> list[journal.Committed]:
    with journal.open(f"{script}.journal", readonly=True) as j:
        return list(j.read())


both = pytest.mark.parametrize("script", ["payouts", "news"])
SAME = {
    "semicolons": CLEAN.replace(",", ";"),
    "tabs": CLEAN.replace(",", "\t"),
    "capitals in the header": "ID,Account,Cents,Email\n" + FIRST + SECOND,
    "title": "Payouts for January,,,\n" + CLEAN,
    "title with a comma, and semicolons": "January, 2030\n\n" + CLEAN.replace(",", ";"),
    "empty rows": f",,,\n\n{HEADER}\n{FIRST},,,\n{SECOND}\n",
    "byte order mark and CRLF": "\ufeff" + CLEAN.replace("\n", "\r\n"),
    "quotes and semicolons": "".join('"' + line.replace(",", '";"') + '"\n' for line in CLEAN.splitlines()),
    "other columns and spaces": (
        'email, id, cents, account, note,\nann@example.com ,007,01200,DE01,"two\nlines, here",\n'
        "bob@example.com,bö,800,DE02,,"
    ),
}


@both
@pytest.mark.parametrize("content", SAME.values(), ids=SAME)
def test_file_that_is_saved_in_another_way_has_the_same_rows(
    run: Script, mail: MailServer, script: str, content: str
) -> None:
    assert run(content) == 0
    assert mail.addresses() == ADDRESSES

    assert run(CLEAN) == 0
    assert len(stored(script)) == len(mail.delivered) == 2


NOT_UTF8 = 'list.csv: this isn\'t UTF-8. Save the file as "CSV UTF-8".'
UNCLOSED = "list.csv, line 3: a quote isn't closed"
DAMAGED = {
    "UTF-16": (CLEAN.encode("utf-16"), NOT_UTF8),
    "Windows-1252": (CLEAN.encode("cp1252"), NOT_UTF8),
    "empty": ("", "list.csv: no header has each of these columns once"),
    "no header": (FIRST, "list.csv: no header has each of these columns once"),
    "repeated column": (CLEAN.replace("account", "email"), "list.csv: no header has each of these columns once"),
    "row above the header": (FIRST + HEADER + SECOND, "list.csv, line 1: this looks like a row"),
    "unclosed quote": (f'{HEADER}{FIRST}c,DE03,1,"cat@example.com\n{SECOND}', UNCLOSED),
    "two stray quotes": (f'{HEADER}{FIRST}c,DE03,1,"cat@example.com\nd,DE04,1,dan@example.com"\n', UNCLOSED),
    "tab after an address": (f"{CLEAN}c,DE03,1,cat@example.com\tCat\n", r"list.csv, line 4: 'cat@example.com\tCat'"),
    "thousands": (f"Title\n{CLEAN}c,DE03,1,200,cat@example.com\n", "list.csv, line 5: expected 4 cells"),
}
PAYOUTS = {
    "rounded id": ("2.03001E+14,DE03,1,cat@example.com", "a spreadsheet has rounded 2.03001E+14"),
    "rounded account": ('c,"1,2E+17",1,cat@example.com', "a spreadsheet has rounded 1,2E+17"),
    "repeated id": (FIRST, "the id '007' is repeated"),
    "total": ("Total,,2000,", "the id or the account is empty"),
    "decimal": ("c,DE03,12.00,cat@example.com", "cents must be digits, not '12.00'"),
}
NEWS = {
    "tab without a column": ("cat@example.com\tCat", r"'cat@example.com\tCat' has a tab"),
    "name": ("Ann <ann@example.com>", "expected only an email address"),
    "no at sign": ("cat.example.com", "expected only an email address"),
}
REFUSED = [
    *(pytest.param(each, *case, id=f"{each}-{name}") for each in ("payouts", "news") for name, case in DAMAGED.items()),
    *(
        pytest.param(script, start + line, f"list.csv, line 4: {message}", id=f"{script}-{name}")
        for script, start, cases in [("payouts", CLEAN, PAYOUTS), ("news", "\n".join(["email", *ADDRESSES, ""]), NEWS)]
        for name, (line, message) in cases.items()
    ),
]


@pytest.mark.parametrize("script, content, message", REFUSED)
def test_damaged_file_is_refused_before_anything_is_stored(
    run: Script, script: str, content: str | bytes, message: str
) -> None:
    assert run(content).startswith(message)
    assert stored(script) == []


@both
@pytest.mark.parametrize("cell", ["cat@", '"cat@example.com\nCat"', '"cat@example.com\r\ndan@example.com"'])
def test_malformed_address_is_a_rejection_of_only_its_row(
    run: Script, mail: MailServer, capsys: pytest.CaptureFixture[str], cell: str
) -> None:
    assert run(f"{HEADER}{FIRST}c,DE03,1,{cell}\n{SECOND}") == 1

    [line] = capsys.readouterr().out.splitlines()
    assert line.startswith("rejected:")
    assert mail.addresses() == ADDRESSES


@pytest.mark.parametrize("script", ["news"])
def test_newsletter_mails_a_repeated_address_once_and_passes_a_customer_without_one(
    run: Script, mail: MailServer
) -> None:
    assert run("name,email\nAnn,ann@example.com\nCat,\nAnn,ANN@example.com\nBob,bob@example.com\n") == 0
    assert mail.addresses() == ADDRESSES
