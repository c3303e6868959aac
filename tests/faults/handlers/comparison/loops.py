"""The event loops on which the service can run its worker."""

import asyncio
import importlib
from collections.abc import Callable
from typing import Final

from journal import App

LOOPS: Final = ("background", "asyncio", "uvloop", "eager", "sentry-before", "sentry-after")
"""The first is the worker's own loop, and the others belong to the application. `eager` needs Python 3.12."""


def run_worker(app: App, loop: str, has_started: asyncio.Event, wait: Callable[[], None]) -> None:
    """Run a worker until `wait` returns. The first async handler sets `has_started`."""

    async def start_sentry_later() -> None:
        await has_started.wait()
        start_sentry()

    async def serve() -> None:
        if loop == "eager":
            asyncio.get_running_loop().set_task_factory(vars(asyncio)["eager_task_factory"])
        if loop == "sentry-before":
            start_sentry()
        async with app.worker_async(), asyncio.TaskGroup() as group:
            if loop == "sentry-after":
                group.create_task(start_sentry_later())
            await asyncio.to_thread(wait)
            has_started.set()  # This process may have had no async job left.

    if loop == "background":
        with app.worker():
            wait()
    elif loop == "uvloop":
        importlib.import_module("uvloop").run(serve())
    else:
        asyncio.run(serve())


def start_sentry() -> None:
    """Start Sentry's integrations for asyncio and, by default, for threads. With an empty DSN, it sends nothing."""
    import sentry_sdk
    from sentry_sdk.integrations.asyncio import AsyncioIntegration

    sentry_sdk.init(dsn="", integrations=[AsyncioIntegration()], auto_enabling_integrations=False)
    assert asyncio.get_running_loop().get_task_factory() is not None
    assert sentry_sdk.get_client().get_integration("threading") is not None
