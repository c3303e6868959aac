"""What surrounds the functions that a consumer calls."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from journal import App, Committed, Intent, Retry
from journal._core.consumers.ownership import OwnedCursor
from journal._core.requests import Callback, Steps
from tests.support.stubs import RecordingLogger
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

        async with journal.open_async(path) as j:
            event = await j.append("s", 1, op_id="1")
            mail = Intent("mail", run=send, idempotent="forever", permanent=(Exception,))
            consumer = asyncio.create_task(
                j.consume("mail", start="beginning", intents=lambda _: [mail], retry=FAST, concurrency=concurrency)
            )
            await j.wait_for_cursor("mail", event.position)
            consumer.cancel()
            await asyncio.wait([consumer])
            assert consumer.cancelled()
        assert sent == ["mail"]

    asyncio.run(main())


@pytest.mark.parametrize("api", ["sync", "async"])
def test_hooks_of_an_app_apply_to_its_read_model(path: Path, api: str) -> None:
    app, local, positions = App(path), threading.local(), [0]
    reported: list[tuple[type, object]] = []
    app.on_error(lambda error, job: reported.append((type(error.__cause__), job)))

    @app.around_lookup
    @contextlib.contextmanager
    def connect() -> Iterator[None]:
        local.database = positions
        yield
        del local.database

    def apply(events: list[Committed]) -> None:
        if not reported:
            raise asyncio.CancelledError
        local.database.append(events[-1].position)

    def project() -> None:
        if api == "sync":
            app.journal.project("view", apply=apply, checkpoint=lambda: local.database[-1], retry=FAST)
        else:
            asyncio.run(
                app.journal_async.project("view", apply=apply, checkpoint=lambda: local.database[-1], retry=FAST)
            )

    with contextlib.closing(app):
        event = app.journal.append("s", 1, op_id="1")
        consumer = BackgroundCall(project)
        app.journal.wait_for_cursor("view", event.position)
    consumer.result()
    assert reported == [(asyncio.CancelledError, None)]


def test_closing_under_a_busy_consumer_is_not_a_failure(path: Path) -> None:
    logger, reported = RecordingLogger(), []
    app = App(path, logger=logger)
    app.on_error(lambda error, _: reported.append(error))

    def intents(_: Committed) -> list[Intent]:
        BackgroundCall(app.close).result()
        return [Intent("mail", run=list, reconcile=lambda: None)]

    app.journal.append("s", 1, op_id="1")
    app.journal.consume("mail", intents=intents, start="beginning")
    assert reported == []
    assert "consumer_failed" not in repr(logger.lines)


@pytest.mark.parametrize("cancellations", [1, 2])
@pytest.mark.parametrize("moment", ["consume", "enter", "exit"])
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
        if moment == "consume":  # Without `start`, the consumer ends with an error.
            await j.consume("mail", intents=lambda _: [])
        async with j.consumer("mail", intents=lambda _: [], start="end" if moment == "exit" else None):
            pass

    async def main() -> None:
        async with journal.open_async(path) as j:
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
