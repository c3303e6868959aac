"""Runs sagas on two workers, kills the workers, cancels jobs, and judges each saga by the provider's record.

Kills and cancellations follow the growth of that record, so that a slow machine gets as many as a fast one. The seed
determines the sagas, but not their timing.
"""

from __future__ import annotations

import contextlib
import random
import time
from collections import Counter
from dataclasses import dataclass
from typing import Any, Final

from journal import Job
from journal.values import JobInfo
from tests.faults.handlers.sagas.programs import Saga, generate
from tests.faults.handlers.sagas.provider import Entry
from tests.faults.handlers.sagas.service import AT_ONCE, Service, Site, work
from tests.support.processes import KILLED, Process, Processes

CORRECT: Final = ("completed", "failed and undone", "cancelled and undone")
WORKERS: Final = 2
CANCELLED_SHARE: Final = 0.3
ENTRIES_BETWEEN_KILLS: Final = (20, 200)
TICK_SECONDS: Final = 0.1
HUNG_SECONDS: Final = 40
"""The campaign gives up if no saga has progressed for this long."""


@dataclass
class Run:
    """A saga's job. It is cancelled once the provider has `cancel_at` entries for it."""

    saga: Saga
    job: Job[Any]
    info: JobInfo
    cancel_at: int | None
    undelivered: list[str]
    entries: list[Entry]
    is_cancelled: bool = False

    @property
    def verdict(self) -> str:
        """A member of `CORRECT`, or the name of a violation."""
        booked, undone = self._count("booked"), self._count("undone")
        status = self.info.status
        if max([*booked.values(), *undone.values()], default=0) > 1:
            return "repeated an effect"
        if undone - booked:
            return "undid what it had not done"
        if status == "completed":
            return "completed" if booked == Counter(self.saga.items) and not undone else "completed in part"
        if status not in ("failed", "cancelled"):
            return f"{status} ({self.info.reason})"
        if booked - undone:
            return "left something done"
        has_cause = self.saga.may_fail if status == "failed" else self.is_cancelled
        return f"{status} and undone" if has_cause else f"{status} without a cause"

    def _count(self, event: str) -> Counter[str]:
        return Counter(entry.item for entry in self.entries if entry.event == event)

    def __str__(self) -> str:
        info = self.info
        record = ", ".join(f"{entry.item} {entry.event}" for entry in self.entries)
        return (
            f"saga {info.id}: {self.verdict}\n{self.saga.source}\nprovider: {record}\n"
            f"job: {info.status}, {info.reason}, {info.error}\ncancelled: {self.is_cancelled}\n"
        )


class Campaign:
    def __init__(self, processes: Processes, site: Site, *, has_bug: bool = False) -> None:
        self.kills = 0
        self._processes = processes
        self._site = site
        self._has_bug = has_bug
        self._rng = random.Random(site.seed)
        self._service = Service(site)
        self._workers: list[Process[None]] = []

    def run(self, count: int) -> list[Run]:
        """Run sagas until each has ended or is parked."""
        with contextlib.closing(self._service.app) as app:
            app.journal.head()  # Creates the journal.
            try:
                for _ in range(WORKERS):
                    self._start_worker()
                runs = self._drive(count)
            finally:
                while self._workers:
                    self._kill_worker()
            assert list(app.journal.verify()) == []
        for run in runs:  # An effect may have outlasted its job.
            run.entries = self._service.provider.entries(run.info.id)
        return runs

    def _drive(self, count: int) -> list[Run]:
        runs: list[Run] = []
        active: list[Run] = []
        until_kill, progress_at = ENTRIES_BETWEEN_KILLS[0], time.monotonic()
        while (active or len(runs) < count) and time.monotonic() < progress_at + HUNG_SECONDS:
            while len(active) < AT_ONCE and len(runs) < count:
                runs.append(self._submit(len(runs)))
                active.append(runs[-1])
            time.sleep(self._rng.uniform(0, 2 * TICK_SECONDS))
            if new_entries := sum(map(self._advance, active)):
                until_kill, progress_at = until_kill - new_entries, time.monotonic()
            active = [run for run in active if run.info.status in ("pending", "running", "waiting")]
            if until_kill <= 0:
                self._kill_worker()
                self._start_worker()
                self.kills += 1
                until_kill = self._rng.randint(*ENTRIES_BETWEEN_KILLS)
        return runs

    def _submit(self, number: int) -> Run:
        saga = generate(self._site.seed, number)
        job = self._service.handlers[saga.is_async].submit(str(number), id=str(number))
        cancel_at = self._rng.randint(0, 2 * len(saga.items)) if self._rng.random() < CANCELLED_SHARE else None
        return Run(saga, job, job.info(), cancel_at, list(saga.messages), [])

    def _advance(self, run: Run) -> int:
        """Cancel a job or deliver a message if that is due. Return the number of the provider's new entries."""
        known = len(run.entries)
        run.entries = self._service.provider.entries(run.info.id)
        if run.cancel_at is not None and len(run.entries) >= run.cancel_at and not run.is_cancelled:
            run.job.cancel("no longer wanted")
            run.is_cancelled = True
        if run.undelivered and self._rng.random() < 0.15:
            run.job.deliver(run.undelivered.pop(0), True)
        run.info = run.job.info()
        return len(run.entries) - known

    def _start_worker(self) -> None:
        self._workers.append(self._processes.start(work, self._site, has_bug=self._has_bug))
        self._workers[-1].receive()

    def _kill_worker(self) -> None:
        worker = self._workers.pop(self._rng.randrange(len(self._workers)))
        if worker.kill() != KILLED:
            worker.value()  # Raises the worker's error.
        self._processes.release(worker)
