"""Advances and closes the iterators that `intents` and handlers return, which may be asynchronous."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Collection, Generator, Iterator, Mapping
from typing import Final

from recovery.commands import Execute
from recovery.intents import Intent
from recovery.requests import Callback

_NESTING_MAX: Final = 3
"""How deep to look for intents in a generator's return value, which may contain itself."""
_RETURNED_INTENTS: Final = (
    "a generator has returned intents instead of yielding them, so they would never run. Replace `return items` with "
    "`yield from items`, or `return intent` with `yield intent`, and put a plain `return` on the next line."
)


def next_item(iterator: Iterator[object] | AsyncIterator[object] | None, default: object, event: object) -> Callback:
    """Return the request for the next item of an event's iterator, or for `default` at its end."""
    return Callback(_next_async if isinstance(iterator, AsyncIterator) else _next, (iterator, default), event=event)


def closing(generator: Generator[object] | AsyncGenerator[object]) -> Callback:
    """Return the request that closes a generator, even if the caller has been cancelled."""
    if isinstance(generator, AsyncGenerator):
        return Callback(_close_async, (generator,), is_cleanup=True)
    return Callback(generator.close, (), is_cleanup=True)


def _next(iterator: Iterator[object], default: object) -> object:
    """Act like `next`, but raise if a generator returns intents. It may return other values, for `yield from`."""
    try:
        return next(iterator)
    except StopIteration as end:
        returned = end.value
    if returned is not None and _may_hold_intents(returned):
        raise TypeError(_RETURNED_INTENTS)
    return default


def _may_hold_intents(value: object, depth: int = 0) -> bool:
    # We can't look into an iterator without running the application's code, and it may never end.
    if isinstance(value, (Intent, Execute, Iterator, AsyncIterator)):
        return True
    if depth == _NESTING_MAX or isinstance(value, (str, bytes)) or not isinstance(value, Collection):
        return False
    items = value.values() if isinstance(value, Mapping) else value
    return any(_may_hold_intents(item, depth + 1) for item in items)


# Unlike `anext` and `aclose`, these two are coroutine functions, so the driver needs no thread for them.
async def _next_async(iterator: AsyncIterator[object], default: object) -> object:
    return await anext(iterator, default)


async def _close_async(generator: AsyncGenerator[object]) -> None:
    await generator.aclose()
