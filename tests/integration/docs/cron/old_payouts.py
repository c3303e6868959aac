"""The payout script as users have copied it before there was `run_rows`. It has to keep working unchanged."""

import csv
import logging
import os
import smtplib
import sys
from collections.abc import Iterator
from datetime import timedelta
from email.message import EmailMessage
from functools import partial
from pathlib import Path
from typing import Any

import httpx

import journal
from journal.contrib import http, smtp

Row = dict[str, Any]
COLUMNS = ("id", "account", "cents", "email")
bank = httpx.Client(base_url=os.environ["BANK_URL"], timeout=30)


def connect() -> smtplib.SMTP:
    return smtplib.SMTP("localhost", 8025, timeout=600)  # Log in here too.


def pay(payout: Row) -> Any:
    request = bank.build_request("POST", "/payouts", json=payout)
    return http.send(bank, request).json()["id"]


def find_payout(reference: str) -> Any:
    response = bank.get("/payouts", params={"reference": reference})
    if found := response.raise_for_status().json():
        return found[0]["id"]
    raise journal.NotPerformed("the bank has no such payout")


def mail(row: Row) -> str:
    message = EmailMessage()
    message["From"] = "payouts@example.com"
    message["To"] = row["email"]
    message["Subject"] = f"Payout {row['id']}"
    message.set_content(f"We have paid you {row['cents']} cents.")
    return smtp.send(connect, message)


def payouts(event: journal.Committed) -> Iterator[journal.Intent]:
    row = event.data

    def edits() -> Iterator[set[str]]:
        """Yield the columns in which each later version differs."""
        for later in j.read(event.stream, after=event.position):
            yield {name for name in row if later.data[name] != row[name]}

    payout = {
        "reference": row["id"],
        "account": row["account"],
        "cents": row["cents"],
    }
    yield journal.Intent(
        ("pay", row["id"]),
        run=partial(pay, payout),
        request=payout,
        reconcile=partial(find_payout, row["id"]),
        idempotent=timedelta(hours=23),
        permanent=http.Rejected,
        give_up_if=lambda: any(edit - {"email"} for edit in edits()),
        provider="bank",
    )
    yield journal.Intent(
        ("mail", row["id"]),
        run=partial(mail, row),
        request=row["email"],
        permanent=(smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError),
        # A version with another payout stops before its own mail.
        give_up_if=lambda: {"email"} in edits(),
        provider="mail",
    )


def read_rows(path: Path) -> list[Row]:
    with path.open(encoding="utf-8-sig", newline="") as file:
        lines = [[cell.strip() for cell in line] for line in csv.reader(file)]
    header = lines[0] if lines else []
    if any(header.count(name) != 1 for name in COLUMNS):
        sys.exit(f"{path}: the header must be {','.join(COLUMNS)}: {header}")
    rows: dict[str, Row] = {}
    for line in filter(any, lines[1:]):
        if len(line) != len(header):
            sys.exit(f"{path}: expected {len(header)} cells: {line}")
        row = {name: line[header.index(name)] for name in COLUMNS}
        if not row["id"] or not row["account"]:
            sys.exit(f"{path}: the id or the account is empty: {line}")
        if row["id"] in rows:
            sys.exit(f"{path}: the id is repeated: {line}")
        if not row["cents"].isdecimal():
            sys.exit(f"{path}: cents must be only digits: {line}")
        rows[row["id"]] = row | {"cents": int(row["cents"])}
    return list(rows.values())


def store_if_changed(row: Row) -> None:
    last = next(j.read(row["id"], backwards=True, limit=1), None)
    if last is None or last.data != row:
        version = last.sequence + 1 if last else 1
        j.append(row["id"], row, op_id=f"version-{version}")


logging.basicConfig(filename="payouts.log", level="INFO", encoding="utf-8")
with journal.open("payouts.journal", run_timeout=30) as j:
    for row in read_rows(Path(sys.argv[1])):
        store_if_changed(row)
    left = j.recover("payouts", intents=payouts, keep_going=True).left
for item in left:
    print(item)
sys.exit(1 if any(item.needs_operator for item in left) else 75 if left else 0)
