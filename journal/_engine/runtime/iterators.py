"""Iterators that end without an error only if there is no more to read.

A generator does not fit: after an exception or a cancellation, it looks as if it had reached its end.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable, Iterator
from typing import NoReturn

from journal._base.support.generics import T
from journal._engine.runtime.threads import running_loop


class Items(Iterator[T]):
    """Yields the items of another iterator. Once that has raised an exception, each further step raises it again."""

    def __init__(self, items: Iterator[T]) -> None:
        self._items = items
        self._error: BaseException | None = None

    def __next__(self) -> T:
        if self._error is not None:
            raise self._error
        try:
            return next(self._items)
        except StopIteration:
            raise
        except BaseException as error:
            self._error = error
            raise

    def close(self) -> None:
        """Close the underlying generator, if there is one."""
        if isinstance(self._items, Generator):
            self._items.close()


class FiniteItems(Items[T]):
    """Has no truth value, because `if j.read(stream):` would be true for an empty stream too.

    The iterator of `follow` never runs out, so `if subscription:` can only be a test for `None`, and stays allowed.
    """

    def __bool__(self) -> NoReturn:
        raise TypeError(
            "this iterator has no truth value, because it can't tell whether it is empty until you read it. "
            "Test list(items) instead, or next(items, None) if you only need the first."
        )


class AsyncItems(AsyncIterator[T]):
    """Yields the items of each `next_page()` until that is `None`. A call that was cancelled or failed is repeated."""

    def __init__(self, next_page: Callable[[], Awaitable[Iterable[T] | None]]) -> None:
        self._next_page = next_page
        self._items: deque[T] = deque()
        self._has_ended = False
        # Without the lock, a second task could call `next_page` while the first is still awaiting it. Both
        # could get the same page, and its items would be yielded twice.
        self._lock = asyncio.Lock()

    async def __anext__(self) -> T:
        while not self._items and not self._has_ended:
            async with self._lock:
                page = () if self._items else await self._next_page()
                self._has_ended |= page is None
                self._items.extend(page or ())
        if self._has_ended:
            raise StopAsyncIteration
        return self._items.popleft()

    def __await__(self) -> NoReturn:
        raise TypeError(
            "this call returns an iterator, which can't be awaited. "
            "Use `async for item in ...` instead, or `[item async for item in ...]` to get a list."
        )

    async def aclose(self) -> None:
        """End the iteration."""
        self._has_ended = True


class _FiniteAsyncItems(AsyncItems[T]):
    """Has no truth value, like `FiniteItems`."""

    def __bool__(self) -> NoReturn:
        raise TypeError(
            "this iterator has no truth value, because it can't tell whether it is empty until you read it. "
            "Test [item async for item in items] instead, or await anext(items, None) if you only need the first."
        )


def shielded_items(pages: AsyncIterator[Iterable[T]]) -> AsyncIterator[T]:
    """Yield the items of pages that cannot be read twice, and that never wait for new data.

    A page is still read if its step is cancelled, and the next step gets it. An exception is raised again at each step.
    """
    reading: asyncio.Task[Iterable[T] | None] | None = None

    async def read() -> Iterable[T] | None:
        return await anext(pages, None)

    async def next_page() -> Iterable[T] | None:
        nonlocal reading
        if reading is None:
            reading = running_loop().create_task(read(), name="journal-read")
            reading.add_done_callback(lambda task: task.cancelled() or task.exception())  # There may be no next step.
        await asyncio.wait([reading])
        page = reading.result()
        reading = None
        return page

    return _FiniteAsyncItems(next_page)
