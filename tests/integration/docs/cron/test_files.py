"""Give both scripts files as people and spreadsheets save them. The scripts run in this process, which is faster."""

import contextlib
import csv
import io
import os
import runpy
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from tests.integration.docs.cron.providers import Bank, MailServer
from tests.integration.docs.pages import edit
from tests.support import cli, programs

HEADER = "id,account,cents,email\n"
FIRST, SECOND = "007,DE01,1200,ann@example.com\n", "bö,DE02,800,bob@example.com\n"
CLEAN = HEADER + FIRST + SECOND
ADDRESSES = ["ann@example.com", "bob@example.com"]
Script = Callable[..., int | str]
"""Runs a script on a file with this content and any options, and returns its exit status or its message."""


@pytest.fixture
def run(mail: MailServer, bank: Bank, monkeypatch: pytest.MonkeyPatch, script: str) -> Iterator[Script]:
    monkeypatch.syspath_prepend(Path.cwd())
    arguments = {"payouts": ["payouts.py"], "news": ["newsletter.py", "2030-01"]}[script]
    monkeypatch.setattr(sys, "excepthook", sys.excepthook)  # Typer replaces it.
    cli.run("init", f"{script}.journal")

    def run(content: str | bytes, *options: str) -> int | str:
        monkeypatch.setattr(sys, "argv", [*arguments, "list.csv", *options])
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
    "quotes after spaces": "".join('"' + line.replace(",", '", "') + '"\n' for line in CLEAN.splitlines()),
    "heading with two lines": f'"Your\nnote",{HEADER},{FIRST},{SECOND}',
    "postal address with many commas": (
        f'address,{HEADER}"Flat 1, Floor 2, Block 3, Main St, East\nA, B, C, D, E\nF, G, H, I, J",{FIRST},{SECOND}'
    ),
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
    "two stray quotes, one address": (f'{HEADER}{FIRST}c,DE03,1,"cat@example.com\nd,DE04,1,none"\n', UNCLOSED),
    "two stray quotes, and spaces": (f'{HEADER}{FIRST}"c, DE03, 1, cat@example.com\nd", DE04, 1, dan@\n', UNCLOSED),
    "tab after an address": (f"{CLEAN}c,DE03,1,cat@example.com\tCat\n", r"list.csv, line 4: 'cat@example.com\tCat'"),
    "thousands": (f"Title\n{CLEAN}c,DE03,1,200,cat@example.com\n", "list.csv, line 5: expected 4 cells"),
}
PAYOUTS = {
    "rounded id": ("2.03001E+14,DE03,1,cat@example.com", "a spreadsheet has rounded 2.03001E+14"),
    "rounded account": ('c,"1,2E+17",1,cat@example.com', "a spreadsheet has rounded 1,2E+17"),
    "control character": ("c,DE03\0,1,cat@example.com", r"'DE03\x00' has a tab or a control character"),
    "repeated id": (FIRST, "the id '007' is repeated"),
    "total": ("Total,,2000,", "a cell is empty"),
    "total with a count": ("Total,2 accounts,2000,", "a cell is empty"),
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
def test_address_with_two_lines_in_the_only_column_is_a_rejection_too(run: Script, mail: MailServer) -> None:
    assert run("\n".join(["email", '"cat@example.com\nCat"', *ADDRESSES])) == 1
    assert mail.addresses() == ADDRESSES


@pytest.mark.parametrize("script", ["news"])
def test_newsletter_mails_a_repeated_address_once_and_passes_a_customer_without_one(
    run: Script, mail: MailServer
) -> None:
    assert run("name,email\nAnn,ann@example.com\nCat,\nAnn,ANN@example.com\nBob,bob@example.com\n") == 0
    assert mail.addresses() == ADDRESSES


@both
def test_row_is_reported_even_if_the_output_cannot_encode_its_id(run: Script, mail: MailServer) -> None:
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO(), "ascii")) as output:
        assert run(f"{HEADER}bö@,DE02,800,bö@\n") == 1

    output.seek(0)
    assert r"b\xf6@" in output.read()


news = pytest.mark.parametrize("script", ["news"])
CUSTOMERS = (
    'Email,"Accepts Email\nMarketing"\nann@example.com,yes\nbob@example.com,Yes\ncat@example.com,no\n'
    "dan@example.com,\neve@example.com,no\nEVE@example.com,yes\n"
)
ONLY = "Accepts Email Marketing=yes"


@news
@pytest.mark.parametrize("only, count", [(ONLY, 2), ("all", 5)])
def test_newsletter_only_mails_those_who_match_on_each_of_their_lines(
    run: Script, mail: MailServer, only: str, count: int
) -> None:
    assert run(CUSTOMERS, "--only", only) == 0
    assert mail.addresses() == [f"{name}@example.com" for name in ["ann", "bob", "cat", "dan", "eve"][:count]]


@news
@pytest.mark.parametrize(
    "only, message",
    [
        ("", "list.csv: the columns ['accepts email marketing'] may say who wants mail"),
        ("yes", '--only takes "COLUMN=VALUE" or "all"'),
        ("Accepts=yes", "list.csv: no header has each of these columns once: email, Accepts"),
        ("Accepts Email Marketing=true", "list.csv: nobody has 'true'"),
    ],
    ids=["none", "no column", "wrong column", "wrong value"],
)
def test_newsletter_refuses_a_column_of_consent_without_a_usable_filter(run: Script, only: str, message: str) -> None:
    assert run(CUSTOMERS, "--only", only).startswith(message)
    assert stored("news") == []


@news
@pytest.mark.parametrize("options", [("--only", ONLY), ("--remove",)], ids=["says no", "removed"])
def test_deferred_mail_is_dropped_after_its_customer_says_no(
    run: Script, mail: MailServer, options: tuple[str, ...]
) -> None:
    mail.answers["bob@example.com"] = "451 Try again later"
    assert run(CUSTOMERS, "--only", ONLY) == 75
    mail.answers.clear()

    assert run(CUSTOMERS.replace("Yes", "no"), *options) == 0
    assert mail.addresses() == ["ann@example.com"]


@news
def test_newsletter_obeys_a_rate_limit_for_mail(run: Script, mail: MailServer) -> None:
    edit("newsletter.py", '"news.journal"', '"news.journal", rate_limits={"mail": 1 / 3600}')
    edit("newsletter.py", "intents=mails,", "intents=mails, timeout=0.5,")

    assert run(CLEAN) == 75
    assert len(mail.delivered) <= 1


@both
def test_lookalike_is_only_sent_once_it_is_allowed(run: Script, mail: MailServer) -> None:
    assert run(f"{HEADER}007,DE01,1200,agent007@example.com\n") == 0
    other = f"{HEADER}7,DE02,800,agent7@example.com\n"

    assert run(other).startswith("ValueError: ")
    assert run(other, "--allow-lookalikes", "--preview") == 0
    assert len(mail.delivered) == 1

    assert run(other, "--allow-lookalikes") == run(other) == 0
    assert len(mail.delivered) == 2


CHANGED_IDS = ["000417", '="000418"', "73928e05", "2030-01-05"]
LONG_ID = "12345678901234567"  # Some builds of Gnumeric keep all of its digits.


@pytest.mark.needs("gnumeric")
@pytest.mark.parametrize("script", ["payouts"])
@pytest.mark.parametrize("ids", [*([each] for each in CHANGED_IDS), [LONG_ID], [*CHANGED_IDS, LONG_ID]], ids=" ".join)
def test_file_that_a_real_spreadsheet_has_saved_pays_nobody_twice(run: Script, bank: Bank, ids: list[str]) -> None:
    everyone = ["ann", *ids, "bob"]
    original = io.StringIO()
    csv.writer(original, lineterminator="\n").writerows(
        [id_, f"DE0{number}", 100, f"payee{number}@example.com"] for number, id_ in enumerate(everyone)
    )
    assert run(HEADER + original.getvalue()) == 0
    environment = os.environ | {"LC_ALL": "C.UTF-8"}
    for files in (["list.csv", "list.xlsx"], ["list.xlsx", "saved.csv"]):
        subprocess.run([programs.ssconvert(), *files], env=environment, check=True)
    saved = Path("saved.csv").read_text(encoding="utf-8")
    changed = set(everyone) - {line.partition(",")[0] for line in saved.splitlines()}
    assert changed - {LONG_ID} == set(ids) - {LONG_ID}

    ended = run(saved)

    assert [payout["reference"] for payout in bank.paid] == everyone
    assert isinstance(ended, str) if changed else ended == 0
