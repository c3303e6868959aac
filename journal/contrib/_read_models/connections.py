"""Ownership of the result of a read model's `connect`. Only the owner may commit and close it.

- A scoped session belongs to the application. The library works in a new session from the same factory.
- A Django connection belongs to the caller if it was open when the call began. See `django_connections`.
- Anything else belongs to the library.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

from journal._base.support import django_connections
from journal._base.support.imports import is_instance

_FLUSHES_MAX: Final = 100
"""As in SQLAlchemy's `Session.commit`."""


@dataclass(frozen=True)
class ModelConnection:
    """The connection for one transaction of a read model.

    Attributes:
        db: The connection or session that the application's functions receive.
        scoped_session: The scoped session whose factory has made `db`, or `None`.
    """

    db: Any
    scoped_session: Any = None

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        """Surround a function of the application, so that it acts as it would in a transaction of its own."""
        if not _is_session(self.db):
            yield
            return
        # Objects from an earlier event can be stale. For example, a collection still lists its deleted members.
        self.db.expunge_all()
        with self._as_current_session():
            yield

    @contextlib.contextmanager
    def _as_current_session(self) -> Iterator[None]:
        """Point the scoped session at `db`, so that code such as `Model.query` takes part in the transaction."""
        if self.scoped_session is None:
            yield
            return
        registry = self.scoped_session.registry
        callers_session = registry() if registry.has() else None
        registry.set(self.db)
        try:
            yield
        finally:
            if callers_session is None:
                registry.clear()
            else:
                registry.set(callers_session)

    async def flush(self) -> None:
        """Write all of a session's changes, including those that its listeners make during a flush."""
        if not _is_session(self.db) or not self.db.in_transaction():  # `Tables` reports an ended transaction.
            return
        for _ in range(_FLUSHES_MAX):
            await resolved(self.db.flush())
            has_changes = self.db.new or self.db.dirty or self.db.deleted
            if not has_changes:
                return
        raise RuntimeError(f"the session still has changes after {_FLUSHES_MAX} flushes. Check its flush listeners.")


async def acquire(stack: contextlib.AsyncExitStack, connect: Callable[[], Any], *, is_async: bool) -> ModelConnection:
    """Get a connection from `connect`. The stack closes it or gives it back, if it belongs to the library."""
    # Calling a scoped session would return the caller's session, which looks like any other.
    db: Any = connect if _is_scoped_session(connect) else connect()
    if is_async:
        db = await resolved(db)
    elif inspect.iscoroutine(db):
        db.close()
        raise unsupported(db)
    elif _needs_async_with(db):
        raise unsupported(db)

    if is_instance(db, "sqlalchemy.ext.asyncio", "AsyncConnection") and db.sync_connection is not None:
        stack.push_async_callback(db.close)  # It was awaited, and can't be started again by entering it.
        return ModelConnection(db)

    if is_instance(db, "sqlite3", "Connection"):
        stack.callback(db.close)  # Its own context manager would leave it open.
        return ModelConnection(db)

    db = await enter(stack, db)
    if _is_scoped_session(db):
        if is_async != is_instance(db, "sqlalchemy.ext.asyncio", "async_scoped_session"):
            raise unsupported(db)
        session = await enter(stack, db.session_factory())
        # If the factory is bound to the caller's connection, as in many tests, a rollback must undo only our work.
        getattr(session, "sync_session", session).join_transaction_mode = "create_savepoint"
        return ModelConnection(session, scoped_session=db)

    if django_connections.is_connection(db) and not is_async:  # `Tables` refuses it for an `async def`.
        if django_connections.is_in_callers_transaction(db):
            raise RuntimeError(
                "a read model commits its own transactions, but this Django connection is already in one. "
                "Call rebuild() outside transaction.atomic(). In a test, use TransactionTestCase."
            )
        stack.callback(django_connections.close_if_old, db)

    return ModelConnection(db)


def unsupported(db: object) -> TypeError:
    """Return the error for a result of `connect` that doesn't suit the read model's function."""
    return TypeError(
        f"connect returned {type(db).__name__}. A plain function needs a blocking connection or session of sqlite3, "
        "psycopg, SQLAlchemy or Django, and an `async def` needs an asyncio one of psycopg or SQLAlchemy."
    )


async def resolved(result: Any) -> Any:
    """Return the result of a call that may be plain or async."""
    return await result if inspect.iscoroutine(result) else result


async def enter(stack: contextlib.AsyncExitStack, value: Any) -> Any:
    """Enter a plain or async context manager. Return any other value as it is."""
    if _needs_async_with(value):
        return await stack.enter_async_context(value)
    return stack.enter_context(value) if isinstance(value, contextlib.AbstractContextManager) else value


def _needs_async_with(value: object) -> bool:
    is_async = isinstance(value, contextlib.AbstractAsyncContextManager)
    return is_async and not isinstance(value, contextlib.AbstractContextManager)


def _is_session(db: object) -> bool:
    return is_instance(db, "sqlalchemy.orm", "Session") or is_instance(db, "sqlalchemy.ext.asyncio", "AsyncSession")


def _is_scoped_session(value: object) -> bool:
    is_blocking = is_instance(value, "sqlalchemy.orm", "scoped_session")
    return is_blocking or is_instance(value, "sqlalchemy.ext.asyncio", "async_scoped_session")
