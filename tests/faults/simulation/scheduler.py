"""A deterministic scheduler. Threads are greenlets, and a seed decides which one, or the event loop, runs next."""

from __future__ import annotations

import asyncio
import math
import random
from collections import defaultdict
from collections.abc import Callable
from typing import Any, Final

from greenlet import getcurrent, greenlet

from journal import NotPerformed
from journal._engine.runtime.threads import WAIT_SECONDS_MAX
from tests.support.stubs import Boom

SECOND: Final = 1_000_000_000
STEPS_PER_MONOTONIC_SECOND: Final = 200
"""Polls and timeouts follow the monotonic clock. It is slow, so that consumers don't spend every step on polling."""
DRAIN_STEPS_MAX: Final = 50_000
"""Without faults, all calls end within this many steps."""


class ViolationError(AssertionError):
    """Raised if a simulation violates an invariant."""


class Interrupt(KeyboardInterrupt):
    """A simulated Ctrl-C."""


class Scheduler:
    """Runs one thread at a time, up to its next `pause`. A step takes one simulated second."""

    has_timers = False
    """Whether the timers of the event loop expire. Without them, a lost wakeup is always a deadlock."""
    has_delays = False
    """Whether a pause of a given length can end, as a consumer's delay must."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.steps = 0
        self.clock_offset = 1_000_000
        self.trace: list[str] = []
        self.threads: list[Thread] = []
        self.ready: list[Thread | Loop] = []
        self.sleeping: defaultdict[int, list[Thread]] = defaultdict(list)
        self.timers: dict[Thread | Loop, int] = {}
        """The step at which each wait with a timeout ends."""
        self.stall_probability = self.random.choice((0, 0.02, 0.1))
        self.violations: list[str] = []
        self.loop = Loop(self)

    def now(self) -> int:
        """Return the wall clock in nanoseconds."""
        return (self.steps + self.clock_offset) * SECOND

    def monotonic(self) -> float:
        """Return the monotonic clock in seconds."""
        return self.steps / STEPS_PER_MONOTONIC_SECOND

    def set_timer(self, waiter: Thread | Loop, seconds: float) -> None:
        """Wake a thread or the event loop when the monotonic clock has advanced by `seconds`."""
        self.timers[waiter] = self.steps + max(math.ceil(seconds * STEPS_PER_MONOTONIC_SECOND), 1)

    def is_idle(self) -> bool:
        """Return whether nothing will run unless a new call starts."""
        return not (self.ready or self.sleeping or self.timers)

    def chance(self, probability: float) -> bool:
        """Return `True` with the given probability."""
        return self.random.random() < probability

    def log(self, text: str) -> None:
        """Add a line to the trace."""
        self.trace.append(f"{self.steps:>6}  {text}")

    def check(self, condition: object, problem: str, *values: object) -> None:
        """Fail at the end of this step unless the condition holds. The journal could catch an immediate exception."""
        if not condition:
            self.violations.append(f"{problem}: {', '.join(map(repr, values))}")

    def note_time(self) -> None:
        """Observe the time of a step, before anything runs in it."""

    def step(self) -> None:
        """Advance time, and resume one thread or the event loop."""
        self.steps += 1
        self.note_time()
        for thread in self.sleeping.pop(self.steps, ()):
            thread.wake()
        for waiter in [waiter for waiter, step in self.timers.items() if step <= self.steps]:
            del self.timers[waiter]
            waiter.wake()
        if self.ready:
            self.ready.pop(self.random.randrange(len(self.ready))).resume()

    def raise_violation(self) -> None:
        """Raise `ViolationError` if a check has failed."""
        if self.violations:
            raise ViolationError(self.violations[0])

    def drain(self, step: Callable[[], None]) -> None:
        """Call `step` until every thread and task has ended."""
        end = self.steps + DRAIN_STEPS_MAX
        while not self.is_idle() and self.steps < end:
            step()
        self.check(self.steps < end, "livelock")
        self.check(not self.threads and not asyncio.all_tasks(self.loop), "deadlock")


class Thread(greenlet):
    """A simulated thread. It starts at a later step."""

    def __init__(self, scheduler: Scheduler, function: Callable[[], object]) -> None:
        super().__init__(function, scheduler.loop.greenlet)
        self.scheduler = scheduler
        self.is_interrupted = False
        scheduler.threads.append(self)
        self.wake()

    def wake(self) -> None:
        """Make the thread runnable."""
        if not self.dead and self not in self.scheduler.ready:
            self.scheduler.ready.append(self)

    def resume(self) -> None:
        """Run the thread until it blocks or ends."""
        self.switch()
        if self.dead:
            self.scheduler.threads.remove(self)

    def block(self) -> None:
        """Return to the scheduler until the thread is woken."""
        self.scheduler.loop.greenlet.switch()
        if self.is_interrupted:
            self.is_interrupted = False
            raise Interrupt

    def cancel(self) -> None:
        """Raise `Interrupt` in the thread."""
        self.is_interrupted = True
        self.wake()


def pause(steps: int = 0) -> None:
    """Let other threads run, sometimes for long. Do nothing on the event loop."""
    thread = getcurrent()
    if isinstance(thread, Thread):
        scheduler = thread.scheduler
        if scheduler.chance(scheduler.stall_probability):
            steps += scheduler.random.randrange(60)
        scheduler.sleeping[scheduler.steps + 1 + steps].append(thread)
        thread.block()


class Wakeup:
    """Replaces `Wakeup`. A wait for `WAIT_SECONDS_MAX` never times out, so a lost wakeup is a deadlock."""

    def __init__(self) -> None:
        self._is_set = False
        self._waiter: Any = None

    def set(self) -> None:
        """Wake the waiting thread."""
        self._is_set = True
        if self._waiter is not None:
            self._waiter.wake()

    def wait(self, seconds: float = WAIT_SECONDS_MAX) -> bool:
        """Block until `set` is called, and return whether it was."""
        thread = self._waiter = getcurrent()
        has_timeout = seconds < WAIT_SECONDS_MAX
        if has_timeout:
            self._waiter.scheduler.set_timer(thread, seconds)
        try:
            while not self._is_set and (not has_timeout or thread in self._waiter.scheduler.timers):
                self._waiter.block()
            return self._is_set
        finally:
            if has_timeout:
                self._waiter.scheduler.timers.pop(thread, None)
            self._is_set, self._waiter = False, None


class PollingWakeup:
    """Replaces the `Wakeup` of the watcher, which relies on its timeout. Its waits time out after a few steps."""

    _is_set = False

    def set(self) -> None:
        self._is_set = True

    def wait(self, seconds: float) -> bool:
        if not self._is_set:
            pause(8)
        was_set, self._is_set = self._is_set, False
        return was_set


class Loop(asyncio.SelectorEventLoop):
    """An event loop that runs one iteration per step."""

    def __init__(self, scheduler: Scheduler) -> None:
        super().__init__()
        self.greenlet = getcurrent()
        self._scheduler = scheduler
        self._timers: list[asyncio.TimerHandle] = []

    def time(self) -> float:
        return self._scheduler.monotonic() if self._scheduler.has_timers else 0

    def wake(self) -> None:
        """Make the loop runnable."""
        if self not in self._scheduler.ready:
            self._scheduler.ready.append(self)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:
        timer = super().call_at(when, callback, *args, context=context)
        if self._scheduler.has_timers:
            self._timers.append(timer)
        return timer

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:
        self.wake()
        return super().call_soon(callback, *args, context=context)

    call_soon_threadsafe = call_soon

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self._scheduler.check(isinstance(context.get("exception"), Boom | NotPerformed), "unhandled error", context)

    def resume(self) -> None:
        """Run one iteration."""
        self._timers = [timer for timer in self._timers if timer.when() > self.time()]
        self.stop()
        try:
            self.run_forever()
        except Interrupt:  # Raised by `run` after its caller was cancelled.
            self.call_soon(lambda: None)
        self._timers = [timer for timer in self._timers if not timer.cancelled()]
        self._scheduler.timers.pop(self, None)
        if self._timers:
            self._scheduler.set_timer(self, min(timer.when() for timer in self._timers) - self.time())
