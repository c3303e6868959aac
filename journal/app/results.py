"""Wakes the callers of `Job.result` when their jobs finish or are parked.

A change by this process wakes them at once. One thread polls for changes by other processes, with one read for many callers.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final

from journal._core.jobs.model.declarations import POLL_SECONDS
from journal._format.job_index import JOBS, key_of
from journal._format.records import FINISHED, JobRecord
from journal._runtime.handle import Handle
from journal._runtime.threads import ThreadCall
from journal._store import Reader, Row

RESULT_STATUSES: Final = (*FINISHED, "parked")
"""The statuses in which `Job.result` stops waiting."""
_POLLED_JOBS_MAX: Final = 256
"""Jobs per poll. More callers take turns, so that the cost of polling does not grow with their number."""


@dataclass(eq=False)
class Waiter:
    """One caller, from just before it reads its job until it is woken.

    Attributes:
        head: The last position of the log when the job was last polled.
    """

    wake: Callable[[], None]
    head: int = -1


class Waiters:
    """The waiters of one open journal. A job is given as its handler's name and its ID."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle
        self._by_job: dict[tuple[str, str], set[Waiter]] = {}
        self._polled: dict[Waiter, Row[JobRecord]] = {}  # with the row that each has read, the next to poll first
        self._lock = threading.RLock()
        self._poller_lock = threading.Lock()

    @contextlib.contextmanager
    def add(self, job: tuple[str, str], wake: Callable[[], None]) -> Iterator[Waiter]:
        """Call `wake` if this process changes the job during the `with` block."""
        waiter = Waiter(wake)
        try:
            with self._lock:
                self._by_job.setdefault(job, set()).add(waiter)
            yield waiter
        finally:
            with self._lock:
                self._polled.pop(waiter, None)
                others = self._by_job.pop(job, set())
                others.discard(waiter)
                if others:
                    self._by_job[job] = others

    def poll(self, waiter: Waiter, row: Row[JobRecord]) -> None:
        """Also wake a waiter if another process finishes or parks the job. The waiter can be woken without a change."""
        with self._lock:
            self._polled[waiter] = row
        if not self._poller_lock.locked():
            self._handle.pool.start(ThreadCall(self._run_poller))

    def notify(self, job: tuple[str, str]) -> None:
        """Wake the waiters of a job."""
        with self._lock:
            waiters = list(self._by_job.get(job, ()))
        for waiter in waiters:
            waiter.wake()

    def _run_poller(self) -> None:
        while self._polled and self._poller_lock.acquire(blocking=False):
            try:
                time.sleep(POLL_SECONDS)
                for waiter in self._due():
                    with self._lock:
                        self._polled.pop(waiter, None)
                    waiter.wake()
            finally:
                self._poller_lock.release()

    def _due(self) -> set[Waiter]:
        """Return the next waiters whose jobs have changed, and always the first of them.

        Each waiter thus repeats its own lookup in rotation. Only that detects a job that a failover has lost.
        """
        with self._lock:
            batch = dict(islice(self._polled.items(), _POLLED_JOBS_MAX))
            for waiter in batch:
                self._polled[waiter] = self._polled.pop(waiter)
        if len(batch) <= 1:
            return set(batch)
        try:
            return {next(iter(batch)), *self._handle.read(partial(_find_changed, batch), set())}
        except Exception:  # noqa: BLE001 - all waiters read for themselves, and raise the error
            with self._lock:
                return set(self._polled)


def _find_changed(polled: dict[Waiter, Row[JobRecord]], reader: Reader) -> list[Waiter]:
    head, changed = reader.head(), []
    if unchecked := [waiter for waiter in polled if waiter.head != head]:
        rows = reader.get([JOBS + key_of(polled[waiter].record) for waiter in unchecked])
        for waiter, row in zip(unchecked, rows, strict=True):
            waiter.head = head
            if row and row.record.status in RESULT_STATUSES:
                changed.append(waiter)
    return changed
