"""What surrounds the functions that a consumer calls."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Retry
from journal._base.primitives.requests import Callback, Steps
from journal._engine.consumers.progress.ownership import OwnedCursor
from tests.support.consumers import run_consumer
from tests.support.cursors import delete_running_cursor
from tests.support.stubs import RecordingLogger, Stub
from tests.support.threads import BackgroundCall

FAST = Retry(initial=0.01)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_continues_after_awaiting_a_cancelled_task(path: Path, concurrency: int) -> None:
    async def main() -> None:
        logins, sent = [asyncio.create_task(asyncio.Event().wait())], []
        logins[0].cancel()

        async def send() -> None:
            if logins:
                await logins.pop()
            sent.append("mail")

        async with journal.open_async(path, create=True) as j:
            event = await j.append("s", 1, op_id="1")
            mail = Intent("mail", run=send, idempotent="forever", permanent=(Exception,))
            async with j.consumer(
                "mail", start="beginning", intents=lambda _: [mail], retry=FAST, concurrency=concurrency
            ) as consumer:
                await j.wait_for_cursor("mail", event.position)
                consumer.cancel()
                await asyncio.wait([consumer])
            assert consumer.cancelled()
        assert sent == ["mail"]

    asyncio.run(main())


@pytest.mark.parametrize("cancellations", [1, 2])
@pytest.mark.parametrize("moment", ["enter", "await", "exit"])
def test_only_a_second_cancellation_leaves_the_cleanup_behind(
    path: Path, monkeypatch: pytest.MonkeyPatch, moment: str, cancellations: int
) -> None:
    is_releasing, may_release, has_released = asyncio.Event(), asyncio.Event(), asyncio.Event()
    release = OwnedCursor.release

    def release_slowly(cursor: OwnedCursor) -> Steps[None]:
        is_releasing.set()
        yield Callback(may_release.wait, ())
        yield from release(cursor)
        has_released.set()

    async def serve(j: journal.AsyncJournal) -> None:
        start: Any = None if moment == "enter" else "end"  # Without `start`, the consumer ends with an error.
        async with j.consumer("mail", intents=lambda _: [], start=start) as consumer:
            if moment == "await":  # The consumer ends with an error again, but only after it has started.
                await asyncio.to_thread(delete_running_cursor, j.sync, "mail")
                await consumer

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.append("s", 1, op_id="1")
            task = asyncio.create_task(serve(j))
            await is_releasing.wait()
            for _ in range(cancellations):
                task.cancel()
                for _ in range(10):
                    await asyncio.sleep(0)
            has_left = task.done()
            may_release.set()
            await has_released.wait()
            await asyncio.wait([task])
            assert (has_left, task.cancelled()) == (cancellations == 2, True)

    monkeypatch.setattr(OwnedCursor, "release", release_slowly)
    asyncio.run(main())


def test_projection_continues_after_its_function_raises_a_cancellation(open_journal: Callable[..., Journal]) -> None:
    reported: list[BaseException] = []
    applied: list[Committed] = []
    j = open_journal(on_error=reported.append)
    event = j.append("s", 1, op_id="1")
    apply = Stub(asyncio.CancelledError(), applied.extend)

    with j.projection("view", apply=apply, checkpoint=lambda: len(applied), retry=FAST):
        j.wait_for_cursor("view", event.position)

    assert [type(error.__cause__) for error in reported] == [asyncio.CancelledError]


def test_closing_under_a_busy_consumer_is_not_a_failure(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.consumers.control._STOP_SECONDS", 0.05)  # `close` waits this long in vain.
    logger = RecordingLogger()
    reported: list[BaseException] = []
    j = journal.open(path, create=True, logger=logger, on_error=reported.append)

    def intents(_: Committed) -> list[Intent]:
        BackgroundCall(j.close).result()
        return [Intent("mail", run=list, reconcile=lambda: None)]

    j.append("s", 1, op_id="1")
    run_consumer(j, "mail", intents=intents, start="beginning")

    assert reported == []
    assert logger.named("consumer_failed") == []
