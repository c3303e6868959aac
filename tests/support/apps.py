"""Runs one test body against plain functions and against `async def`.

Tests write handlers as coroutine functions and await every call. In the plain variant, the app sees only plain
functions, and nothing that a handler awaits ever yields.
"""

import asyncio
import functools
from collections.abc import Callable
from typing import Any

from journal import App, Retry
from journal.testing import ManualClock
from tests.support.keys import key_in_job

THREE_TRIES = Retry(attempts=3, jitter=False)
DAY = 86_400


class Crash(BaseException):
    """Ends an execution as the death of its process would."""


class Service:
    def __init__(self, location: Any, clock: ManualClock, is_async: bool, **options: Any) -> None:
        self.app = App(location, clock=clock, **options)
        self.clock = clock
        self.is_async = is_async

    def _adapt(self, body: Callable[[Any], Any]) -> Any:
        async def run_async(order: Any) -> Any:
            return await asyncio.to_thread(body, order)

        def run(order: Any) -> Any:
            return body(order)

        return run_async if self.is_async else run

    def _awaitable(self, function: Any) -> Any:
        async def call(*arguments: Any, **options: Any) -> Any:
            return function(*arguments, **options)

        return function if self.is_async else call

    def effect(self, body: Any, lookup: Any = None, **options: Any) -> Any:
        """Declare an effect with the one argument `order`."""
        effect = self.app.effect(**{"name": "charge", "retry": THREE_TRIES, **options})(self._adapt(body))
        if lookup is not None:
            effect.reconcile(self._adapt(lookup))
        return self._awaitable(effect)

    def step(self, body: Any, **options: Any) -> Any:
        return self._awaitable(self.app.step(**{"name": "quote", "retry": THREE_TRIES, **options})(self._adapt(body)))

    def handler(self, function: Any, **options: Any) -> Any:
        @functools.wraps(function, assigned=())
        def run(order: Any) -> Any:
            return self.finish(function(order))

        declare = self.app.handler(**{"name": "fulfil", "retry": THREE_TRIES, **options})
        return declare(function if self.is_async else run)

    def calling(self, *functions: Any, **options: Any) -> Any:
        """Declare a handler that calls each function with its operation, and returns the last result."""

        async def fulfil(order: Any) -> Any:
            return [await function(order) for function in functions][-1]

        return self.handler(fulfil, **options)

    def job(self, *functions: Any) -> Any:
        """Declare such a handler and submit the operation 1 with the ID "a"."""
        return self.call(self.calling(*functions), "submit", 1, id="a")

    def sleep(self, *arguments: Any) -> Any:
        return self._awaitable(self.app.sleep_async if self.is_async else self.app.sleep)(*arguments)

    def wait_for(self, name: str, **options: Any) -> Any:
        return self._awaitable(self.app.wait_for_async if self.is_async else self.app.wait_for)(name, **options)

    def nap(self, _: Any) -> Any:
        return self.sleep("nap", DAY)

    def finish(self, coroutine: Any) -> Any:
        if self.is_async:
            return asyncio.run(coroutine)
        try:
            coroutine.send(None)
        except StopIteration as end:
            return end.value
        raise AssertionError("the plain variant must not yield")

    def call(self, target: Any, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method or its async twin."""
        if self.is_async:
            return asyncio.run(getattr(target, f"{method}_async")(*arguments, **options))
        return getattr(target, method)(*arguments, **options)

    def recover(self, *pauses: float) -> Any:
        """Recover once, or once after each pause."""
        results = []
        for seconds in pauses or [0]:
            self.clock.advance(seconds)
            results.append(self.call(self.app, "recover"))
        return results[-1]

    @property
    def charge_key(self) -> Any:
        """The key of the default effect in the default job."""
        return key_in_job(self.app.journal, "fulfil", "a", "charge")

    def record(self, key: Any) -> Any:
        return self.app.journal.record(key)

    def resolve(self, key: Any, outcome: Any) -> None:
        self.app.journal.resolve(key, outcome, expected_position=self.record(key).position, reason="checked")


Deploy = Callable[..., Service]


def by_order(order: Any) -> Any:
    return order


def status(job: Any) -> tuple[str, str | None]:
    info = job.info()
    return info.status, info.reason
