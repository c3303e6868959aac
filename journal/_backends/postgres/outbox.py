"""Inserts an outbox entry on the application's own connection. Database errors are those of its library."""

from __future__ import annotations

import sys
from typing import Any, Final

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.rows import scalar_row

from journal._backends.postgres.store import PostgresStore
from journal._format.records import OutboxRow
from journal._support import django_connections
from journal._support.imports import is_instance

_HAS_CURRENT_FUNCTIONS: Final = "SELECT pg_catalog.to_regproc(':schema.send_v11') IS NOT NULL"
"""A journal can be migrated while a handle is open. Trying the call instead would abort the caller's transaction."""
_V6_ARGUMENTS: Final = (
    "not_before => 0, handler => '', label_names => '{}', label_values => '{}', trace => '', root => 0, "
    "in_reaction => false, family => ''"
)
"""The functions of a journal that hasn't been migrated require these, for the reserved fields of `OutboxRow`."""


def insert(store: PostgresStore, connection: Any, entry: OutboxRow) -> int:
    """Insert an entry with psycopg, SQLAlchemy or Django, and return its ID."""
    is_migrated = True
    if store.has_old_routines:
        is_migrated = _select(connection, store.client.address.qualify(_HAS_CURRENT_FUNCTIONS), {})
    sql, parameters = _statement(store, entry, is_migrated=is_migrated)
    return int(_select(connection, sql, parameters))


def _select(connection: Any, sql: str, parameters: dict[str, Any]) -> Any:
    """Run a query in the connection's transaction, and return its only value."""
    if isinstance(connection, psycopg.Connection):
        _check("postgresql", _commits_at_once(connection), "Use `with connection.transaction():`")
        with psycopg.Cursor(connection, row_factory=scalar_row) as cursor:
            return cursor.execute(sql, parameters, prepare=False).fetchall()[0]
    if is_instance(connection, "sqlalchemy.orm", "Session", "scoped_session"):
        connection = connection.connection()
    if is_instance(connection, "sqlalchemy", "Connection"):
        is_autocommit = getattr(connection.connection.dbapi_connection, "autocommit", False)
        _check(connection.dialect.name, is_autocommit, "Use an isolation level other than AUTOCOMMIT")
        statement = sys.modules["sqlalchemy"].text(sql % {name: f":{name}" for name in parameters})
        return connection.scalar(statement, parameters)
    if django_connections.is_connection(connection):
        _check(connection.vendor, connection.get_autocommit(), "Use `with transaction.atomic():`")
        with connection.cursor() as cursor:
            cursor.execute(sql, parameters)
            return cursor.fetchall()[0][0]
    raise TypeError(
        "connection must be a psycopg 3 Connection, a SQLAlchemy Connection or Session, or a Django connection, "
        f"not {type(connection).__name__}. For an async one, use AsyncJournal.enqueue"
    )


async def insert_async(store: PostgresStore, connection: Any, entry: OutboxRow) -> int:
    """Act like `insert` on an asyncio connection."""
    if isinstance(connection, psycopg.AsyncConnection):
        _check("postgresql", _commits_at_once(connection), "Use `async with connection.transaction():`")
        async with psycopg.AsyncCursor(connection, row_factory=scalar_row) as cursor:
            is_migrated = True
            if store.has_old_routines:
                await cursor.execute(store.client.address.qualify(_HAS_CURRENT_FUNCTIONS), prepare=False)
                (is_migrated,) = await cursor.fetchall()
            await cursor.execute(*_statement(store, entry, is_migrated=is_migrated), prepare=False)
            return int((await cursor.fetchall())[0])
    if is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncSession", "async_scoped_session"):
        connection = await connection.connection()
    if is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncConnection"):
        return int(await connection.run_sync(lambda inner: insert(store, inner, entry)))
    raise TypeError(
        "connection must be a psycopg AsyncConnection, or a SQLAlchemy AsyncConnection or AsyncSession, "
        f"not {type(connection).__name__}. For a blocking one, use Journal.enqueue"
    )


def _statement(store: PostgresStore, entry: OutboxRow, *, is_migrated: bool) -> tuple[str, dict[str, Any]]:
    """Return the SQL and its parameters. A role with `enqueuer` access cannot name an actor."""
    parameters: dict[str, Any] = {
        "expected_id": store.journal_id,
        "stream": entry.stream.encode(),
        "op_id": entry.op_id.encode(),
        "at": entry.at,
        "payload": entry.payload,
        "metadata": entry.metadata,
    }
    if entry.actor:
        parameters["actor"] = entry.actor.encode()
    arguments = ", ".join(f"{name} => %({name})s" for name in parameters)
    if is_migrated:
        call = f"send_v11({arguments})" if entry.actor else f"enqueue_v11({arguments})"
    elif entry.actor:
        call = f"send_v6({arguments}, {_V6_ARGUMENTS}, event => NULL, event_id => NULL)"
    else:
        call = f"enqueue_v6({arguments}, {_V6_ARGUMENTS})"
    return store.client.address.qualify(f"SELECT :schema.{call}"), parameters


def _commits_at_once(connection: psycopg.BaseConnection[Any]) -> bool:
    return connection.autocommit and connection.info.transaction_status == TransactionStatus.IDLE


def _check(vendor: str, is_autocommit: bool, advice: str) -> None:
    if vendor != "postgresql":
        raise ValueError(f"connection must be to the journal's PostgreSQL database, not to {vendor}")
    if is_autocommit:
        raise ValueError(f"connection is in autocommit mode outside a transaction. {advice}")
