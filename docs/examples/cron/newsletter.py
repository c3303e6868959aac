r"""Mails each issue of a newsletter once to each address in a CSV file.

The file needs a column called "email". Copy sheet.py too, run
`journal init news.journal` once, and then have cron run the script more often
than you publish. A rerun only mails those who are new or left over:

    0 * * * * cd /srv && python newsletter.py $(date +\%Y-\%m) customers.csv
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


def read_addresses(file: Path) -> Iterator[str]:
    for place, row in read_sheet(file, ["email"]):
        cell = row["email"]
        # The address is part of the ID. With a name, it would be a new row.
        if "@" in cell and not re.search(r'[ <>(),;:"]', cell):
            yield cell.lower()
        elif cell:
            sys.exit(f"{place}: expected only an email address, not {cell!r}")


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
    )


@exit_if_refused()
def main(
    issue: str, file: Path, *, preview: bool = False, remove: bool = False
) -> None:
    rows = {
        f"{issue}/{address}": None if remove else [issue, address]
        for address in read_addresses(file)
    }
    with journal.open("news.journal") as j:
        if not remove:
            # Drop the unsent mails of other issues, and of those who have left.
            plans = j.preview_rows("mails", rows)
            rows |= {id_: None for id_ in plans if plans[id_] == "missing"}
        if preview:
            print(pformat(j.preview_rows("mails", rows)))
            return
        report = j.run_rows("mails", rows, intents=mails)
    sys.stdout.writelines(f"{row}\n" for row in report.left)
    sys.exit(report.exit_status)


logging.basicConfig(filename="news.log", level="INFO", encoding="utf-8")
typer.run(main)
