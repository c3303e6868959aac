"""The newsletter's script as users have copied it before there was `run_rows`. It has to keep working unchanged."""

import logging
import re
import smtplib
import sys
from collections.abc import Iterator
from email.message import EmailMessage
from email.utils import getaddresses
from pathlib import Path

import journal
from journal.contrib import smtp


def connect() -> smtplib.SMTP:
    return smtplib.SMTP("localhost", 8025, timeout=600)  # Log in here too.


def mails(event: journal.Committed) -> list[journal.Intent]:
    issue, address = event.data

    def send() -> str:
        message = EmailMessage()
        message["From"] = "shop@example.com"
        message["To"] = address
        message["Subject"] = f"Our news for {issue}"
        message.set_content("The new teas are here.")
        return smtp.send(connect, message)

    rejected = (smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError)
    return [journal.Intent(("mail", issue, address), send, permanent=rejected)]


def read_addresses(path: Path) -> Iterator[str]:
    lines = path.read_text(encoding="utf-8-sig").splitlines()
    for line in filter(None, (line.strip(" \t,;") for line in lines)):
        for _name, address in getaddresses([line]):
            if not re.fullmatch(r'[^\s"@]+@[^\s"@]+', address):
                sys.exit(f"{path}: {line!r} isn't an email address")
            yield address.lower()


logging.basicConfig(filename="news.log", level="INFO", encoding="utf-8")
issue = sys.argv[1]
with journal.open("news.journal") as j:
    for address in read_addresses(Path("customers.txt")):
        j.append(f"{issue}/{address}", [issue, address], op_id="due")
    left = j.recover("mails", intents=mails, keep_going=True).left
for item in left:
    print(item)
sys.exit(1 if any(item.needs_operator for item in left) else 75 if left else 0)
