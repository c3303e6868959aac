"""A burst of due jobs in APScheduler's SQL job store.

APScheduler reads all the due jobs with one query, hands each to its default pool of ten threads, and deletes the job in
a commit of its own. SQLite runs in WAL mode on the same disk as LMDB. Autocommit saves round trips, and
`misfire_grace_time=None` keeps late jobs from being dropped.
"""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime

import sqlalchemy
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler

from tests.support import postgres

_listeners: list[Callable[[int], None]] = []
"""A stored job can only name a global function, which finds the current round's listener here."""


@contextmanager
def backlog(location: str, count: int, notify: Callable[[int], None]) -> Iterator[AbstractContextManager[None]]:
    """Store jobs that are due, and provide a context manager that lets them run."""
    store = SQLAlchemyJobStore(engine=_engine(location))
    # By default, APScheduler drops any job that is more than a second late.
    scheduler = BackgroundScheduler(
        jobstores={"default": store}, job_defaults={"misfire_grace_time": None}, timezone=UTC
    )
    scheduler.start(paused=True)
    _listeners.append(notify)
    try:
        due = datetime.now(UTC)
        for order in range(count):
            scheduler.add_job(_expire, "date", run_date=due, args=[order])
        yield _running(scheduler)
    finally:
        scheduler.shutdown()
        _listeners.remove(notify)


@contextmanager
def _running(scheduler: BackgroundScheduler) -> Iterator[None]:
    scheduler.resume()
    yield
    if left := scheduler.get_jobs():  # This waits for the scheduler to delete the last job.
        raise RuntimeError(f"APScheduler still has {len(left)} jobs after the burst")


def _expire(order: int) -> None:
    for notify in _listeners:
        notify(order)


def _engine(location: str) -> sqlalchemy.Engine:
    """Return an engine with the fastest settings that we found for durable commits."""
    # Each of the job store's transactions has one statement, so BEGIN and COMMIT would only add round trips.
    if location.startswith("postgresql:"):
        return sqlalchemy.create_engine(
            "postgresql+psycopg://", creator=lambda: postgres.connect(location), isolation_level="AUTOCOMMIT"
        )
    engine = sqlalchemy.create_engine(f"sqlite:///{location}.db", isolation_level="AUTOCOMMIT")
    sqlalchemy.event.listen(engine, "connect", _use_wal)
    return engine


def _use_wal(connection: sqlite3.Connection, _record: object) -> None:
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute("PRAGMA synchronous = FULL")
