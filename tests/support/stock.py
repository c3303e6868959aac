"""The commands and the read model that the chaos test and the generated applications share.

A job executes `reserve`, and `restock` if that is refused. A replay that decided again would then find stock, so a job
that moves the stock twice reveals a refusal that was not recorded.
"""

import sqlite3
from dataclasses import dataclass
from typing import Final

from journal import Committed, Reducer, Refused, Transaction

STOCK: Final = "stock"
RESET: Final = ["DROP TABLE IF EXISTS applied", "CREATE TABLE applied (position)"]


@dataclass
class Moved:
    """A change of the stock. `before` is the state on which the command has decided."""

    id: str
    before: int
    amount: int


class SoldOut(Refused):
    """Raised if there is no stock."""


def _count(state: int, event: Moved) -> int:
    return state + event.amount


REDUCER: Final = Reducer(int, _count, int, prefix=STOCK)


def reserve(tx: Transaction, name: str) -> None:
    before = tx.load(STOCK)
    if before == 0:
        raise SoldOut(name)
    tx.append(STOCK, Moved(name, before, -1))


def restock(tx: Transaction, name: str) -> None:
    tx.append(STOCK, Moved(name, tx.load(STOCK), 1))


def apply_event(db: sqlite3.Connection, event: Committed) -> None:
    """Add a row. The table has no key, so it shows an event that was applied twice."""
    db.execute("INSERT INTO applied VALUES (?)", (event.position,))


def applied_positions(db: sqlite3.Connection) -> list[int]:
    """Return the positions of the events in the read model, in the order in which they were applied."""
    if not db.execute("SELECT 1 FROM sqlite_master WHERE name = 'applied'").fetchall():
        return []
    return [position for (position,) in db.execute("SELECT position FROM applied ORDER BY rowid")]
