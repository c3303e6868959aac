"""DBOS on SQLite, as the parts that compare it with LMDB configure it."""

import sqlite3
from contextlib import closing
from pathlib import Path

from dbos import DBOS


def configure_on_sqlite(directory: Path, *, has_wal: bool) -> None:
    """Create the DBOS instance, with its database in a directory and without logging."""
    path = directory / "dbos.db"
    if has_wal:  # DBOS keeps SQLite's slower rollback journal, unless the file is already in this mode.
        with closing(sqlite3.connect(path)) as database:
            database.execute("PRAGMA journal_mode=WAL")
    DBOS(config={"name": "benchmark", "system_database_url": f"sqlite:///{path}", "log_level": "ERROR"})
