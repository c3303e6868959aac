"""A scheduler whose time stands still while any thread can run, and then jumps to the next moment that matters."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

import pytest
from greenlet import getcurrent

from journal._runtime import driver, sync_driver, watcher
from journal.app.worker import dispatcher, projection_thread
from tests.faults.simulation.processes import simulated_runtime
from tests.faults.simulation.scheduler import SECOND, Loop, Scheduler, Thread

POLL_SECONDS: Final = 0.5
"""The smallest move of the clock. A worker has done each of its regular duties after this time."""
START: Final = 1_767_225_590
"""Ten seconds before 2026, so that the first tick of a schedule meets the first jobs."""
STEPS_MAX: Final = 200_000


class LivelockError(Exception):
    """Raised if the threads never come to rest."""


class JumpingScheduler(Scheduler):
    """Wakes the threads that poll whenever the clock has moved, instead of at each of their intervals."""

    has_timers = True

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.stall_probability = 0
        self.time = 1.0
        self.clock_error = 0
        self.alarms: dict[Thread | Loop, float] = {}
        """When each wait of more than a poll ends."""
        self.idle_workers: dict[Thread, None] = {}

    def wall(self) -> float:
        """Return the wall clock in seconds."""
        return START + self.time + self.clock_error

    def now(self) -> int:
        return int(self.wall() * 2) * (SECOND // 2)

    def monotonic(self) -> float:
        return self.time

    def set_timer(self, waiter: Thread | Loop, seconds: float) -> None:
        self.timers[waiter] = 0
        self.alarms[waiter] = self.time + seconds if seconds > POLL_SECONDS else 0

    def sleep(self, seconds: float) -> None:
        """Block the current thread."""
        thread: Any = getcurrent()
        self.set_timer(thread, seconds)
        while thread in self.timers:
            thread.block()

    def run_threads(self) -> None:
        """Run until every thread waits for the clock."""
        while self.ready or self.sleeping:
            self.steps += 1
            if self.steps > STEPS_MAX:
                raise LivelockError
            for thread in self.sleeping.pop(self.steps, ()):
                thread.wake()
            if self.ready:
                self.ready.pop(self.random.randrange(len(self.ready))).resume()

    def move_to(self, moment: float) -> None:
        """Move the clock by at least a poll, and run the threads."""
        self.time = max(math.ceil(moment / POLL_SECONDS) * POLL_SECONDS, self.time + POLL_SECONDS)
        for waiter in [waiter for waiter in self.timers if self.alarms[waiter] <= self.time]:
            del self.timers[waiter]
            waiter.wake()
        for thread in self.idle_workers:
            thread.wake()
        self.run_threads()


class Lock:
    """Replaces `threading.Lock` and `RLock`. A thread that waits for it lets the clock move."""

    def __init__(self) -> None:
        self._holder: object = None
        self._depth = 0
        self._waiters: list[Thread] = []

    def __enter__(self) -> None:
        thread: Any = getcurrent()
        while self._depth and self._holder is not thread:
            self._waiters.append(thread)
            thread.block()
        self._holder, self._depth = thread, self._depth + 1

    def __exit__(self, *_: object) -> None:
        self._depth -= 1
        while self._waiters:
            self._waiters.pop().wake()


@contextlib.contextmanager
def jumping_runtime(sim: Any) -> Iterator[None]:
    """Use `simulated_runtime`, but with timeouts that follow the clock."""
    acquire, pause_seconds = driver.Driver.acquire, driver.Driver.pause_seconds

    class Flag:
        """Replaces a worker's `Wakeup` and `threading.Event`. A wait ends when the clock moves."""

        is_set = False
        waiter: Any = None

        def set(self) -> None:
            self.is_set = True
            if self.waiter is not None:
                self.waiter.wake()

        def wait(self, seconds: float) -> bool:
            if not self.is_set:
                thread = self.waiter = getcurrent()
                sim.idle_workers[thread] = None
                self.waiter.block()
                del sim.idle_workers[thread]
            was_set, self.is_set, self.waiter = self.is_set, False, None
            return was_set

    class Latch:
        """Replaces a read model's `threading.Event`, which stays set."""

        _is_set = False

        def set(self) -> None:
            self._is_set = True

        def is_set(self) -> bool:
            return self._is_set

        def wait(self, seconds: float) -> bool:
            if not self._is_set:
                sim.sleep(seconds)
            return self._is_set

    class JoinableThread:
        """Replaces a read model's `threading.Thread`."""

        def __init__(self, target: Callable[..., object], args: tuple[object, ...], **_: object) -> None:
            self._run = partial(target, *args)

        def start(self) -> None:
            self._thread = Thread(sim, self._run)

        def join(self, seconds: float) -> None:
            end = sim.time + seconds
            while not self._thread.dead and sim.time < end:
                sim.sleep(POLL_SECONDS)

    clock = SimpleNamespace(**vars(time) | {"monotonic": sim.monotonic, "sleep": sim.sleep})
    with simulated_runtime(sim), pytest.MonkeyPatch.context() as patch:
        vars(vars(dispatcher)["threading"]).update(Event=Flag, Lock=Lock, RLock=Lock, TIMEOUT_MAX=math.inf)
        patch.setattr(dispatcher, "Wakeup", Flag)
        patch.setattr(watcher, "Wakeup", Flag)
        patch.setattr(projection_thread, "Wakeup", Flag)
        patch.setattr(projection_thread, "threading", SimpleNamespace(Event=Latch, Thread=JoinableThread))
        # The idle timeout would shorten the jumps, and hide a lost wakeup.
        patch.setattr(projection_thread, "_IDLE_SECONDS", math.inf)
        patch.setattr(driver.Driver, "acquire", acquire)
        patch.setattr(driver.Driver, "pause_seconds", pause_seconds)
        for module in (driver, sync_driver, projection_thread):
            patch.setattr(module, "time", clock)
        yield
