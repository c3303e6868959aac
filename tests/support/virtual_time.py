"""Runs an `AsyncJournal` in virtual time, so that minutes pass at once and the machine's load changes no result."""

import asyncio
import random
import selectors
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import pytest

import journal
from journal import AsyncJournal
from journal._engine.runtime.threads import ThreadCall
from tests.support.stubs import RecordingLogger

T = TypeVar("T")

_EPOCH_NS = 1_800_000_000 * 10**9


class _Clock(selectors.SelectSelector):
    """A selector that jumps to the loop's next timer instead of waiting for it."""

    seconds = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "every task waits for another"
        self.seconds += timeout
        return []

    def monotonic(self) -> float:
        self.seconds += 1e-7  # Otherwise a loop that waits for a deadline could miss it by a rounding error for ever.
        return self.seconds

    def time_ns(self) -> int:
        return _EPOCH_NS + int(self.seconds * 1e9)


class _Loop(asyncio.SelectorEventLoop):
    def _write_to_self(self) -> None:
        """Do nothing, because no other thread has to wake this loop, and its selector never reads the pipe."""


def _run_inline(_pool: object, call: ThreadCall) -> None:
    # The poller never returns. It only looks for the commits of other processes, and there are none.
    if getattr(call.function, "__name__", "") != "_run_poller" and call.claim.acquire(blocking=False):
        call.run()
        call.is_done = True
        call.on_done()


def run_in_virtual_time(main: Callable[[AsyncJournal], Awaitable[T]], **options: Any) -> T:
    """Call `main` with a journal in memory. The loop's time starts at 0, and the journal doesn't fire timers."""
    clock = _Clock()

    async def open_and_run() -> T:
        defaults: dict[str, Any] = {"clock": clock.time_ns, "logger": RecordingLogger()}
        async with journal.open_async(":memory:", **defaults | options) as j:
            return await main(j)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.monotonic", clock.monotonic)
        patch.setattr("random.random", random.Random(1).random)
        patch.setattr("journal._engine.runtime.threads.ThreadPool.start", _run_inline)
        patch.setattr("journal._engine.runtime.opening.TimerThread.start", lambda _: None)
        with asyncio.Runner(loop_factory=lambda: _Loop(clock)) as runner:
            return runner.run(open_and_run())
