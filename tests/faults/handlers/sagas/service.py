"""The app that runs the sagas, and its worker process."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest import mock

from journal import App, Cancelled, EffectFailedError, Retry, WaitTimeoutError
from journal._core.effects import outcomes
from tests.faults.handlers.branches import in_threads
from tests.faults.handlers.sagas.programs import generate
from tests.faults.handlers.sagas.provider import Declined, Provider
from tests.support.processes import send_to_parent

AT_ONCE: Final = 30
"""How many sagas are unfinished at a time."""
RETRY: Final = Retry(attempts=20, initial=0.02, maximum=0.2)
FAILURES: Final = (EffectFailedError, TimeoutError, WaitTimeoutError)


class Site(NamedTuple):
    """The journal, the directory of the provider's record, and the seed of the sagas."""

    location: str
    directory: Path
    seed: int


class Bug(Exception):
    """An exception from a handler's own code, after which the job is retried."""


class Service:
    """Each job's operation and ID are the number of its saga."""

    def __init__(self, site: Site) -> None:
        self._seed = site.seed
        self.provider = provider = Provider(site.directory)
        self.app = app = App(site.location, concurrency=AT_ONCE, grace=0)
        self._functions: dict[str, Any] = {}
        self._declare(app.effect, "book", partial(provider.perform, "booked"))
        self._declare(
            app.effect, "reserve", partial(provider.perform, "booked", deduplicates=True), idempotent="forever"
        )
        self._declare(app.effect, "undo", partial(provider.perform, "undone"))
        self._declare(app.step, "check", partial(provider.perform, "checked"))
        for name in ("book", "book_async", "undo", "undo_async"):
            self._functions[name].reconcile(lambda job: provider.look_up(job))  # noqa: PLW0108 - named

        @app.handler(retry=RETRY, cleanup=["undo", "undo_async"], permanent=FAILURES)
        def plain_saga(job: str) -> None:
            self._load(job)()

        @app.handler(retry=RETRY, cleanup=["undo", "undo_async"], permanent=FAILURES)
        async def async_saga(job: str) -> None:
            await self._load(job)()

        self.handlers: dict[bool, Any] = {False: plain_saga, True: async_saga}

    def _declare(self, decorator: Any, name: str, action: Callable[[str, str, str], str], **options: Any) -> None:
        def plain(job: str, item: str, seconds: float, fault: str) -> str:
            time.sleep(seconds / 2)
            try:
                return action(job, item, fault)
            finally:
                time.sleep(seconds / 2)

        async def coroutine(job: str, item: str, seconds: float, fault: str) -> str:
            await asyncio.sleep(seconds / 2)
            try:
                return action(job, item, fault)
            finally:
                await asyncio.sleep(seconds / 2)

        for twin, function in ((name, plain), (f"{name}_async", coroutine)):
            self._functions[twin] = decorator(name=twin, retry=RETRY, permanent=Declined, **options)(function)

    def _load(self, job: str) -> Any:
        def raise_once(name: str) -> None:
            if self.provider.is_first_try("raised", job, name):
                raise Bug

        names = {
            **{name: partial(function, job) for name, function in self._functions.items()},
            "app": self.app,
            "asyncio": asyncio,
            "contextlib": contextlib,
            "Cancelled": Cancelled,
            "FAILURES": FAILURES,
            "in_threads": in_threads,
            "raise_once": raise_once,
        }
        exec(compile(generate(self._seed, int(job)).source, f"<saga {job}>", "exec"), names)
        return names["handle"]


def work(site: Site, *, has_bug: bool) -> None:
    """Run a worker until it is killed. With `has_bug`, a lost reply counts as a permanent failure."""
    if has_bug:
        mock.patch.object(outcomes, "classify", return_value="permanent").start()
    with Service(site).app.worker():
        send_to_parent("started")
        signal.pause()
