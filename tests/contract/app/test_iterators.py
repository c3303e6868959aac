"""The async iterators of an app."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

from journal import App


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
