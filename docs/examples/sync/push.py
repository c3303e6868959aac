"""Copies the changes in a JSON file of contacts to a CRM, one at a time."""

import json
import logging
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from crm import check, client, outdated

import journal
from journal.contrib import http


def push(row: journal.Row) -> str:
    if outdated([row]):
        method = "DELETE" if row.data is None else "PUT"
        request = client.build_request(
            method,
            "/contacts",
            params={"ref": row.id},
            json=row.data,
        )
        http.send(client, request)
    return "synced"


def pushes(row: journal.Row) -> Iterator[journal.Intent]:
    yield journal.Intent(
        ("push", row.id, row.version),
        run=partial(push, row),
        reconcile=partial(check, row),
        permanent=http.Rejected,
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
    )
for left in report.left:
    print(left)
sys.exit(report.exit_status)
