"""One interface to the transactions of each supported database library.

None of the libraries is imported here, because an application has only some of them.
"""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, Final, Protocol

from journal._base.support import django_connections
from journal._base.support.imports import is_instance
from journal._base.support.marks import mark_misuse

Rows = Sequence[Sequence[Any]]

DURABLY: Final = {
    "postgresql": (
        "(current_setting('synchronous_commit') <> 'off' OR set_config('synchronous_commit', 'on', true) = 'on')"
    ),
    "sqlite": "1",
}
"""For each vendor, a condition that is always true, and makes the transaction that evaluates it wait for the disk.

As part of a write, it needs no round trip, and also works in autocommit mode. SQLite's setting can't be changed inside
a transaction, so it's left to the application.
"""

_SQLITE_VERSION_MIN: Final = (3, 35)
"""The first version with RETURNING."""
_PSYCOPG_IN_TRANSACTION: Final = ("ACTIVE", "INTRANS", "INERROR")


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
        """Run a statement with parameters of the form `:name` inside `atomic`, and return its rows.

        Without parameters, the statement is sent as it is.
        """

    def in_transaction(self) -> bool:
        """Return whether `atomic` would leave the commit to a transaction that is already in progress."""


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
    if django_connections.is_connection(connection):
        return _Django(connection)
    raise mark_misuse(
        TypeError(
            "connection must be a Connection of psycopg 3, sqlite3 or SQLAlchemy, a Session, or a Django connection, "
            f"not {type(connection).__name__}. For an asyncio connection, use the function that ends in _async."
        )
    )


def adapt_async(connection: Any) -> _AsyncPsycopg | _AsyncSqlAlchemy:
    """Wrap an asyncio connection in an object like `Database`, whose `atomic` and `execute` are async."""
    if is_instance(connection, "psycopg", "AsyncConnection"):
        return _AsyncPsycopg(connection)
    if is_instance(connection, "sqlalchemy.ext.asyncio", "async_scoped_session"):
        connection = connection()
    if is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncConnection", "AsyncSession"):
        return _AsyncSqlAlchemy(connection)
    raise mark_misuse(
        TypeError(
            "connection must be an AsyncConnection of psycopg 3 or SQLAlchemy, or an AsyncSession, "
            f"not {type(connection).__name__}. For a blocking connection, use the function without _async."
        )
    )


class _PsycopgBase:
    """What the blocking and the asyncio connections of psycopg have in common."""

    vendor = "postgresql"

    def __init__(self, connection: Any) -> None:
        self._connection = self.identity = connection

    def atomic(self) -> Any:
        return self._connection.transaction()

    def in_transaction(self) -> bool:
        return self._connection.info.transaction_status.name in _PSYCOPG_IN_TRANSACTION


class _Psycopg(_PsycopgBase):
    def execute(self, statement: str, **parameters: object) -> Rows:
        psycopg = sys.modules["psycopg"]
        with psycopg.Cursor(self._connection, row_factory=psycopg.rows.tuple_row) as cursor:
            cursor.execute(*_percent_style(statement, parameters), prepare=False)
            return cursor.fetchall() if cursor.description else []


class _AsyncPsycopg(_PsycopgBase):
    async def execute(self, statement: str, **parameters: object) -> Rows:
        psycopg = sys.modules["psycopg"]
        async with psycopg.AsyncCursor(self._connection, row_factory=psycopg.rows.tuple_row) as cursor:
            await cursor.execute(*_percent_style(statement, parameters), prepare=False)
            return await cursor.fetchall() if cursor.description else []


class _Sqlite:
    def __init__(self, connection: Any) -> None:
        self.vendor = _check_vendor("sqlite", sys.modules["sqlite3"])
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

    def in_transaction(self) -> bool:
        return bool(self._connection.in_transaction)


class _SqlAlchemy:
    """A `Connection` or a `Session`."""

    def __init__(self, connection: Any) -> None:
        self._target = self.identity = connection
        self._is_session = is_instance(connection, "sqlalchemy.orm", "Session")
        self._bind = connection.get_bind() if self._is_session else connection
        self.vendor = _check_vendor(self._bind.dialect.name, self._bind.dialect.dbapi)

    @contextlib.contextmanager
    def atomic(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            if not self._target.in_transaction():
                stack.enter_context(self._target.begin())
            self.check_is_atomic()
            # Even a new transaction needs the savepoint, because the sqlite3 module may not have begun it.
            stack.enter_context(self._target.begin_nested())
            yield

    def check_is_atomic(self) -> None:
        if self.vendor == "postgresql" and getattr(self._connection().connection.dbapi_connection, "autocommit", False):
            raise mark_misuse(ValueError("connection has the isolation level AUTOCOMMIT. Use any other."))
        if any(bind is not self._bind for bind in getattr(self._target, "binds", {}).values()):
            raise mark_misuse(ValueError("the session has several databases in binds=. Pass a session with only one."))

    def execute(self, statement: str, **parameters: object) -> Rows:
        if parameters:
            result = self._connection().execute(sys.modules["sqlalchemy"].text(statement), parameters)
        else:
            result = self._connection().exec_driver_sql(statement, execution_options={"no_parameters": True})
        return result.all() if result.returns_rows else []

    def in_transaction(self) -> bool:
        # A session that is bound to a connection joins the transaction of that connection.
        is_bind_in_transaction = is_instance(self._bind, "sqlalchemy", "Connection") and self._bind.in_transaction()
        return bool(is_bind_in_transaction or self._target.in_transaction())

    def _connection(self) -> Any:
        return self._target.connection() if self._is_session else self._target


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
            await self._target.run_sync(lambda _: self._inner.check_is_atomic())
            await stack.enter_async_context(self._target.begin_nested())
            yield

    async def execute(self, statement: str, **parameters: object) -> Rows:
        rows: Rows = await self._target.run_sync(lambda _: self._inner.execute(statement, **parameters))
        return rows

    def in_transaction(self) -> bool:
        return self._inner.in_transaction()


class _Django:
    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self.identity = object()  # Django does not let threads share a connection.
        self.vendor = _check_vendor(connection.vendor, getattr(connection, "Database", None))

    def atomic(self) -> Any:
        return sys.modules["django.db.transaction"].atomic(using=self._connection.alias)

    def execute(self, statement: str, **parameters: object) -> Rows:
        with self._connection.cursor() as cursor:
            cursor.execute(*_percent_style(statement, parameters))
            return cursor.fetchall() if cursor.description else []

    def in_transaction(self) -> bool:
        if not self._connection.in_atomic_block:
            return not self._connection.get_autocommit()
        # As for atomic(durable=True), the transactions in which a TestCase runs do not count.
        return not getattr(self._connection.atomic_blocks[-1], "_from_testcase", False)


def _percent_style(statement: str, parameters: dict[str, object]) -> tuple[str, dict[str, object] | None]:
    return (re.sub(r":(\w+)", r"%(\1)s", statement), parameters) if parameters else (statement, None)


def _check_vendor(vendor: str, driver: Any) -> str:
    """Return `vendor` if that database is supported. `driver` is the connection's DB-API module."""
    if vendor not in ("postgresql", "sqlite"):
        raise mark_misuse(ValueError(f"connection must be to PostgreSQL or SQLite, not to {vendor}"))
    if vendor == "sqlite" and driver.sqlite_version_info < _SQLITE_VERSION_MIN:
        found, needed = (".".join(map(str, each)) for each in (driver.sqlite_version_info, _SQLITE_VERSION_MIN))
        raise mark_misuse(
            ValueError(
                f"connection uses SQLite {found}, but journal.contrib.sql needs {needed} or later. "
                "Upgrade the system's SQLite library, or use a build of Python that comes with a newer one."
            )
        )
    return vendor
