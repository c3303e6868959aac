"""Makes the same calls on a `Journal` and an `AsyncJournal`."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import journal
from journal import Committed, Intent

Call = Callable[..., Any]


def receipt(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("receipt"), lambda: "sent")]


@contextlib.contextmanager
def opened(url: str, is_async: bool, **options: Any) -> Iterator[Call]:
    """Yield a function that calls a method of a `Journal` or an `AsyncJournal`, and collects what `read` yields."""

    async def complete(result: Any) -> Any:
        return [item async for item in result] if isinstance(result, AsyncIterator) else await result

    def call(method: str, *arguments: Any, **keywords: Any) -> Any:
        if method.startswith("store."):
            return getattr(j.store, method.removeprefix("store."))(*arguments, **keywords)
        result = getattr(j, method)(*arguments, **keywords)
        if is_async:
            return runner.run(complete(result))
        return list(result) if method == "read" else result

    with asyncio.Runner() as runner:
        j = (
            runner.run(complete(journal.open_async(url, create=True, **options)))
            if is_async
            else journal.open(url, create=True, **options)
        )
        try:
            yield call
        finally:
            call("close")
