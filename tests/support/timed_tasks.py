"""Handlers whose tasks are cancelled during their calls."""

import asyncio
import contextlib
import itertools
from typing import Any, Final

from journal import App, EffectFailedError

SCENARIOS: Final = ("shared_effect", "failed_effects", "unstarted_use", "cancelled_steps", "publications")


class TimedTasks:
    """Declares the handler `work`, whose input names a scenario. Each task of a scenario draws a number at its end.

    The handler appends the numbers to `executions`, and then waits for the message "replay" until it is false.
    """

    def __init__(self, app: App) -> None:
        self.executions: list[list[int]] = []
        self._app = app
        self._timeouts: list[asyncio.Timeout] = []
        self._has_started = False
        self._deadline = 0.0
        numbers = itertools.count()

        @app.step
        async def draw() -> int:
            return next(numbers)

        @app.step
        async def wait_for_start(task: int) -> None:
            while not self._has_started:  # noqa: ASYNC110 - executions may use different loops
                await asyncio.sleep(0.001)

        @app.step
        async def hang(task: int) -> None:
            await asyncio.Event().wait()

        @app.effect(once_per=lambda shop: shop)
        async def register(shop: str) -> None:
            await self._outlast_timeouts()

        @app.effect(permanent=PermissionError)
        async def decline(task: int) -> None:
            await self._outlast_timeouts()
            raise PermissionError

        @app.handler
        async def work(scenario: str) -> None:
            self._timeouts.clear()
            self._has_started = False
            self._deadline = asyncio.get_running_loop().time() + 0.1
            self.executions.append(await asyncio.gather(*(run_task(scenario, task) for task in range(4))))
            while await app.wait_for_async("replay"):
                pass

        async def run_task(scenario: str, task: int) -> int:
            with contextlib.suppress(TimeoutError, EffectFailedError):
                await getattr(self, scenario)(task)
            return await draw()

        self.work = work
        self._wait_for_start = wait_for_start
        self._hang = hang
        self._register = register
        self._decline = decline

    def _timeout(self, task: int) -> contextlib.AbstractAsyncContextManager[Any]:
        """Give every second task a timeout, which the effects outlast."""
        if task % 2 == 0:
            return contextlib.nullcontext()
        self._timeouts.append(asyncio.timeout(0.1))
        return self._timeouts[-1]

    async def _outlast_timeouts(self) -> None:
        self._has_started = True
        while sum(timeout.expired() for timeout in self._timeouts) < 2:  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(0)

    async def shared_effect(self, task: int) -> None:
        """Join an effect that is running, so that the timeout waits for its outcome."""
        if task:
            await self._wait_for_start(task)
        async with self._timeout(task):
            await self._register("running")

    async def failed_effects(self, task: int) -> None:
        async with self._timeout(task):
            await self._decline(task)

    async def unstarted_use(self, task: int) -> None:
        """Join an effect that has yet to start, so that the timeout cancels this use at once."""
        async with self._timeout(task):
            await self._register("unstarted")

    async def cancelled_steps(self, task: int) -> None:
        """Let the tasks time out in reverse order, with no outcome between them."""
        deadline = self._deadline - task / 1e6
        async with asyncio.timeout(None) as timeout:
            # On a busy machine the deadline may have passed. `timeout_at` would then cancel without starting a timer.
            asyncio.get_running_loop().call_at(deadline, timeout.reschedule, 0)
            await self._hang(task)

    async def publications(self, task: int) -> None:
        """Cancel every second call, which waits for its commit."""
        call = asyncio.create_task(self._app.publish_async(f"task-{task}", task))
        for _ in range(2):  # Let the task start, and then its call.
            await asyncio.sleep(0)
        if task % 2:
            call.cancel()
        await asyncio.wait([call])
