"""The read model: a SQLite table with one line for each event."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

from accounts import Event

from journal import Committed

SCHEMA = """
CREATE TABLE IF NOT EXISTS lines (stream text, position bigint, id text, cents bigint);
CREATE INDEX IF NOT EXISTS lines_by_stream ON lines (stream, position);
CREATE TABLE IF NOT EXISTS checkpoint (position bigint);
INSERT INTO checkpoint SELECT 0 WHERE NOT EXISTS (SELECT * FROM checkpoint);
"""


class Statements:
    def __init__(self, path: str) -> None:
        self._path = path
        self._previous = 0
        with self._transaction() as db:
            db.executescript(SCHEMA)

    def checkpoint(self) -> int:
        with self._transaction() as db:
            (self._previous,) = db.execute("SELECT position FROM checkpoint").fetchone()
        return self._previous

    def apply(self, events: list[Committed[Event]]) -> None:
        last = events[-1].position
        lines = [(event.stream, event.position, event.op_id, event.operation.cents) for event in events]
        with self._transaction() as db:
            moved = db.execute("UPDATE checkpoint SET position = ? WHERE position = ?", (last, self._previous))
            if not moved.rowcount:  # `project` then reads the checkpoint again.
                raise RuntimeError("a rebuild or another process has moved the checkpoint")
            db.executemany("INSERT INTO lines VALUES (?, ?, ?, ?)", lines)

    def clear(self) -> None:
        with self._transaction() as db:
            db.execute("UPDATE checkpoint SET position = 0")
            db.execute("DELETE FROM lines")

    def lines(self, stream: str) -> list[tuple[str, int]]:
        with self._transaction() as db:
            return db.execute("SELECT id, cents FROM lines WHERE stream = ? ORDER BY position", (stream,)).fetchall()

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        with closing(sqlite3.connect(self._path, timeout=30)) as db, db:
            yield db
