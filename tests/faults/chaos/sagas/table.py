"""The shop's own table, whose statuses `on_change` keeps up to date."""

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any, Final

LOCK_SECONDS_MAX: Final = 60


class StatusTable:
    def __init__(self, path: Path) -> None:
        self._path = path

    def create(self) -> None:
        self._execute("CREATE TABLE orders (id TEXT PRIMARY KEY, status TEXT)")

    def write(self, order_id: str, status: str) -> None:
        self._execute("REPLACE INTO orders VALUES (?, ?)", order_id, status)

    def read_statuses(self) -> dict[str, str]:
        return dict(self._execute("SELECT id, status FROM orders"))

    def _execute(self, statement: str, *values: object) -> list[Any]:
        with closing(sqlite3.connect(self._path, timeout=LOCK_SECONDS_MAX, isolation_level=None)) as connection:
            connection.execute("PRAGMA synchronous = OFF")  # Only processes die here, and not the machine.
            return connection.execute(statement, values).fetchall()
