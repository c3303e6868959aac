"""One interface to the transactions of each database library that `journal.contrib.sql` supports.

None of the libraries is imported here, because an application has only some of them.
"""

from __future__ import annotations

import contextlib
import re
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, Final, Protocol

from journal._imports import is_instance
from journal._runtime.singleflight import RunningAttempt
from journal.errors import mark_misuse

Rows = Sequence[Sequence[Any]]

_TRANSACTION_AGE: Final = "SELECT extract(epoch FROM statement_timestamp() - transaction_timestamp())"


class Database(Protocol):
    """A connection.

    Attributes:
        vendor: "postgresql" or "sqlite".
        identity: An object that is the same for callers that share a transaction.
    """

    vendor: str
    identity: object

    def atomic(self) -> contextlib.AbstractContextManager[object]:
        """Run a block in a savepoint, or in a new transaction if none is in progress."""

    def execute(self, statement: str, **parameters: object) -> Rows:
        """Run a statement with parameters of the form `:name` inside `atomic`, and return its rows."""

    def require_commit(self, attempt: RunningAttempt) -> None:
        """Make `attempt` fail, now or when it returns, if it does not commit the transaction that is in progress."""


def adapt(connection: Any) -> Database:
    """Wrap a blocking connection. Raise `TypeError` or `ValueError` if it is not supported."""
    if is_instance(connection, "psycopg", "Connection"):
        return _Psycopg(connection)
    if is_instance(connection, "sqlite3", "Connection"):
        return _Sqlite(connection)
    if is_instance(connection, "sqlalchemy.orm", "scoped_session"):
        connection = connection()
    if is_instance(connection, "sqlalchemy", "Connection") or is_instance(connection, "sqlalchemy.orm", "Session"):
        return _SqlAlchemy(connection)
    if hasattr(connection, "in_atomic_block"):  # django.db.connection is a proxy, so isinstance does not work
        return _Django(connection)
    raise mark_misuse(
        TypeError(
            "connection must be a Connection of psycopg 3, sqlite3 or SQLAlchemy, a Session, or a Django connection, "
            f"not {type(connection).__name__}; for an asyncio connection, use the function that ends in _async"
        )
    )


def adapt_async(connection: Any) -> _AsyncPsycopg | _AsyncSqlAlchemy:
    """Wrap an asyncio connection in an object whose methods are those of `Database`, but awaitable."""
    if is_instance(connection, "psycopg", "AsyncConnection"):
        return _AsyncPsycopg(connection)
    if is_instance(connection, "sqlalchemy.ext.asyncio", "async_scoped_session"):
        connection = connection()
    if is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncConnection", "AsyncSession"):
        return _AsyncSqlAlchemy(connection)
    raise mark_misuse(
        TypeError(
            "connection must be an AsyncConnection of psycopg 3 or SQLAlchemy, or an AsyncSession, "
            f"not {type(connection).__name__}; for a blocking connection, use the function without _async"
        )
    )


class _Psycopg:
    vendor = "postgresql"

    def __init__(self, connection: Any) -> None:
        self._connection = self.identity = connection

    def atomic(self) -> Any:
        return self._connection.transaction()

    def execute(self, statement: str, **parameters: object) -> Rows:
        psycopg = sys.modules["psycopg"]
        with psycopg.Cursor(self._connection, row_factory=psycopg.rows.tuple_row) as cursor:
            cursor.execute(_percent_style(statement), parameters, prepare=False)
            return cursor.fetchall() if cursor.description else []

    def require_commit(self, attempt: RunningAttempt) -> None:
        if self._connection.info.transaction_status.name != "IDLE":
            _check_age(self.execute(_TRANSACTION_AGE), attempt)


class _AsyncPsycopg:
    vendor = "postgresql"

    def __init__(self, connection: Any) -> None:
        self._connection = self.identity = connection

    def atomic(self) -> Any:
        return self._connection.transaction()

    async def execute(self, statement: str, **parameters: object) -> Rows:
        psycopg = sys.modules["psycopg"]
        async with psycopg.AsyncCursor(self._connection, row_factory=psycopg.rows.tuple_row) as cursor:
            await cursor.execute(_percent_style(statement), parameters, prepare=False)
            return await cursor.fetchall() if cursor.description else []

    async def require_commit(self, attempt: RunningAttempt) -> None:
        if self._connection.info.transaction_status.name != "IDLE":
            _check_age(await self.execute(_TRANSACTION_AGE), attempt)


def _check_age(rows: Rows, attempt: RunningAttempt) -> None:
    """Refuse a transaction that is older than the attempt.

    psycopg reports no commits, and when the effect returns, a pool may have given the connection to another thread.
    """
    if rows[0][0] > time.monotonic() - attempt.started_at:
        raise _uncommitted()


class _Sqlite:
    vendor = "sqlite"

    def __init__(self, connection: Any) -> None:
        self._connection = self.identity = connection

    @contextlib.contextmanager
    def atomic(self) -> Iterator[None]:
        is_outermost = not self._connection.in_transaction
        self.execute("SAVEPOINT journal_once")
        try:
            yield
            self.execute("RELEASE journal_once")
        except BaseException:
            if is_outermost and self._connection.in_transaction:
                self.execute("ROLLBACK")
            elif self._connection.in_transaction:
                self.execute("ROLLBACK TO journal_once")
            raise

    def execute(self, statement: str, **parameters: object) -> Rows:
        with contextlib.closing(self._connection.cursor()) as cursor:
            cursor.row_factory = None
            return list(cursor.execute(statement, parameters))

    def require_commit(self, attempt: RunningAttempt) -> None:
        def confirm() -> None:
            with contextlib.suppress(sys.modules["sqlite3"].ProgrammingError):  # The effect has closed it.
                if self._connection.in_transaction:
                    raise _uncommitted()

        # With autocommit=False, each commit begins the next transaction.
        if self._connection.in_transaction and getattr(self._connection, "autocommit", None) is not False:
            attempt.confirm = confirm


class _SqlAlchemy:
    """A `Connection` or a `Session`."""

    def __init__(self, connection: Any) -> None:
        self._target = self.identity = connection
        self._is_session = is_instance(connection, "sqlalchemy.orm", "Session")
        bind = connection.get_bind() if self._is_session else connection
        self.vendor = _check_vendor(bind.dialect.name)

    @contextlib.contextmanager
    def atomic(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            if not self._target.in_transaction():
                stack.enter_context(self._target.begin())
            self.check_not_autocommit()
            # Even a new transaction needs the savepoint, because the sqlite3 module may not have begun it.
            stack.enter_context(self._target.begin_nested())
            yield

    def check_not_autocommit(self) -> None:
        if self.vendor == "postgresql" and getattr(self._connection().connection.dbapi_connection, "autocommit", False):
            raise mark_misuse(ValueError("connection has the isolation level AUTOCOMMIT; use any other"))

    def execute(self, statement: str, **parameters: object) -> Rows:
        result = self._connection().execute(sys.modules["sqlalchemy"].text(statement), parameters)
        return result.all() if result.returns_rows else []

    def require_commit(self, attempt: RunningAttempt) -> None:
        bind = self._target.get_bind() if self._is_session else self._target
        is_in_outer_transaction = is_instance(bind, "sqlalchemy", "Connection") and bind.in_transaction()
        if not self._target.in_transaction() and not is_in_outer_transaction:
            return
        connection = bind if is_in_outer_transaction else self._connection()
        if self._target.in_transaction():
            self._connection()  # A session sends its pending savepoints now, so that they count as enclosing ones.
        events, watcher = sys.modules["sqlalchemy"].event, _TransactionWatcher()
        names = ("commit", "rollback", "savepoint", "release_savepoint", "rollback_savepoint")
        listeners = {name: getattr(watcher, name) for name in names}
        for name, listener in listeners.items():
            events.listen(connection, name, listener)

        def confirm() -> None:
            for name, listener in listeners.items():
                events.remove(connection, name, listener)
            if watcher.endings[:1] != ["commit"]:
                raise _uncommitted()

        attempt.confirm = confirm

    def _connection(self) -> Any:
        return self._target.connection() if self._is_session else self._target


class _TransactionWatcher:
    """Listens to a SQLAlchemy connection. The first of `endings` is the fate of a change that is made now."""

    def __init__(self) -> None:
        self.endings: list[str] = []
        self._later_savepoints = 0

    def commit(self, *_: object) -> None:
        self.endings.append("commit")

    def rollback(self, *_: object) -> None:
        self.endings.append("rollback")

    def savepoint(self, *_: object) -> None:
        self._later_savepoints += 1

    def release_savepoint(self, *_: object) -> None:
        self._later_savepoints = max(self._later_savepoints - 1, 0)

    def rollback_savepoint(self, *_: object) -> None:
        if not self._later_savepoints:
            self.rollback()
        self.release_savepoint()


class _AsyncSqlAlchemy:
    """An `AsyncConnection` or an `AsyncSession`, each of which wraps a blocking one."""

    def __init__(self, connection: Any) -> None:
        self._target = self.identity = connection
        is_session = is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncSession")
        self._inner = _SqlAlchemy(connection.sync_session if is_session else connection.sync_connection)
        self.vendor = self._inner.vendor

    @contextlib.asynccontextmanager
    async def atomic(self) -> AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as stack:
            if not self._target.in_transaction():
                await stack.enter_async_context(self._target.begin())
            await self._target.run_sync(lambda _: self._inner.check_not_autocommit())
            await stack.enter_async_context(self._target.begin_nested())
            yield

    async def execute(self, statement: str, **parameters: object) -> Rows:
        rows: Rows = await self._target.run_sync(lambda _: self._inner.execute(statement, **parameters))
        return rows

    async def require_commit(self, attempt: RunningAttempt) -> None:
        await self._target.run_sync(lambda _: self._inner.require_commit(attempt))


class _Django:
    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self.identity = object()  # Django does not let threads share a connection.
        self.vendor = _check_vendor(connection.vendor)

    def atomic(self) -> Any:
        return sys.modules["django.db.transaction"].atomic(using=self._connection.alias)

    def execute(self, statement: str, **parameters: object) -> Rows:
        with self._connection.cursor() as cursor:
            cursor.execute(_percent_style(statement), parameters or None)
            return cursor.fetchall() if cursor.description else []

    def require_commit(self, attempt: RunningAttempt) -> None:
        if not self._connection.in_atomic_block and not self._connection.get_autocommit():
            raise mark_misuse(ValueError("connection has autocommit turned off; use transaction.atomic() instead"))
        # As for atomic(durable=True), the transactions in which a TestCase runs do not count.
        if all(getattr(block, "_from_testcase", False) for block in self._connection.atomic_blocks[:1]):
            return
        commits: list[None] = []
        self._connection.on_commit(lambda: commits.append(None))

        def confirm() -> None:
            if not commits:
                raise _uncommitted()

        attempt.confirm = confirm


def _percent_style(statement: str) -> str:
    return re.sub(r":(\w+)", r"%(\1)s", statement)


def _check_vendor(vendor: str) -> str:
    if vendor not in ("postgresql", "sqlite"):
        raise mark_misuse(ValueError(f"connection must be to PostgreSQL or SQLite, not to {vendor}"))
    return vendor


def _uncommitted() -> RuntimeError:
    return mark_misuse(
        RuntimeError(
            "sql.once() ran in a transaction that the effect does not commit, so the change could be lost; "
            "begin and commit the transaction inside the effect"
        )
    )
