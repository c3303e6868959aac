"""The base of the workloads in which each run is a new process, and the providers' books judge the result."""

from __future__ import annotations

import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

import pytest

from journal import Journal
from journal._base.codec.keys import decode_key
from journal._base.primitives.requests import PollDelay
from journal._base.storage import Pending, StoredRow
from journal._engine.runtime import driver, sync_driver
from tests.faults.simulation.audit import Audit
from tests.faults.simulation.processes import Process, current_call
from tests.faults.simulation.timed import TimedSimulation
from tests.support.stubs import Boom

POLL_SECONDS_MIN: Final = 1.0
"""A run that waits for another would otherwise spend most of the steps on polling."""
_REAL_PAUSE_SECONDS: Final = driver.Driver.pause_seconds
"""Saved here, because `simulated_runtime` replaces it with pauses that take no time."""


class Records(Audit):
    """Only collects the records of effects. The rules of `Audit` assume that each key has its own `Provider`."""

    def _check_event(self, process: Process, row: StoredRow, last_of_commit: Any) -> None:
        entry, key = row.record, decode_key(row.record.key)
        self.sim.log(f"{process} writes {entry.phase.label} for {key} of {entry.event_position} ({entry.reason})")
        self.events[key].append(row)


class WakingProcess(Process):
    """A process whose commits wake the others, as their polls would."""

    def listen(self, **callbacks: Any) -> Any:
        return self.sim.store.listen(**callbacks)

    def commit(self, writes: list[Pending], since: float = 0) -> None:
        super().commit(writes, since)
        for process in self.sim.processes:
            if process is not self:
                process.journal._handle.watcher.committed(writes)


class RunSimulation(TimedSimulation):
    """Backoffs and sleeps take as long as they would in production."""

    has_timers = True
    step_seconds = 0.001
    process_type = WakingProcess

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings)
        self.audit = Records(self)
        self.stall_probability = min(self.stall_probability, 0.02)

    def patch_runtime(self, patch: pytest.MonkeyPatch) -> None:
        def pause_seconds(runner: driver.Driver, request: PollDelay) -> float:
            return max(_REAL_PAUSE_SECONDS(runner, request), POLL_SECONDS_MIN)

        super().patch_runtime(patch)
        clock = SimpleNamespace(**vars(time) | {"monotonic": self.monotonic, "sleep": self.sleep})
        for module in (driver, sync_driver):
            patch.setattr(module, "time", clock)
        patch.setattr(driver.Driver, "pause_seconds", pause_seconds)

    def checked_step(self) -> None:
        self.step()
        self.raise_violation()

    def run_command(self, name: str, command: Callable[[Journal], object]) -> None:
        """Run a function in a process of its own, without faults, while nothing else is running."""
        had_faults, self.has_faults = self.has_faults, False
        self.start(name, command, is_sync=True, process=(process := self.process_type(self)))
        self.drain(self.checked_step)
        process.close()
        self.has_faults = had_faults

    def end_processes(self) -> None:
        """Kill or shut down each process, and wait until its calls have ended."""
        for process in self.processes:
            if not process.is_closing:
                (process.kill if self.has_faults and self.chance(0.5) else process.shut_down)()
        for call in self.calls:
            if call.process.is_killed and call.runner is not None:  # Nothing else would wake an idle consumer.
                call.runner.cancel()
        self.drain(self.checked_step)

    def check_alive(self) -> None:
        """Raise if the calling process was killed, because it can't reach a provider any more."""
        if current_call.get().process.is_killed:
            raise Boom("killed")
