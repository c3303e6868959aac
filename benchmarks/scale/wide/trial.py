"""Run one script with either `Journal` or `AsyncJournal`, and time its stages.

A script is a coroutine. With `Journal` it never suspends, and runs without an event loop, as blocking code would.
"""

import asyncio
import gc
import inspect
import logging
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import journal
from benchmarks.scale.wide.models import Inputs, Model
from tests.support import postgres

SYNC, ASYNC = "`Journal`", "`AsyncJournal`"
WAIT_SECONDS = 300


class Row(NamedTuple):
    """The labels of one measurement."""

    feature: str
    call: str
    interface: str
    model: str


class Seconds(NamedTuple):
    """How long a measurement took, and how much CPU time this process used for it."""

    elapsed: float
    cpu: float


@dataclass
class Trial:
    """One run of a script on a new journal. `directory` is for other files, such as logs and backups."""

    location: str
    directory: Path
    interface: str
    model: Model
    size: int
    inputs: Inputs
    seconds: dict[Row, Seconds] = field(default_factory=dict)

    @property
    def is_on_postgres(self) -> bool:
        """Whether the journal is on PostgreSQL rather than LMDB."""
        return self.location.startswith("postgresql:")

    def run(self, script: Callable[["Trial"], Coroutine[Any, Any, None]]) -> None:
        """Run a script, which fills `seconds`."""
        if self.interface == ASYNC:
            asyncio.run(script(self))
            return
        with suppress(StopIteration):
            script(self).send(None)
            raise RuntimeError(f"{script.__module__} needs an event loop, although it uses a blocking journal")

    @contextmanager
    def timed(self, feature: str, call: str, interface: str | None = None) -> Iterator[None]:
        """Time a block. It doesn't pay for collecting the garbage of earlier blocks."""
        gc.freeze()
        try:
            started, cpu_before = time.perf_counter(), time.process_time()
            yield
            row = Row(feature, call, interface or self.interface, self.model.name)
            self.seconds[row] = Seconds(time.perf_counter() - started, time.process_time() - cpu_before)
        finally:
            gc.unfreeze()

    @asynccontextmanager
    async def opened(self, **options: Any) -> AsyncIterator[Any]:
        """Open the journal with empty caches."""
        open_journal: Any = journal.open_async if self.interface == ASYNC else journal.open
        options.setdefault("events", self.model.order)
        async with entered(open_journal(self.location, create=True, **options)) as j:
            yield j

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[Any]:
        """Open a connection of the application's own to the journal's database."""
        import psycopg

        url = self.location.partition("?")[0]
        connecting = psycopg.AsyncConnection.connect(url) if self.interface == ASYNC else postgres.connect(url)
        async with entered(await done(connecting)) as connection:
            yield connection

    async def call_blocking(self, call: Callable[[], Any]) -> Any:
        """Call a method that blocks, in a thread if the journal is an `AsyncJournal`."""
        return await asyncio.to_thread(call) if self.interface == ASYNC else call()

    def effect(self, run: Callable[[], Any]) -> Callable[[], Any]:
        """Return an instant function as an effect, which is `async def` for an `AsyncJournal`."""

        async def run_async() -> Any:
            return run()

        return run_async if self.interface == ASYNC else run

    def returning(self, value: Any) -> Callable[[], Any]:
        """Return an effect that only returns a value."""
        return self.effect(lambda: value)


async def done(result: Any) -> Any:
    """Return the result of a call of either journal."""
    is_awaited = inspect.isawaitable(result) and not isinstance(result, AsyncIterator)
    return await result if is_awaited else result


async def listed(items: Any) -> list[Any]:
    """Return the items of an iterator of either journal."""
    return [item async for item in items] if hasattr(items, "__aiter__") else list(items)


@asynccontextmanager
async def entered(manager: Any) -> AsyncIterator[Any]:
    """Enter a context manager of either journal."""
    if hasattr(manager, "__aenter__") and not isinstance(manager, journal.Journal):
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value


async def until(trial: Trial, what: str, condition: Callable[[], bool]) -> None:
    """Poll for a condition, and end the run if it doesn't come true."""
    sleep: Callable[[float], Any] = asyncio.sleep if trial.interface == ASYNC else time.sleep
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition() and time.monotonic() < deadline:
        await done(sleep(0.002))
    expect(what, condition(), expected=True)


def silent_logger() -> logging.Logger:
    """Return a logger for a script whose effects fail on purpose."""
    return logging.Logger("failures", logging.CRITICAL)  # noqa: LOG001 - not part of the hierarchy


def expect(what: str, found: object, expected: object) -> None:
    """End the run if a stage has not done its work, which would only make it look fast."""
    if found != expected:
        raise RuntimeError(f"{what}: expected {expected}, but found {found}")
