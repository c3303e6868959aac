"""Runs synchronous tests against `AsyncJournal`, using an event loop in another thread."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, Self

import journal
from journal import AsyncJournal


class Loop:
    """An event loop in its own thread. A forked child starts a new one."""

    def __init__(self) -> None:
        self._pid = 0
        self._loop: asyncio.AbstractEventLoop
        self._thread: threading.Thread

    def run(self, start: Callable[[], Awaitable[Any]]) -> Any:
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self._loop = asyncio.new_event_loop()
            self._thread = threading.Thread(target=self._serve, name="loop", daemon=True)
            self._thread.start()
        outcome = _outcome_of(start)
        if threading.current_thread() is self._thread:
            # A callback on the loop's thread, such as a logger, cannot block. Reads finish without suspending.
            value, error = _without_waiting(outcome)
        else:
            future = asyncio.run_coroutine_threadsafe(outcome, self._loop)
            # If a signal arrives just before a wait blocks, its handler runs only after that wait.
            while not future.done():
                concurrent.futures.wait([future], timeout=0.5)
            value, error = future.result()
        if error is not None:
            raise error
        return value

    def _serve(self) -> None:
        while True:
            # These escape from a consumer's task and stop the loop. The test gets them when it awaits the task.
            with contextlib.suppress(KeyboardInterrupt, SystemExit):
                self._loop.run_forever()
                return

    @property
    def thread(self) -> int:
        return self._thread.ident or 0

    def close(self) -> None:
        if self._pid == os.getpid():
            self.run(_cancel_all)
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
            self._loop.close()


async def _outcome_of(start: Callable[[], Awaitable[Any]]) -> tuple[Any, BaseException | None]:
    try:
        return await start(), None
    except BaseException as error:  # A KeyboardInterrupt that escaped the task would stop the loop.
        return None, error


def _without_waiting(coroutine: Coroutine[Any, Any, Any]) -> Any:
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    coroutine.close()
    raise AssertionError("a call from the loop's own thread had to wait")


async def _cancel_all() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


class LoopJournal:
    """An `AsyncJournal` with the blocking methods of `Journal`."""

    def __init__(self, loop: Loop, opened: AsyncJournal) -> None:
        self._loop = loop
        self._journal = opened

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return repr(self._journal).replace("AsyncJournal", "Journal")

    def close(self) -> None:
        self._loop.run(self._journal.close)

    def await_block(self, method: str, name: str, **options: Any) -> None:
        """Enter the block of `consumer` or `projection`, and await its task."""

        async def serve() -> None:
            async with getattr(self._journal, method)(name, **options) as task:
                await task

        self._loop.run(serve)

    def _wait(self, after: int) -> int:
        """Wait for a record on the blocking journal, because only the command line needs this method."""
        return self._journal.sync._wait(after)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._journal, name)
        return self._method(value) if callable(value) else value

    def _method(self, method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **keywords: Any) -> Any:
            async def start() -> Any:
                result = method(*arguments, **keywords)
                is_awaited = inspect.isawaitable(result) and not isinstance(result, AsyncIterator)
                return await result if is_awaited else result

            result = self._loop.run(start)
            if hasattr(result, "__aenter__"):
                return self._enter(result)
            return self._iterate(result) if hasattr(result, "__anext__") else result

        return call

    @contextlib.contextmanager
    def _enter(self, block: contextlib.AbstractAsyncContextManager[Any]) -> Iterator[Any]:
        with contextlib.ExitStack() as stack:
            value = self._loop.run(block.__aenter__)
            stack.push(lambda *error: self._loop.run(lambda: block.__aexit__(*error)))
            yield value

    def _iterate(self, items: AsyncIterator[Any]) -> Iterator[Any]:
        end = object()

        async def step() -> Any:
            return await anext(items, end)

        while (item := self._loop.run(step)) is not end:
            yield item


class AsyncFacade:
    """Opens journals with `journal.open_async` and wraps them in `LoopJournal`."""

    is_async = True

    def __init__(self) -> None:
        self._loop = Loop()

    def open(self, path: Path | str, **options: Any) -> Any:
        async def start() -> AsyncJournal:
            return await journal.open_async(path, **options)

        return LoopJournal(self._loop, self._loop.run(start))

    def close(self) -> None:
        self._loop.close()

    @property
    def thread(self) -> int:
        return self._loop.thread


def blocking(j: Any) -> journal.Journal:
    """Return a `Journal` on the same handle as a journal of either API. It works in the event loop's thread too."""
    return journal.Journal(j._handle)
