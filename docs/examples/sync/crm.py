"""The client for the CRM, and the lookup that both scripts use."""

import os
from typing import Any

import httpx

import journal

client = httpx.Client(base_url=os.environ["CRM_URL"], timeout=30)


def outdated(rows: list[journal.Row]) -> list[journal.Row]:
    """Return the rows that the CRM doesn't match yet."""
    response = client.get("/contacts", params={"ref": [r.id for r in rows]})
    contacts: dict[str, Any] = response.raise_for_status().json()
    return [row for row in rows if contacts.get(row.id) != row.data]


def check(row: journal.Row) -> str:
    if outdated([row]):
        raise journal.NotPerformed("the CRM has another version")
    return "synced"
