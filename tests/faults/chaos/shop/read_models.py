"""Two read models with a row for each event, and their checks."""

import contextlib
import random
import secrets
import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from journal import Committed, Journal
from journal.contrib import sql
from tests.faults.chaos.shop import bank, notices
from tests.faults.chaos.shop.site import PassingError

STREAMS: Final = {"everything": None, "statement": bank.ACCOUNTS[0]}
"""The stream of each read model. Once notices have been forgotten, only the statement can be rebuilt."""
RESET: Final = ["DROP TABLE IF EXISTS lines", "CREATE TABLE lines (position, id, transaction_id)"]
"""The table has no key, so that it shows an event that was applied twice."""
LOCK_SECONDS: Final = 120
"""A worker can hold a database's lock during several faults in a row, and the operator's rebuild does not retry."""


def declare(directory: Path, release: int) -> list[sql.ReadModel]:
    """Return the read models. Each release has a new version of the statement."""
    models = []
    for name, stream in STREAMS.items():
        connect = partial(_connect, directory, name)
        version = 1 + release if stream else 1
        models.append(sql.ReadModel(name, connect, _apply, reset=RESET, stream=stream, version=version))
    return models


def built_release(directory: Path) -> int:
    """Return the release that has built the statement."""
    with contextlib.closing(_connect(directory, "statement")) as db:
        (version,) = db.execute("SELECT version FROM journal_projections").fetchone()
    return int(version) - 1


def _connect(directory: Path, name: str) -> sqlite3.Connection:
    db = sqlite3.connect(directory / f"{name}.db", timeout=LOCK_SECONDS)
    db.execute("PRAGMA synchronous = OFF")  # Only processes fail, and not the machine.
    transaction_id = secrets.token_hex(8)  # A read model connects once for each transaction.
    db.create_function("transaction_id", 0, lambda: transaction_id)
    return db


def _apply(db: sqlite3.Connection, event: Committed) -> None:
    """Add a row, and sometimes fail afterwards. Failures grow rarer, so that a long page can succeed."""
    if event.stream in notices.STREAMS:
        return
    db.execute("INSERT INTO lines VALUES (?, ?, transaction_id())", [event.position, event.data.id])
    if random.random() < 0.4 / db.total_changes**2:
        raise PassingError


def violations(journal: Journal, directory: Path, *, is_final: bool) -> Iterator[str]:
    """Check that each table has exactly the events up to its checkpoint, and in the end all events."""
    for name, stream in STREAMS.items():
        with contextlib.closing(_connect(directory, name)) as db:
            db.execute("BEGIN")
            (checkpoint,) = db.execute("SELECT position FROM journal_projections").fetchone()
            lines = db.execute("SELECT * FROM lines ORDER BY rowid").fetchall()
        events = list(journal.read(stream)) if stream else notices.other_events(journal)
        expected = [(event.position, event.data.id) for event in events if is_final or event.position <= checkpoint]
        applied = [(position, event_id) for position, event_id, _ in lines]
        if applied != expected:
            yield f"read model {name!r} has the events {applied} instead of {expected}"

        transactions = defaultdict(set)
        for _, event_id, transaction_id in lines:
            transactions[event_id].add(transaction_id)
        for event in events:
            if event.stream in bank.ACCOUNTS and len(transactions[event.data.id]) > 1:
                yield f"a query could see half a transfer: {event.data.id}"
