"""Opening and closing an `AsyncJournal`."""

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, AsyncJournal, EffectUnresolvedError
from journal.errors import EffectInFlightError, JournalClosedError, JournalUsageError
from tests.support.stubs import unused
from tests.support.tasks import AsyncBlockingStub, ObservedCoroutine, run_async
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall

each_style = pytest.mark.parametrize("style", ["plain", "coroutine", "awaitable"])


def spawn(coroutine: Any) -> asyncio.Task[Any]:
    return asyncio.get_running_loop().create_task(coroutine)


# Opening


@pytest.mark.parametrize("is_late", [False, True])
def test_cancelled_open_leaks_no_handle(path: Path, *, is_late: bool) -> None:

    async def main(step: int) -> bool:
        remaining = [step]

        def suspended(future: Any) -> None:
            remaining[0] -= 1
            if remaining[0] == -1 and is_late:
                future.add_done_callback(lambda _: task.cancel())
            elif remaining[0] == -1:
                task.cancel()

        async def opening() -> AsyncJournal:
            return await journal.open_async(path, create=True)

        task = asyncio.Task(ObservedCoroutine(opening(), suspended))
        try:
            opened = await task
        except asyncio.CancelledError:
            async with journal.open_async(path) as a:
                assert await a.head() == 0
            return True
        await opened.close()
        return False

    steps = [run_async(main(step)) for step in range(4)]

    assert steps == sorted(steps, reverse=True)
    assert steps[0]
    assert not steps[-1]


@pytest.mark.lmdb
def test_open_errors_are_raised_on_await(path: Path) -> None:

    async def main() -> None:
        opening = journal.open_async(path)
        with pytest.raises(FileNotFoundError):
            await opening
        with pytest.raises(ValueError, match="wait_timeout"):
            await journal.open_async(path, wait_timeout=-1)
        async with journal.open_async(path, create=True) as a:
            with pytest.raises(JournalUsageError):
                await journal.open_async(path)
            with pytest.raises(JournalUsageError):
                journal.open(path)
            assert repr(a) == f"<AsyncJournal {str(path)!r}>"
        assert repr(a) == f"<AsyncJournal {str(path)!r} (closed)>"
        async with await journal.open_async(path) as again:
            assert again.path == str(path)

    run_async(main())


def test_methods_raise_after_close(path: Path) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True)
        await a.close()
        await a.close()
        await asyncio.to_thread(a.sync.close)
        calls: list[Callable[[], Any]] = [
            lambda: a.append("s", 1, op_id="1"),
            lambda: a.effect("k", run=unused(), reconcile=unused()),
            lambda: a.run_effect("k", unused()),
            lambda: a.step("k", unused()),
            lambda: a.get_effect("k"),
            lambda: a.recover(0, intents=unused()),
            lambda: asyncio.to_thread(a.store.stats),
            lambda: asyncio.to_thread(a.store.verify),
            lambda: asyncio.to_thread(a.admin.status),
            a.head,
        ]
        for call in calls:
            with pytest.raises(JournalClosedError):
                await call()
        for iterate in (a.read, a.effects):
            with pytest.raises(JournalClosedError):
                iterate()
        with pytest.raises(JournalClosedError):
            async with a:
                pytest.fail("a closed journal was entered")

    run_async(main())


# Close timeout


@pytest.mark.parametrize("style", ["coroutine", "awaitable"])
def test_close_cancels_async_run_after_timeout(path: Path, style: str) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True, wait_timeout=0.05)
        blocker = AsyncBlockingStub(style)
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        await a.close()

        with pytest.raises(asyncio.CancelledError):
            await owner
        assert blocker.cancelled_count == 1
        async with journal.open_async(path) as again:
            assert [event.phase for event in await asyncio.to_thread(again.store.history, "k")] == [
                "intent",
                "released",
            ]
            outcome = await again.effect("k", run=unused(), reconcile=lambda: "found")
            assert outcome == Accepted("found", "reconcile")

    run_async(main())


def test_blocked_sync_run_stays_in_flight_after_close(path: Path) -> None:
    """The thread cannot be stopped and may still perform the effect."""
    blocker = AsyncBlockingStub("plain")

    async def main() -> None:
        a = await journal.open_async(path, create=True, wait_timeout=0.05)
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        await a.close()
        with pytest.raises(EffectUnresolvedError):
            await owner
        async with journal.open_async(path, wait_timeout=0.05) as again:
            with pytest.raises(EffectInFlightError) as caught:
                await again.effect("k", run=unused(), reconcile=unused())
            assert caught.value.pid == os.getpid()
            assert [event.phase for event in await asyncio.to_thread(again.store.history, "k")] == ["intent"]
        blocker.open()
        async with journal.open_async(path, wait_timeout=TIMEOUT_SECONDS) as again:
            outcome = await again.effect("k", run=unused(), reconcile=lambda: "found")
            assert outcome == Accepted("found", "reconcile")

    try:
        run_async(main())
    finally:
        blocker.open()


@pytest.mark.slow
def test_run_that_ignores_cancellation_stays_in_flight_after_close(path: Path) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True, wait_timeout=0.05)
        blocker = AsyncBlockingStub()

        async def run() -> Any:
            while True:
                with contextlib.suppress(asyncio.CancelledError):
                    return await blocker.run()

        owner = spawn(a.effect("k", run=run, reconcile=unused()))
        await blocker.wait_until_entered()
        await a.close()
        async with journal.open_async(path, wait_timeout=0.05) as again:
            with pytest.raises(EffectInFlightError):
                await again.effect("k", run=unused(), reconcile=unused())
            blocker.open()
            with pytest.raises((journal.EffectUnresolvedError, asyncio.CancelledError)):
                await owner
            assert blocker.cancelled_count >= 1

    run_async(main())


@pytest.mark.parametrize("style", ["plain", "coroutine"])
def test_close_abandons_blocked_reconcile(path: Path, style: str) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True, wait_timeout=0.05)
        with pytest.raises(journal.EffectUnresolvedError):
            await a.effect("k", run=failing, reconcile=unused())
        blocker = AsyncBlockingStub(style)
        owner = spawn(a.effect("k", run=unused(), reconcile=blocker.run))
        await blocker.wait_until_entered()
        await a.close()
        with pytest.raises(asyncio.CancelledError):
            await owner
        blocker.open()
        async with journal.open_async(path) as again:
            assert [event.phase for event in await asyncio.to_thread(again.store.history, "k")] == [
                "intent",
                "released",
            ]
            outcome = await again.effect("k", run=unused(), reconcile=lambda: "found")
            assert outcome == Accepted("found", "reconcile")

    run_async(main())


async def failing() -> None:
    raise ValueError


# Concurrent and reentrant close


@each_style
def test_close_inside_run_raises(path: Path, style: str) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:

            async def coroutine() -> str:
                with pytest.raises(RuntimeError):
                    await a.close()
                return "proof"

            def plain() -> str:
                with pytest.raises(RuntimeError):
                    a.sync.close()
                return "proof"

            def awaitable() -> Any:
                return coroutine()

            run = {"coroutine": coroutine, "plain": plain, "awaitable": awaitable}[style]
            assert await a.effect("k", run=run, reconcile=unused()) == Accepted("proof", "run")
            assert "closed" not in repr(a)
            assert (await a.append("s", 1, op_id="1")).position == 3

    run_async(main())


def test_close_from_thread_waits_for_async_run(path: Path) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True)
        blocker = AsyncBlockingStub()
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        closing = BackgroundCall(a.sync.close)
        await asyncio.to_thread(closing.wait_until_blocked)
        assert not closing.is_done
        blocker.open()
        assert await owner == Accepted("proof", "run")
        await asyncio.to_thread(closing.result)

    run_async(main())


def test_cancelled_close_can_be_retried(path: Path) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True)
        blocker = AsyncBlockingStub()
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await a.close()
        with pytest.raises(JournalClosedError):
            await a.effect("other", run=unused(), reconcile=unused())
        blocker.open()
        assert await owner == Accepted("proof", "run")
        await a.close()
        async with journal.open_async(path) as again:
            assert (await again.effect("k", run=unused(), reconcile=unused())) == Accepted("proof", "run")

    run_async(main())


# Two loops


class OtherLoop:
    """An event loop in another thread. Debug mode makes it reject calls that are not thread-safe."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.loop.set_debug(True)
        self._thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self._thread.start()

    def start(self, coroutine: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop)

    def close(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(TIMEOUT_SECONDS)
        self.loop.close()


@pytest.fixture
def other() -> Any:
    other_loop = OtherLoop()
    yield other_loop
    other_loop.close()


@pytest.mark.slow
def test_two_loops_share_one_handle(path: Path, other: OtherLoop) -> None:

    async def use(a: AsyncJournal, name: str) -> list[Any]:
        for n in range(20):
            await a.append(name, n, op_id=str(n))
        return [await a.effect(("k", n), run=run, reconcile=unused()) for n in range(20)]

    runs: list[int] = []

    async def run() -> str:
        runs.append(1)
        await asyncio.sleep(0)
        return "proof"

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            there = other.start(use(a, "there"))
            here = await use(a, "here")
            assert await asyncio.wrap_future(there) == here == [Accepted("proof", "run")] * 20
            assert len(runs) == 20
            assert await a.head() == 80
            assert await asyncio.to_thread(lambda: list(a.store.verify())) == []

    run_async(main(), debug=True)


def test_close_cancels_blocked_run_on_other_loop(path: Path, other: OtherLoop) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True, wait_timeout=0.05)
        blocker = AsyncBlockingStub()
        there = other.start(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        await a.close()

        with pytest.raises(asyncio.CancelledError):
            await asyncio.wrap_future(there)
        assert blocker.cancelled_count == 1
        async with journal.open_async(path) as again:
            assert [event.phase for event in await asyncio.to_thread(again.store.history, "k")] == [
                "intent",
                "released",
            ]

    run_async(main(), debug=True)
