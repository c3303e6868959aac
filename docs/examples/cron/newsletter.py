r"""Mails each issue of a newsletter once to each address in a CSV file.

The file needs a column called "email". Copy sheet.py too, run
`journal init news.journal` once, and then have cron run the script more often
than you publish. A rerun only mails those who are new or left over:

    0 * * * * cd /srv && python newsletter.py $(date +\%Y-\%m) customers.csv

If a column says who wants mail, name it and its value for yes, as in
`--only "Accepts Email Marketing=yes"`.
"""

import logging
import re
import smtplib
import sys
from collections.abc import Iterator
from email.mime.text import MIMEText
from functools import partial
from pathlib import Path
from pprint import pformat

import typer
from sheet import exit_if_refused, read_sheet

import journal
from journal.contrib import smtp

CONSENT = re.compile(
    r"accept|consent|do.?not|marketing|newsletter|opt(ed)?.?(in|out)"
    r"|permission|status|subscri"
)


def read_addresses(file: Path, only: str) -> list[str]:
    """Return the addresses that match `only`, on each line that has them."""
    column, has_value, value = (part.strip() for part in only.partition("="))
    if not has_value and only not in {"", "all"}:
        sys.exit(f'--only takes "COLUMN=VALUE" or "all", not {only!r}')
    columns = ["email", column] if has_value else ["email"]
    wants_mail: dict[str, bool] = {}
    for place, row in read_sheet(file, columns, others=True):
        if not only and (names := list(filter(CONSENT.search, row))):
            sys.exit(
                f"{file}: the columns {names} may say who wants mail. Pass "
                '--only "COLUMN=VALUE" for those who do, or else --only all.'
            )
        cell = row["email"]
        # The address is part of the ID. With a name, it would be a new row.
        if "@" in cell and not re.search(r'[ <>(),;:"]', cell):
            address = cell.lower()
            says_yes = not has_value or row[column].lower() == value.lower()
            wants_mail[address] = says_yes and wants_mail.get(address, True)
        elif cell:
            sys.exit(f"{place}: expected only an email address, not {cell!r}")
    if has_value and not any(wants_mail.values()):
        sys.exit(f"{file}: nobody has {value!r} in the column {column!r}")
    return [address for address, wants in wants_mail.items() if wants]


def connect() -> smtplib.SMTP:
    return smtplib.SMTP("localhost", 8025, timeout=600)  # Log in here too.


def mail(issue: str, address: str) -> str:
    # Unlike EmailMessage, MIMEText lets smtp.send reject a malformed address.
    message = MIMEText("The new teas are here.")
    message["From"] = "shop@example.com"
    message["To"] = address
    message["Subject"] = f"Our news for {issue}"
    return smtp.send(connect, message)


def mails(row: journal.Row) -> Iterator[journal.Intent]:
    if row.data is None:  # The row was removed.
        return
    issue, address = row.data
    yield journal.Intent(
        ("mail", issue, address),
        run=partial(mail, issue, address),
        permanent=(smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError),
        provider="mail",
    )


@exit_if_refused()
def main(
    issue: str,
    file: Path,
    *,
    only: str = "",
    preview: bool = False,
    remove: bool = False,
    allow_lookalikes: bool = False,
) -> None:
    rows = {
        f"{issue}/{address}": None if remove else [issue, address]
        for address in read_addresses(file, only or ("all" if remove else ""))
    }
    with journal.open("news.journal") as j:
        plan = partial(j.preview_rows, allow_lookalikes=allow_lookalikes)
        if not remove:
            # Drop the unsent mails of other issues, and of those who have left.
            plans = plan("mails", rows)
            rows |= {id_: None for id_ in plans if plans[id_] == "missing"}
        if preview:
            print(pformat(plan("mails", rows)))
            return
        report = j.run_rows(
            "mails", rows, intents=mails, allow_lookalikes=allow_lookalikes
        )
    sys.stdout.writelines(f"{row}\n" for row in report.left)
    sys.exit(report.exit_status)


logging.basicConfig(filename="news.log", level="INFO", encoding="utf-8")
sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
typer.run(main)
