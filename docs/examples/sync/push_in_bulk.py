"""Copies the changes in a JSON file of contacts to a CRM's bulk endpoint."""

import json
import logging
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from batcher import Batcher
from crm import check, client, outdated

import journal


class RejectedError(Exception):
    """The CRM won't accept this version of a contact."""


@Batcher
def send(rows: list[journal.Row]) -> list[str | None]:
    """Return the CRM's error for each row, or `None` if it has the row."""
    errors: dict[str, str] = {}
    if changes := {row.id: row.data for row in outdated(rows)}:
        response = client.post("/contacts/bulk", json=changes)
        errors = response.raise_for_status().json()["errors"]
    return [errors.get(row.id) for row in rows]


def push(row: journal.Row) -> str:
    if (error := send(row)) is not None:
        raise RejectedError(error)
    return "synced"


def pushes(row: journal.Row) -> Iterator[journal.Intent]:
    yield journal.Intent(
        ("push", row.id, row.version),
        run=partial(push, row),
        reconcile=partial(check, row),
        permanent=RejectedError,
        provider="crm",
    )


logging.basicConfig(filename="crm.log", level="INFO", encoding="utf-8")
path = Path(sys.argv[1])
as_of, rows = path.stat().st_mtime, json.loads(path.read_bytes())
with journal.open("crm.journal") as j:
    report = j.run_rows(
        "crm",
        rows,
        intents=pushes,
        as_of=as_of,
        remove_missing=100,
        concurrency=50,
    )
for left in report.left:
    print(left)
sys.exit(report.exit_status)
