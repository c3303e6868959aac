"""A simulation that measures time in seconds rather than steps, for workloads that depend on the length of a delay."""

from __future__ import annotations

import math
from typing import Any, Final

import pytest
from greenlet import getcurrent

from journal._engine.runtime import sync_driver
from journal._engine.runtime.watcher import Watcher
from tests.faults.simulation import processes, scheduler
from tests.faults.simulation.scheduler import SECOND, Loop, Thread
from tests.faults.simulation.simulation import Simulation

LONG_WAIT_SECONDS: Final = 3_600
"""Replaces the longest wait of a thread. Waking twice a second for nothing would make up most of the steps."""
_TIMERS_START: Final = 2_000_000
"""`Scheduler.timers` counts steps, so we keep microseconds there as numbers that no step reaches."""


def _poll_once(watcher: Watcher) -> None:
    """Find the commits that came before a wait. Each later commit has to wake the call itself."""
    if watches := list(watcher._watches):
        watcher._poll(watches)


class TimedSimulation(Simulation):
    """Once every thread is asleep, the clock jumps to the next timer."""

    has_delays = True
    step_seconds = 0.0
    """How long any other step takes."""
    _seconds = 0.0

    def patch_runtime(self, patch: pytest.MonkeyPatch) -> None:
        patch.setattr(Watcher, "_run_poller", _poll_once)
        for module in (processes, scheduler, sync_driver):
            patch.setattr(module, "WAIT_SECONDS_MAX", LONG_WAIT_SECONDS)

    def check_sleep(self, seconds: float) -> None:
        """Check a jump of the clock that is about to happen."""

    def monotonic(self) -> float:
        return self._seconds

    def now(self) -> int:
        return round((self.clock_offset + self._seconds) * SECOND)

    def set_timer(self, waiter: Thread | Loop, seconds: float) -> None:
        self.timers[waiter] = _TIMERS_START + math.ceil((self._seconds + seconds) * 1e6) + 1

    def step(self) -> None:
        if self.timers and not self.ready and not self.sleeping:
            due: float = min(self.timers.values())
            seconds = (due - _TIMERS_START) / 1e6
            self.check_sleep(seconds - self._seconds)
            self._seconds = seconds
        else:
            self._seconds += self.step_seconds
            due = _TIMERS_START + self._seconds * 1e6
        self.timers.update({waiter: 0 for waiter, at in self.timers.items() if at <= due})
        super().step()

    def log(self, text: str) -> None:
        self.trace.append(f"{self._seconds:>8.3f}  {text}")

    def sleep(self, seconds: float) -> None:
        """Block the current thread."""
        thread: Any = getcurrent()
        self.set_timer(thread, seconds)
        try:
            while thread in self.timers:
                thread.block()
        finally:
            self.timers.pop(thread, None)
