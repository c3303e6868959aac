"""Closing, signals and closed event loops at awkward moments."""

import asyncio
import signal
import threading
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Accepted, AsyncJournal, Intent
from journal._engine.runtime.threads import ThreadCall, ThreadPool
from journal.errors import JournalUnavailableError
from tests.support.platforms import needs_signals
from tests.support.stubs import RecordingLogger, unused
from tests.support.tasks import AsyncBlockingStub, run_async
from tests.support.threads import BackgroundCall, BlockingStub, wait_for, wait_until


class StopLoopError(SystemExit):
    pass


@pytest.mark.lmdb
def test_concurrent_closes_wait_for_pending_commit(path: Path) -> None:
    flushing, proceed = threading.Event(), threading.Event()

    def slow(*_: object) -> None:
        flushing.set()
        wait_for(proceed)

    async def main() -> None:
        a = await journal.open_async(path, create=True, validate=slow)
        appending = asyncio.create_task(a.append("s", 1, op_id="1"))
        await asyncio.to_thread(wait_for, flushing)
        closings = [
            asyncio.create_task(a.close()),
            asyncio.create_task(a.close()),
            asyncio.create_task(asyncio.to_thread(a.sync.close)),
        ]
        await asyncio.sleep(0.05)
        assert [closing.done() for closing in closings] == [False] * 3
        proceed.set()
        await asyncio.gather(*closings)

        assert (await appending).position == 1
        async with journal.open_async(path) as again:
            assert await again.head() == 1

    run_async(main())


@needs_signals
def test_signal_during_worker_thread_start_does_not_release_intent(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run, start = BlockingStub("m"), ThreadPool.start

    # The loop's own thread raises the signal. One from another thread might not wake a sleeping loop.
    def start_then_signal(pool: ThreadPool, call: ThreadCall) -> None:
        start(pool, call)
        wait_until(lambda: call.is_done or run.count)
        if run.count:
            monkeypatch.setattr(ThreadPool, "start", start)
            signal.raise_signal(signal.SIGUSR1)

    def stop(*_: object) -> None:
        raise StopLoopError

    async def call() -> Any:
        return await a.effect("k", run=run, reconcile=unused())

    async def open_it() -> AsyncJournal:
        return await journal.open_async(path, create=True)

    loop = asyncio.new_event_loop()
    before = signal.signal(signal.SIGUSR1, stop)
    try:
        a = loop.run_until_complete(open_it())
        monkeypatch.setattr(ThreadPool, "start", start_then_signal)
        with pytest.raises(StopLoopError):
            loop.run_until_complete(call())
        run.open()
        assert loop.run_until_complete(call()) == Accepted("m", via="run")
        loop.run_until_complete(a.close())
    finally:
        signal.signal(signal.SIGUSR1, before)
        loop.close()

    assert run.count == 1


def test_effect_of_a_closed_loop_is_reconciled_by_a_waiting_thread(path: Path) -> None:
    async def start() -> AsyncJournal:
        a = await journal.open_async(path, create=True)
        blocker = AsyncBlockingStub()
        tasks.append(asyncio.create_task(a.effect("k", run=blocker.run)))
        await blocker.wait_until_entered()
        return a

    tasks: list[Any] = []
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)  # Its tasks are destroyed while pending.
    with loop.run_until_complete(start()).sync as j:
        waiter = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=lambda: "found"))
        loop.close()

        assert waiter.result() == Accepted("found", "reconcile")


@pytest.mark.lmdb
def test_recovery_cancelled_during_a_shared_commit_withdraws_the_next_intent(path: Path) -> None:
    async def main() -> None:
        async def run() -> str:
            asyncio.get_running_loop().call_soon(recovery.cancel)
            return "done"

        async with journal.open_async(path, create=True) as a:
            await a.append("s", 1, op_id="1")
            recovery = asyncio.create_task(a.recover(0, intents=lambda _: [Intent("a", run), Intent("b", never)]))
            await asyncio.wait([recovery])

    never = unused()
    run_async(main())

    with journal.open(path) as j:
        assert [(record.phase, record.reason) for record in j.effects()] == [
            ("accepted", None),
            ("failed", "not-started"),
        ]
    assert never.count == 0


@pytest.mark.lmdb
def test_effect_cancelled_while_waiting_for_the_writer_starts_nothing(path: Path) -> None:
    async def main() -> None:
        blocker = BlockingStub(None)
        async with journal.open_async(path, create=True, validate=blocker) as a:
            writer = asyncio.create_task(a.append("s", 1, op_id="1"))
            await asyncio.to_thread(blocker.wait_until_entered)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(a.effect("k", run=unused()), 0.01)
            blocker.open()
            await writer

            assert (await a.append("s", 2, op_id="2")).position == 2

    run_async(main())


@pytest.mark.slow
@pytest.mark.postgres
def test_failure_of_a_commit_is_logged_after_its_cancelled_caller_has_left(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.runtime.async_driver._CANCEL_SECONDS", 0)
    logger = RecordingLogger()
    server = BlockingStub(JournalUnavailableError(postgres_url, "no reply"))

    def commit(take_writes: Any, _deadline: float) -> None:
        take_writes()
        server()

    async def main() -> None:
        async with journal.open_async(postgres_url, create=True, logger=logger) as a:
            with mock.patch.object(a._store, "commit", commit):
                append = asyncio.create_task(a.append("s", 1, op_id="1"))
                await asyncio.to_thread(server.wait_until_entered)
                append.cancel()
                await asyncio.wait([append])
                server.open()

                assert append.cancelled()
                await asyncio.to_thread(wait_until, lambda: logger.named("connection_failed"))

    run_async(main())
