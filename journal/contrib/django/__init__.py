"""Use durable jobs in a Django project. Requires the `django` extra.

Add "journal.contrib.django" to `INSTALLED_APPS`. Declare handlers on `get_app()`, create jobs with `submit`, and run
them with `manage.py journal_worker`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any, overload
from uuid import UUID

import msgspec

from journal import App, Handler, Job
from journal._support import django_connections
from journal._support.contexts import context_manager
from journal._support.imports import requiring_extra
from journal.errors import JobNotFoundError

with requiring_extra("django"):
    from asgiref.sync import SyncToAsync
    from django.conf import settings
    from django.core.exceptions import ImproperlyConfigured
    from django.db import connections

from journal._support.generics import R, T
from journal.contrib.django._commits import apply_on_commit
from journal.contrib.django._isolation import ProjectApp

__all__ = ["get_app", "submit"]


@functools.cache
def get_app() -> App:
    """Return the Django project's `App`, on which you declare handlers and effects.

    Configure it in your settings, as in `JOURNAL = {"LOCATION": "shop.journal"}`. The optional key `OPTIONS` is a dict
    of arguments for `App`, such as `mirror`. The optional key `OUTBOX` is described under `submit`.

    Under `manage.py test` and pytest-django, the app instead uses a journal in memory that is emptied after each test,
    and runs one job at a time. `App.override` takes precedence over that.

    As Django does for a request, the app closes broken and expired database connections around each job, each lookup
    that a worker makes, and each function that a consumer of `app.journal` calls. A connection that is open when you
    call `recover`, `check`, or a read model's `wait` or `rebuild` stays open.

    Raises:
        ImproperlyConfigured: The setting is missing, or has a missing or unknown key.
    """
    config = getattr(settings, "JOURNAL", None)
    if not isinstance(config, dict) or not config.get("LOCATION"):
        raise ImproperlyConfigured('settings.JOURNAL has no location; set JOURNAL = {"LOCATION": "shop.journal"}')
    if unknown := sorted(config.keys() - {"LOCATION", "OPTIONS", "OUTBOX"}):
        raise ImproperlyConfigured(f"settings.JOURNAL has unknown keys {unknown}; use LOCATION, OPTIONS and OUTBOX")
    app = ProjectApp(config["LOCATION"], **config.get("OPTIONS", {}))
    app.around_job(lambda _: _fresh_connections())
    app.around_lookup(_fresh_connections)
    return app


@overload
def submit(
    handler: Handler[T, Any, R],
    data: T,
    *,
    id: str | UUID,
    delay: float | timedelta | datetime | None = None,
    using: str = "default",
) -> Job[R]: ...
@overload
def submit(
    handler: Handler[None, Any, R],
    *,
    id: str | UUID,
    delay: float | timedelta | datetime | None = None,
    using: str = "default",
) -> Job[R]: ...
def submit(
    handler: Handler[Any, Any, R],
    data: Any = msgspec.UNSET,
    *,
    id: str | UUID,  # noqa: A002 - as in Handler.submit
    delay: float | timedelta | datetime | None = None,
    using: str = "default",
) -> Job[R]:
    """Submit a job only if the current Django transaction commits. Outside a transaction, submit it at once.

    Use it in place of `handler.submit`, as in `submit(fulfil, order, id=order.id)`. The returned job does not exist
    before the commit.

    If the journal and the Django database are both on PostgreSQL, the job is stored as part of the transaction, so it
    cannot be lost. The journal must then be in that same database. If it is in another, set `"OUTBOX": False` in
    `settings.JOURNAL`.

    With that setting, or without PostgreSQL, the job is submitted just after the commit. A crash in between loses it,
    and so does an exception from an earlier `on_commit` callback.

    Args:
        handler: The `@app.handler` function that the job runs.
        data: The handler's argument. Omit it if the handler has none.
        id: Identifies the job, such as an order number.
        delay: Do not start the job before this much time has passed, in seconds or as a `timedelta`. It can also be a
            `datetime` with a time zone.
        using: The alias of the Django database that has the transaction.

    Raises:
        InvalidOperationError: The value cannot be stored. This is raised by the call, and not after the commit.
    """
    connection = connections[using]
    if connection.get_autocommit():
        return handler.submit(data, id=id, delay=delay)
    opener = handler._opener  # noqa: SLF001 - private to users
    is_postgres = connection.vendor == "postgresql" and opener.get().handle.store.is_remote
    if is_postgres and settings.JOURNAL.get("OUTBOX", True):
        return handler.submit(data, id=id, delay=delay, connection=connection)
    job = handler.job(id)
    if _is_taken(job):  # Nothing is added, and a different value is refused while the transaction can roll back.
        return handler.submit(data, id=id, delay=delay)
    apply_on_commit(opener, connection, handler._entries_for([(id, handler._input(data))], delay))  # noqa: SLF001 - private to users
    return job


def _is_taken(job: Job[Any]) -> bool:
    try:
        job.info()
    except JobNotFoundError as error:
        return error.reason == "expired"
    return True


@context_manager
def _fresh_connections() -> Iterator[None]:
    clean_up: Any = _close_old_connections
    with contextlib.suppress(RuntimeError):
        asyncio.get_running_loop()
        # The async ORM's connections belong to this executor's thread, which runs calls in order.
        clean_up = functools.partial(SyncToAsync.single_thread_executor.submit, _close_old_connections)
    clean_up()
    try:
        yield
    finally:
        clean_up()


def _close_old_connections() -> None:
    for connection in connections.all(initialized_only=True):
        django_connections.close_if_old(connection)
