"""The SQL read model that all systems keep: the number of events for each of a hundred amounts."""

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

ROWS = 100


class Totals:
    """A table in the schema at a URL, or in a SQLite file in a directory."""

    def __init__(self, location: str) -> None:
        self._location = location
        self._schema = location.partition("?schema=")[2]
        table, marker = (f"{self._schema}.totals", "%s") if self._schema else ("totals", "?")
        self.reset = [f"DROP TABLE IF EXISTS {table}", f"CREATE TABLE {table} (id INTEGER PRIMARY KEY, events INTEGER)"]
        self._upsert = (
            f"INSERT INTO {table} VALUES ({marker}, 1) ON CONFLICT (id) DO UPDATE SET events = totals.events + 1"
        )

    def connect(self) -> Any:
        """Return a new connection."""
        if self._schema:
            from tests.support import postgres  # This imports pytest, which the default suite must not need.

            return postgres.connect(self._location)
        db = sqlite3.connect(Path(self._location, "events.db"), check_same_thread=False)
        db.execute("PRAGMA journal_mode = WAL")
        return db

    def apply(self, db: Any, event: Any) -> None:
        """Count an event with one statement."""
        db.execute(self._upsert, (event["cents"] % ROWS,))

    def count(self) -> int:
        """Return the number of events whose changes are committed."""
        with closing(self.connect()) as db:
            return int(db.execute("SELECT sum(events) FROM totals").fetchone()[0])
