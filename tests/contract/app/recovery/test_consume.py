"""Consumers of an app's journal."""

import asyncio
import contextlib
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Committed, Intent, Journal, errors
from tests.support.stubs import Stub
from tests.support.threads import BackgroundCall


def mail(send: Callable[[str], object], effect: str = "mail") -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key(effect), lambda: send(event.op_id))]


def order(j: Journal, op_id: str) -> int:
    return j.append("orders", 1, op_id=op_id).position


def order_around_a_storage_failure(app: App, path: Path) -> None:
    app.journal.wait_for_cursor("mail", order(app.journal, "1"))
    shutil.copy(path / "data.mdb", path / "copy")
    (path / "copy").replace(path / "data.mdb")
    with pytest.raises(errors.JournalClosedError):
        order(app.journal, "2")
    app.journal.wait_for_cursor("mail", order(app.journal, "2"))


@pytest.mark.slow
@pytest.mark.lmdb
@pytest.mark.not_on("win32", reason="an open file cannot be replaced")
@pytest.mark.parametrize("is_async", [False, True])
def test_consumer_of_an_app_outlasts_a_storage_failure_and_ends_with_the_app(path: Path, is_async: bool) -> None:
    sent: list[str] = []
    options: dict[str, Any] = {"intents": mail(sent.append), "start": "beginning"}
    with contextlib.closing(App(path)) as app:
        if is_async:
            call = BackgroundCall(lambda: asyncio.run(app.journal_async.consume("mail", **options)))
        else:
            call = BackgroundCall(lambda: app.journal.consume("mail", **options))
        order_around_a_storage_failure(app, path)

    assert (call.result(), sent) == (None, ["1", "2"])
    journal.open(path).close()  # This would raise if the consumer had opened the app again.


@pytest.mark.slow
@pytest.mark.lmdb
@pytest.mark.not_on("win32", reason="an open file cannot be replaced")
@pytest.mark.parametrize("is_async", [False, True])
def test_block_of_an_app_outlasts_a_storage_failure(path: Path, is_async: bool) -> None:
    sent: list[str] = []

    async def serve_async() -> bool:
        async with app.journal_async.consumer("mail", intents=mail(sent.append)) as task:
            await asyncio.to_thread(order_around_a_storage_failure, app, path)
        return task.done()

    with contextlib.closing(App(path)) as app:
        if is_async:
            assert asyncio.run(serve_async())
        else:
            with app.journal.consumer("mail", intents=mail(sent.append)) as future:
                order_around_a_storage_failure(app, path)
            assert future.done()

    assert sent == ["1", "2"]


@pytest.mark.parametrize("has_app", [False, True])
def test_task_that_starts_after_close_returns(has_app: bool) -> None:
    async def main() -> None:
        j = App(":memory:").journal_async if has_app else await journal.open_async(":memory:")
        consuming = j.consume("mail", intents=mail(Stub()))
        await j.close()
        await asyncio.wait_for(consuming, 10)

    asyncio.run(main())
