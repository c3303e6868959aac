"""What one worker knows about the work of all its handlers.

A *survey* reads it from the store. Between two surveys, the worker adds what it has written itself. The cost depends
neither on the number of idle handlers, nor on that of sleeping or finished jobs.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from functools import partial
from typing import Any

from journal import _store as store
from journal._core.requests import Read, Steps
from journal._core.stored_jobs import reading
from journal._format import job_index as keys
from journal._format.records import JobRecord, LimitRecord, WorkerRow
from journal._store import Basis, Reader, Row
from journal.app._engine.model.declarations import AppContext, HandlerSpec
from journal.app._engine.queue import intake
from journal.app._engine.queue.due_times import DueTimes
from journal.app._engine.queue.lane_table import LaneTable, read_ready
from journal.app._engine.queue.lanes import Sleepers


class Queue:
    """One worker's view of the queue. Only its dispatcher's thread may use it, except for `invalidate` and `submitted`.

    Attributes:
        worker: The worker's ID, under which jobs can be assigned to it.
        head: The end of the log at the last survey, or 0 before the first.
        is_stale: Whether `invalidate` was called since the last survey.
        is_isolating: Whether some worker is running a job alone, so that no other such job may start.
        paused: The names of the paused handlers.
        unadmitted: The handlers whose new jobs need `admit`, each with a position that it should reach before any job
            is chosen by priority, or 0.
        blocked: When the full limits of a handler may have room, by its name and whether the lane is `COUNTED`.
    """

    def __init__(self, app: AppContext, handlers: Collection[HandlerSpec], worker: int) -> None:
        self.worker = worker
        self.handlers = {handler.name: handler for handler in handlers}
        self.lanes = LaneTable(self.handlers, worker, app.ctx.monotonic)
        self.due = DueTimes(self.handlers)
        self.head = 0
        self.is_stale = True
        self.is_isolating = False
        self.paused: set[str] = set()
        self.unadmitted: dict[str, int] = {}
        self.blocked: dict[tuple[str, bool], int] = {}
        self._ctx = app.ctx
        self._listed: list[bytes] = []
        self._submitted: deque[str] = deque()

    # Surveys

    def invalidate(self) -> None:
        """Ask for a survey, even if the log has not grown."""
        self.is_stale = True

    def note_head(self, head: int) -> None:
        """Ask for a survey if the log has changed since the last one."""
        if head != self.head:
            self.invalidate()

    def survey(self) -> Steps[bool]:
        """Find the handlers that have work, and the next timer. Return whether a worker was listed or unlisted."""
        listed = self._listed
        try:
            basis: Basis = set()
            yield from Read(partial(self._survey, basis), basis=basis)
        except BaseException:
            self.invalidate()
            raise
        return self._listed != listed

    def _survey(self, basis: Basis, reader: Reader) -> None:
        self.is_stale = False  # Another thread may call `invalidate` during the reads.
        # In this order, a job is found even if another worker fires its timer between the reads.
        self.head, handlers, self.due.next_timer_at, self.due.wake_times, ready, self._listed = store.read_together(
            reader,
            lambda each: each.head(),
            self._read_handlers,
            self.due.read_timer,
            self.due.read_wake_times,
            read_ready,
            lambda each: [row.key for row in store.scan_all(each, store.WORKERS)],
        )
        self._note_handlers(handlers)
        self.lanes.replace_ready(ready, basis, reader)

    def _read_handlers(self, reader: Reader) -> list[Row[Any] | None]:
        wanted = [keys.ISOLATED]
        for handler in self.handlers.values():
            wanted += (*reading.backlog_keys(handler.name, handler.stream), keys.pause_key("handler", handler.name))
        return reader.get(wanted)

    def _note_handlers(self, found: list[Row[Any] | None]) -> None:
        self.paused.clear()
        isolated, *rows = found
        self.is_isolating = isolated is not None
        self.blocked.clear()
        for index, handler in enumerate(self.handlers.values()):
            last, cursor, pause = rows[3 * index : 3 * index + 3]
            if pause is not None:
                self.paused.add(handler.name)
            if last is not None and reading.has_backlog(last, cursor):
                self._note_backlog(handler, last.position)

    # Changes between surveys

    def share_with(self, workers: dict[int, WorkerRow]) -> None:
        """Note the live background workers, by ID. If they have changed, so have the shares of the cached jobs."""
        if workers.keys() != self.lanes.workers.keys():
            self.invalidate()  # Another worker may now be the one that fires timers.
            self.lanes.forget_jobs()
        self.lanes.workers = workers
        self.due.is_first_worker = self.worker == min(workers, default=self.worker)

    def observe(self, changed: Iterable[Row[Any]]) -> None:
        """Take account of records that this worker has written, which saves it a survey."""
        for row in changed:
            record = row.record
            if isinstance(record, LimitRecord):
                self.blocked.clear()
                if record.check_at is not None:
                    self.due.note_timer(record.check_at, record.at)
            elif isinstance(record, JobRecord):
                self.lanes.note_written(record)
                self.due.note_written(record)

    def open_sleepers(self, now: int) -> None:
        """Add lanes for the sleeping jobs that are due."""
        for name in self.due.take_awake(now):
            self.lanes.open(name, Sleepers(name, self._ctx.now, partial(self.due.note_sleeper, name)))

    # New jobs

    def submitted(self, stream: str) -> None:
        """Note that this process has appended to a stream."""
        self._submitted.append(stream)

    def take_submitted(self, position: int) -> None:
        """Note the backlogs of the streams that were passed to `submitted`. `position` is as in `unadmitted`."""
        streams = set()
        while self._submitted:
            streams.add(self._submitted.popleft())
        if streams:
            for handler in self.handlers.values():
                if handler.stream in streams:
                    self._note_backlog(handler, position)

    def _note_backlog(self, handler: HandlerSpec, position: int) -> None:
        if handler.needs_intake:
            self.unadmitted.setdefault(handler.name, position)
        else:
            self.lanes.open_backlog(handler)

    def needs_intake(self) -> bool:
        """Return whether `admit` has anything to do."""
        self.take_submitted(1)
        return bool(self.unadmitted)

    def admit(self) -> Steps[None]:
        """Run the intake for one page of the next handler that needs it. Call this only if `needs_intake`."""
        name = next(iter(self.unadmitted))
        position = self.unadmitted.pop(name)
        through = yield from intake.admit(self._ctx, self.handlers[name])
        if through is not None:
            self.unadmitted[name] = position if through < position else 0

    # Which jobs may start

    def ready_handlers(self) -> set[str]:
        """Return the handlers that seem to have a job which needs only a slot of this worker."""
        ready = {name for name in self.lanes.handlers() if self.lanes.has_jobs(name)}
        now = self._ctx.now()
        return ready - self.paused - {name for (name, _), until in self.blocked.items() if until > now}

    def may_claim_early(self) -> bool:
        """Return whether the relay's commit may claim jobs, although it precedes the survey, the intake and the timers.

        Otherwise a job could take the slot of one that those would put before it.
        """
        has_surveyed = self.head > 0
        if not has_surveyed or self.needs_intake():
            return False
        if self.due.earliest() <= self._ctx.now():
            return False
        return not any(_depends_on_later_jobs(self.handlers[name]) for name in self.ready_handlers())

    def may_start(self, handler: HandlerSpec) -> bool:
        """Return whether the jobs in a handler's lanes may be chosen now."""
        if handler.name in self.paused:
            return False
        # A job that the intake has yet to see may have a higher priority, or may replace another.
        return not (_depends_on_later_jobs(handler) and self.unadmitted.get(handler.name))


def _depends_on_later_jobs(handler: HandlerSpec) -> bool:
    return handler.priority is not None or handler.debounce is not None
