"""The event-sourced part of the application: its events and commands, and the checks of what they store."""

import contextlib
import random
import sqlite3
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from journal import Committed, Journal, Transaction
from tests.faults.chaos import coupons, notices
from tests.support import stock

ORDERS: Final = "orders"
REACTIONS: Final = ("purchase", "thanks")
LOCK_SECONDS: Final = 120
"""A worker can hold the read model's lock during several faults in a row, and the client's rebuild does not retry."""


@dataclass
class Placed:
    id: str


@dataclass
class Paid:
    id: str


def place(tx: Transaction, name: str) -> None:
    tx.append(ORDERS, Placed(name))


def pay(tx: Transaction, name: str) -> None:
    tx.append(ORDERS, Paid(f"{name}.thanks"))


def connect(directory: Path) -> sqlite3.Connection:
    db = sqlite3.connect(directory / "read-model.db", timeout=LOCK_SECONDS)
    db.execute("PRAGMA synchronous = OFF")  # Only processes fail, and not the machine.
    return db


def apply_event(db: sqlite3.Connection, event: Committed) -> None:
    if event.stream not in notices.STREAMS:  # A rebuild would lack the forgotten ones.
        stock.apply_event(db, event)


def apply_unreliably(db: sqlite3.Connection, event: Committed) -> None:
    """Apply an event, and sometimes fail afterwards. Failures grow rarer, so that a long page can succeed."""
    apply_event(db, event)
    if db.total_changes and random.random() < 0.4 / db.total_changes**2:
        raise ConnectionError("a passing error")


def violations(journal: Journal, directory: Path, *, is_final: bool = False) -> Iterator[str]:
    """Check the events and the read model, which may lag unless `is_final` is true."""
    with contextlib.closing(connect(directory)) as db:
        applied = stock.applied_positions(db)
    events = notices.other_events(journal)
    moves = [event for event in events if event.stream == stock.STOCK]
    stored = [event.position for event in events]
    if applied != (stored if is_final else stored[: len(applied)]):
        yield f"the read model has the events {applied} instead of {stored}"

    counts = Counter((event.stream, event.data.id) for event in events)
    for (stream, name), count in counts.items():
        if count > 1:
            yield f"{name} has {count} events in {stream}"
        if name.endswith(".thanks") and is_final and (stock.STOCK, name.removesuffix(".thanks")) not in counts:
            yield f"the command before {name} was lost"

    level = 0
    for event in moves:
        if event.data.before != level:
            yield f"{event.data} was decided on an old state"
        level += event.data.amount

    yield from coupons.violations(journal, is_final=is_final)
