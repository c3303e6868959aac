"""Wakes the callers of `Job.result` when their jobs change.

A change by this process wakes them at once. One thread polls for changes by other processes, with one read for all callers.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

from journal._core.jobs.reading import key_of
from journal._runtime.handle import Handle
from journal._runtime.threads import ThreadCall
from journal._store import JOBS, Reader, Row

POLL_SECONDS: Final = 0.05
"""How soon a change by another process is noticed."""


@dataclass(eq=False)
class Waiter:
    """One caller, from just before it reads its job until it is woken.

    Attributes:
        job: The handler's name and the job's ID.
        head: The last position of the log when the job was last polled.
    """

    job: tuple[str, str]
    wake: Callable[[], None]
    head: int = -1


class Waiters:
    """The waiters of one open journal."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle
        self._all: set[Waiter] = set()
        self._polled: dict[Waiter, Row] = {}  # with the row that each has read, oldest first
        self._poller_lock = threading.Lock()

    @contextlib.contextmanager
    def add(self, job: tuple[str, str], wake: Callable[[], None]) -> Iterator[Waiter]:
        """Call `wake` if this process changes the job during the `with` block."""
        waiter = Waiter(job, wake)
        try:
            self._all.add(waiter)
            yield waiter
        finally:
            self._all.discard(waiter)
            self._polled.pop(waiter, None)

    def poll(self, waiter: Waiter, row: Row) -> None:
        """Also wake a waiter if another process replaces `row`. The waiter can be woken without a change."""
        self._polled[waiter] = row
        if not self._poller_lock.locked():
            self._handle.pool.start(ThreadCall(self._run_poller, lambda: None))

    def notify(self, job: tuple[str, str]) -> None:
        """Wake the waiters of a job."""
        for waiter in self._all.copy():
            if waiter.job == job:
                waiter.wake()

    def _run_poller(self) -> None:
        while self._polled and self._poller_lock.acquire(blocking=False):
            try:
                time.sleep(POLL_SECONDS)
                for waiter in self._due():
                    self._polled.pop(waiter, None)
                    waiter.wake()
            finally:
                self._poller_lock.release()

    def _due(self) -> set[Waiter]:
        """Return the waiters whose rows have changed, and always the oldest waiter.

        Each waiter thus repeats its own lookup in rotation. Only that detects a job that a failover has lost.
        """
        polled = self._polled.copy()
        if len(polled) > 1:
            with contextlib.suppress(Exception):  # All waiters then read for themselves, and raise the error.
                return {next(iter(polled)), *self._handle.read(partial(_find_changed, polled))}
        return set(polled)


def _find_changed(polled: dict[Waiter, Row], reader: Reader) -> list[Waiter]:
    head, changed = reader.head(), []
    if unchecked := [waiter for waiter in polled if waiter.head != head]:
        rows = reader.get([JOBS + key_of(polled[waiter].record) for waiter in unchecked])
        for waiter, row in zip(unchecked, rows, strict=True):
            waiter.head = head
            if row and row.position != polled[waiter].position:
                changed.append(waiter)
    return changed
