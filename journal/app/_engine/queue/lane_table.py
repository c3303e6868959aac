"""The lanes of one worker by handler, and the worker's share of each."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Container, Iterator
from typing import Final

from journal._core.rows import first_rows
from journal._format import job_index as keys
from journal._format.records import JobRecord, WorkerRow
from journal._store import Basis, LastPage, Reader, Row, pack_u64, prefix_end
from journal.app._engine.model.declarations import HandlerSpec
from journal.app._engine.queue.lanes import PAGE_JOBS, Backlog, Lane, Share

_BACKLOG_PREFIX: Final = b""
"""The `prefix` of a `Backlog`, whose jobs have no rows in `READY`."""


class LaneTable:
    """The lanes in which the `handlers` of the worker with the ID `worker` may have work. An idle handler has none.

    Attributes:
        workers: The live background workers, by ID.
        foreign: The prefix of each lane that is assigned to another worker, with that worker's ID.
    """

    def __init__(self, handlers: Container[str], worker: int, monotonic: Callable[[], float]) -> None:
        self.workers: dict[int, WorkerRow] = {}
        self.foreign: dict[bytes, int] = {}
        self._handlers = handlers
        self._worker = worker
        self._monotonic = monotonic
        self._lanes: dict[str, dict[bytes, Lane]] = {}
        self._last_cursors: dict[str, int] = {}  # see `Backlog`

    def handlers(self) -> Collection[str]:
        """Return the handlers that have lanes."""
        return self._lanes.keys()

    def of(self, handler: str) -> Collection[Lane]:
        """Return the lanes of one of the `handlers`."""
        return self._lanes[handler].values()

    def has_jobs(self, handler: str) -> bool:
        """Return whether one of the `handlers` seems to have a job."""
        return any(lane.jobs or lane.has_more for lane in self.of(handler))

    def share(self, handler: str, lane: Lane) -> Share:
        """Return this worker's share of a handler's lane."""
        peers = sorted(number for number, worker in self.workers.items() if handler in worker.handlers)
        is_assigned = lane.prefix.endswith(pack_u64(self._worker))
        if self._worker not in peers or is_assigned:
            return Share()
        return Share(peers.index(self._worker), len(peers), max(self.workers[peer].concurrency for peer in peers))

    def open(self, handler: str, lane: Lane) -> None:
        """Note that a lane has jobs to read. If the table has a lane with its prefix, that one stays."""
        self._lanes.setdefault(handler, {}).setdefault(lane.prefix, lane).has_more = True

    def note_written(self, job: JobRecord) -> None:
        """Take account of a record that this worker has written."""
        if backlog := self.backlog(job.handler):
            backlog.note_recorded(job)
        if job.place == "ready" and (lane := self._lane_of(job)):
            lane.has_more = True
            if lane.jobs and job.priority > lane.jobs[-1].record.priority:
                lane.forget()

    def forget_jobs(self) -> None:
        """Drop the cached jobs of all lanes, so that they are read again."""
        for lanes in self._lanes.values():
            for lane in lanes.values():
                lane.forget()

    def drop_idle(self) -> None:
        """Drop the lanes that have no work, and the handlers that have no lanes."""
        for name, lanes in list(self._lanes.items()):
            for prefix in [prefix for prefix, lane in lanes.items() if lane.is_idle()]:
                del lanes[prefix]
            if not lanes:
                del self._lanes[name]

    # Backlogs

    def backlog(self, handler: str) -> Backlog | None:
        """Return a handler's backlog, if the table has it."""
        lane = self._lanes.get(handler, {}).get(_BACKLOG_PREFIX)
        return lane if isinstance(lane, Backlog) else None

    def backlogs(self) -> Iterator[tuple[str, Backlog]]:
        """Yield each backlog with the name of its handler."""
        for name in self._lanes:
            if backlog := self.backlog(name):
                yield name, backlog

    def open_backlog(self, handler: HandlerSpec) -> None:
        """Note that a handler's backlog has jobs to read."""
        backlog = self.backlog(handler.name) or Backlog(handler, self._monotonic, self._last_cursors)
        self.open(handler.name, backlog)

    def note_cursor(self, handler: str, position: int) -> None:
        """Note that this worker has saved a handler's cursor without taking it from the `Backlog`."""
        self._last_cursors[handler] = position

    # The lanes of `READY`

    def replace_ready(self, rows: list[Row[JobRecord]], basis: Basis, reader: Reader) -> None:
        """Find the first jobs of every lane of `READY`, starting with the `rows` from `read_ready`.

        A further read skips the rest of a lane.
        """
        for lanes in self._lanes.values():
            for prefix in [prefix for prefix in lanes if prefix.startswith(keys.READY)]:
                del lanes[prefix]
        self.foreign = {}
        while rows:
            groups = [list(group) for _, group in itertools.groupby(rows, lambda row: keys.lane_prefix(row.record))]
            for group in groups:
                if lane := self._lane_of(group[0].record):
                    share = self.share(group[0].record.handler, lane)
                    lane.fill(group, share, basis, has_more=group is groups[-1] and len(rows) == PAGE_JOBS)
            if isinstance(rows, LastPage):
                return
            rows = read_ready(reader, prefix_end(keys.lane_prefix(rows[-1].record)))

    def _lane_of(self, job: JobRecord) -> Lane | None:
        """Return the lane of a ready job, or `None` if this worker may not claim it."""
        prefix = keys.lane_prefix(job)
        if job.handler not in self._handlers:
            return None
        if job.assignee not in (0, self._worker):
            self.foreign[prefix] = job.assignee
            return None
        lanes = self._lanes.setdefault(job.handler, {})
        if prefix not in lanes:
            lanes[prefix] = Lane(prefix, keys.lane_kind(job))
        return lanes[prefix]


def read_ready(reader: Reader, start: bytes = b"") -> list[Row[JobRecord]]:
    """Read a page of `READY`, across all lanes."""
    return first_rows(reader, keys.READY, PAGE_JOBS, start)
