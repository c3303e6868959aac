"""Orders that call several providers, in virtual time. It shows when each call began, and how many ran at once."""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from journal import AsyncJournal, Committed, Execute, Intent, NotPerformed, Retry
from tests.support.virtual_time import run_in_virtual_time

CONCURRENCY = 4
NO_RETRIES = Retry(initial=3600, maximum=3600)


class Reply(NamedTuple):
    seconds: float
    error: type[Exception] | None = None


QUICK = Reply(0.02)
SLOW = Reply(25)
REFUSED = Reply(0.02, NotPerformed)
UNAVAILABLE = Reply(0.02, TimeoutError)
HANGS = Reply(30, TimeoutError)


class Call(NamedTuple):
    order: int
    at: float
    is_retry: bool


def now() -> float:
    return asyncio.get_running_loop().time()


class Traffic:
    """Each order is an event that lists its steps. By default, a step is an effect at the provider of that name.

    Attributes:
        replies: How a step ends, or a function of the call that says so. The default is `QUICK`.
        options: Replaces the default options of a step's `Intent`.
        open_options: The options of the journal.
        code: For each step that isn't an effect, a function that runs in the generator, and may return an item.
        calls: The calls of each step.
        peak: The most calls that have run at once: for each step, for "retries", and for "all".
        done: For each step, when it succeeded for each order.
        events: What the journal holds after the run.
    """

    def __init__(self) -> None:
        self.replies: dict[str, Reply | Callable[[Call], Reply]] = {}
        self.options: defaultdict[str, dict[str, Any]] = defaultdict(dict)
        self.open_options: dict[str, Any] = {}
        self.code: dict[str, Callable[[Committed], Awaitable[Execute | None]]] = {}
        self.calls: defaultdict[str, list[Call]] = defaultdict(list)
        self.peak: Counter[str] = Counter()
        self.done: defaultdict[str, dict[int, float]] = defaultdict(dict)
        self.events: list[Committed] = []
        self.j: AsyncJournal
        self._running: Counter[str] = Counter()
        self._placed_at: dict[int, float] = {}
        self._orders_by_step: defaultdict[str, list[int]] = defaultdict(list)
        self._flows: list[Callable[[], Awaitable[None]]] = []
        self._has_ended = asyncio.Event()

    def order(self, *steps: str, count: int = 1, at: float = 0, every: float = 0, stream: str | None = None) -> None:
        """Plan some orders. Each has its own stream, unless you name one."""

        async def place() -> None:
            await asyncio.sleep(at)
            for _ in range(count):
                order = len(self._placed_at)
                self._placed_at[order] = now()
                for step in steps:
                    self._orders_by_step[step].append(order)
                await self.j.append(stream or f"order-{order}", list(steps), op_id=str(order))
                await asyncio.sleep(every)

        self._flows.append(place)

    def run(self, seconds: float, **options: Any) -> None:
        """Place the planned orders, and run a consumer with these options."""
        options = {"concurrency": CONCURRENCY} | options

        async def main(j: AsyncJournal) -> None:
            self.j = j
            async with j.consumer("orders", intents=self._intents, **options):
                await asyncio.gather(asyncio.sleep(seconds), *(place() for place in self._flows))
                self._has_ended.set()
            self.events = [event async for event in j.read()]

        run_in_virtual_time(main, **self.open_options)

    def longest_wait(self, step: str) -> float:
        """Return the longest time from an order to the success of its step."""
        done = self.done[step]
        return max(done.get(order, math.inf) - self._placed_at[order] for order in self._orders_by_step[step])

    def first_attempts(self, step: str) -> list[Call]:
        return [call for call in self.calls[step] if not call.is_retry]

    def retries(self, step: str) -> list[Call]:
        return [call for call in self.calls[step] if call.is_retry]

    async def call(self, step: str, event: Committed) -> None:
        """Take as long as the step's reply says. Once the run has ended, return at once and record nothing."""
        if self._has_ended.is_set():
            return
        order = int(event.op_id)
        call = Call(order, now(), is_retry=any(earlier.order == order for earlier in self.calls[step]))
        self.calls[step].append(call)
        reply = self.replies.get(step, QUICK)
        seconds, error = reply(call) if callable(reply) else reply
        counted = Counter(["all", step, *["retries"] * call.is_retry])
        self._running += counted
        self.peak |= self._running
        try:
            await asyncio.wait_for(self._has_ended.wait(), seconds)
        except TimeoutError:
            if error:
                raise error("no answer") from None
            self.done[step][order] = now()
        finally:
            self._running -= counted

    async def _intents(self, event: Committed) -> AsyncIterator[Intent | Execute]:
        for step in event.data if isinstance(event.data, list) else []:
            if step not in self.code:
                options: dict[str, Any] = {"provider": step, "idempotent": 86_400} | self.options[step]
                yield Intent(event.effect_key(step), partial(self.call, step, event), **options)
            elif item := await self.code[step](event):
                yield item
