"""An iterator ends without an error only if there is no more to read."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App
from journal.errors import JournalError


def test_follow_continues_after_a_timeout(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path) as j:
            feed = j.follow(after=0)
            for op_id in "ab":
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(feed), 0.01)
                event = await j.append("s", 1, op_id=op_id)
                assert await anext(feed) == event
        assert await anext(feed, None) is None

    asyncio.run(main())


def test_cancelled_step_loses_no_item(path: Path) -> None:
    app = App(path)

    @app.handler
    def report(number: int) -> None:
        app.publish("progress", number)

    async def check(iterate: Callable[[], AsyncIterator[Any]]) -> None:
        items, seen = iterate(), []
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0):
                seen.append(await anext(items))
        seen += [item async for item in items]
        assert seen
        assert seen == [item async for item in iterate()]

    with contextlib.closing(app):
        app.journal.append("s", 1, op_id="1")
        job = report.submit(1, id="1")
        app.recover()
        asyncio.run(check(app.journal_async.read))
        asyncio.run(check(app.journal_async.log))
        asyncio.run(check(app.jobs_async))
        asyncio.run(check(lambda: job.follow_async("progress")))


def test_iterator_does_not_end_quietly_after_an_error(path: Path) -> None:
    with journal.open(path) as j:
        j.append("s", "text", op_id="1")
    with journal.open(path, events=int) as j:
        for items in [j.read(), j.follow(after=0)] * 2:
            with pytest.raises(JournalError):
                next(items)
