"""A worker's cached view of the jobs that it could claim. It is only a hint, because every claim is guarded.

Workers that have the same handler divide its jobs by a hash, so that they rarely try to claim the same one. A worker
takes jobs from the share of another only when it has none of its own, so a busy or dead worker holds nothing up.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Container
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from zlib import crc32

import msgspec

from journal._core.requests import Read, Steps
from journal._core.rows import first_rows
from journal._core.stored_jobs import reading
from journal._format import job_index as keys
from journal._format.job_index import JOBS, LaneKind
from journal._format.records import FINISHED, JobRecord
from journal._store import PAGE_RECORDS, Basis, LastPage, Reader, Row, checked, pack_u64, read_together
from journal.app._engine.model.declarations import HandlerSpec

PAGE_JOBS: Final = 64
"""The jobs that a worker reads for itself at a time from `READY`, or from a backlog that it shares."""
TAKEOVER_NS: Final = 250_000_000
"""How long a timer or a sleeping job that is due is left to another worker, which may be busy or dead."""
_PAGES_AHEAD: Final = 4
"""How far a worker reads past the cursor for jobs of its own. This bounds how long a job waits for a busy worker."""
_STALLED_SECONDS: Final = 0.2
"""How long a job may be the next one of its worker, at the end of a backlog, before another worker takes it."""


class Share(msgspec.Struct, frozen=True):
    """A worker's rank among the `workers` that have a handler. `slots` is the highest concurrency of any of them."""

    rank: int = 0
    workers: int = 1
    slots: int = 1

    def rank_of(self, job: JobRecord) -> int:
        """Return the rank of the worker to whose share a job belongs."""
        return crc32(pack_u64(job.event_position)) % self.workers

    def includes(self, job: JobRecord) -> bool:
        """Return whether a job belongs to this share."""
        return self.rank_of(job) == self.rank

    def surplus(self, rows: list[Row[JobRecord]]) -> list[Row[JobRecord]]:
        """Return this worker's part of the jobs that others will not claim in their next two rounds, last first.

        `rows` must have only jobs of other workers. Each job has exactly one helper, so that idle workers do not
        compete for it. The helpers start at the end, because a job's own worker starts at the front.
        """
        seen: Counter[int] = Counter()
        surplus = []
        for row in rows:
            rank = self.rank_of(row.record)
            seen[rank] += 1
            is_beyond_two_rounds = seen[rank] > 2 * self.slots  # A round claims at most one job for each slot.

            # The hash's remainder has chosen `rank`, so only its quotient can spread one share over all helpers.
            quotient = crc32(pack_u64(row.record.event_position)) // self.workers
            distance = 1 + quotient % (self.workers - 1)  # from 1 to `workers - 1`, so the helper is never `rank`
            helper = (rank + distance) % self.workers
            if is_beyond_two_rounds and helper == self.rank:
                surplus.append(row)
        return surplus[::-1]


@dataclass(eq=False)
class Lane:
    """The ready jobs of one handler that have the same `LaneKind` and assignee.

    Attributes:
        prefix: The prefix of the lane's rows in `READY`.
        jobs: The next jobs that this worker should try, in order.
        has_more: Whether there may be other jobs, which `refill` would find.
        is_contended: Whether another worker may be about to claim some of `jobs`.
        basis: The states of the log from which `jobs` were read.
    """

    prefix: bytes
    kind: LaneKind
    jobs: deque[Row[JobRecord]] = field(default_factory=deque)
    has_more: bool = True
    is_contended: bool = False
    basis: Basis = field(default_factory=set)

    def forget(self) -> None:
        """Drop the cached jobs, so that they are read again."""
        self.jobs.clear()
        self.has_more = True

    def is_idle(self) -> bool:
        """Return whether the lane can be dropped until a survey finds work for it."""
        return not self.jobs and not self.has_more

    def is_yielding(self, now: int) -> bool:
        """Return whether the next job should only get a slot that no other job needs. See `JobRecord.yields_for`."""
        if self.kind is not LaneKind.RESUMED or not self.jobs:
            return False
        job = self.jobs[0].record
        return job.at <= now < job.ready_at

    def fill(self, rows: list[Row[JobRecord]], share: Share, basis: Basis, *, has_more: bool) -> None:
        """Choose the jobs to try from the first rows of the lane. Shares never override priorities."""
        lowest = min((row.record.priority for row in rows), default=0)
        own = [row for row in rows if row.record.priority > lowest or share.includes(row.record)]
        self.jobs = deque(own or rows)
        self.has_more = has_more or len(self.jobs) < len(rows)
        self.is_contended = share.workers > 1
        self.basis = basis

    def refill(self, share: Share, taken: Container[bytes]) -> Steps[None]:
        """Read the next jobs. `taken` has the keys of those that this worker is about to claim."""
        basis: Basis = set()
        rows = yield from Read(partial(first_rows, prefix=self.prefix, limit=PAGE_JOBS * share.workers), basis=basis)
        fresh = [row for row in rows if keys.key_of(row.record) not in taken]
        self.fill(fresh, share, basis, has_more=len(rows) == PAGE_JOBS * share.workers)

    def drop_claimed(self, count: int) -> Steps[None]:
        """Check the first `count` jobs just before they are claimed.

        One read is cheaper than a commit that conflicts.
        """
        first = [self.jobs.popleft() for _ in range(min(count, len(self.jobs)))]
        wanted = [JOBS + keys.key_of(row.record) for row in first]
        found = yield from Read(lambda reader: reader.get(wanted), basis=set())
        unchanged = [row for row, now in zip(first, found, strict=True) if row.position == (now.position if now else 0)]
        self.jobs.extendleft(reversed(unchanged))


class Sleepers(Lane):
    """The jobs of a handler whose sleep is over. `note_time` is called with a time at which there will be more."""

    def __init__(self, handler: str, now: Callable[[], int], note_time: Callable[[int], None]) -> None:
        super().__init__(keys.sleepers_prefix(handler), LaneKind.RESUMED)
        self._handler = handler
        self._now = now
        self._note_time = note_time

    def refill(self, share: Share, taken: Container[bytes]) -> Steps[None]:
        """Read the next jobs. All workers wake at the same moment, so each leaves the others some time for theirs."""
        now, limit = self._now(), PAGE_JOBS * share.workers
        self.basis = set()
        rows, later = yield from Read(partial(self._read, now + 1, limit), basis=self.basis)
        fresh = [row for row in checked(rows) if keys.key_of(row.record) not in taken]
        own = [row for row in fresh if share.includes(row.record)]
        self.jobs = deque(own or [row for row in reversed(fresh) if row.record.due_at + TAKEOVER_NS <= now])
        self.has_more = bool(rows) and not isinstance(rows, LastPage)
        self.is_contended = share.workers > 1
        if later:
            self._note_time(later[self._handler])
        if len(self.jobs) < len(fresh):
            self._note_time(fresh[0].record.due_at + TAKEOVER_NS)

    def _read(self, end: int, limit: int, reader: Reader) -> tuple[list[Row[JobRecord]], dict[str, int]]:
        rows, later = read_together(
            reader,
            lambda each: each.scan(self.prefix, self.prefix + pack_u64(end), limit),
            partial(reading.read_wake_times, handlers=[self._handler], since=end),
        )
        return rows, later


class Backlog(Lane):
    """The new jobs of a handler that needs no intake. They are claimed straight from the log.

    The handler's cursor follows a page at a time, past the jobs that are known to have a record.
    `last_cursors` has the cursor that this worker last saved for each handler. It outlasts the lane, and is only a
    hint.
    """

    def __init__(self, handler: HandlerSpec, monotonic: Callable[[], float], last_cursors: dict[str, int]) -> None:
        super().__init__(b"", LaneKind.NEW, has_more=False)
        self._handler = handler
        self._last_cursors = last_cursors
        self._unrecorded: dict[int, None] = {}  # the positions of the jobs' inputs, in order
        self._cursor = 0  # the handler's cursor, as last read or taken to be saved
        self._through = 0  # the position through which the backlog has been read
        self._monotonic = monotonic
        self._is_draining = False  # whether the workers have had more jobs than they can start at once
        self._oldest_position = 0  # that of the oldest job's input
        self._oldest_since = 0.0  # when that job became the oldest

    def forget(self) -> None:
        """Drop the cached jobs and the progress of the cursor."""
        super().forget()
        self._unrecorded.clear()
        self._cursor = self._through = 0

    def is_idle(self) -> bool:
        """Return whether the lane has neither jobs nor a cursor to save."""
        return super().is_idle() and self._reached() <= self._cursor

    def note_recorded(self, job: JobRecord) -> None:
        """Note that a job has a record now."""
        self._unrecorded.pop(job.event_position, None)

    def _reached(self) -> int:
        first = next(iter(self._unrecorded), None)
        return self._through if first is None else first - 1

    def is_recorded_through(self, position: int) -> bool:
        """Return whether all jobs through a position had a record in the states of `basis`."""
        return self._reached() >= position

    def take_cursor(self) -> int | None:
        """Return the position to save as the handler's cursor, if it is time to. The write needs `basis`."""
        reached = self._reached()
        if self.jobs or reached <= self._cursor:
            return None
        self._cursor = reached
        self._last_cursors[self._handler.name] = reached
        return reached

    def refill(self, share: Share, taken: Container[bytes]) -> Steps[None]:
        """Read the next jobs. `taken` has the keys of those that this worker is about to claim."""
        after = self._reached()
        if after > self._cursor:  # This progress is not saved yet, so it is only as valid as the earlier reads.
            basis = self.basis.copy()
        else:
            after = 0
            basis = set()
        self.has_more = False  # If the read fails, the next survey tries again.
        page = yield from Read(partial(self._read, after=after, share=share, taken=taken), basis=basis)
        self.basis, self._cursor, self._through = basis, page.cursor, page.through
        self._unrecorded = dict.fromkeys(row.record.event_position for row in page.jobs)

        fresh = [row for row in page.jobs if keys.key_of(row.record) not in taken]
        own = [row for row in fresh if share.includes(row.record)]
        if fresh and fresh[0].record.event_position != self._oldest_position:
            self._oldest_position = fresh[0].record.event_position
            self._oldest_since = self._monotonic()
        self._is_draining |= len(fresh) > share.slots
        if own:
            self.jobs = deque(own)
        elif page.is_last:
            self.jobs = deque(self._last_jobs_of_others(fresh, share))
        else:  # Only the jobs of others are left in `_PAGES_AHEAD` pages, so their workers are busy or dead.
            self.jobs = deque(fresh[:PAGE_JOBS])
        self.has_more = not page.is_last or len(self.jobs) < len(fresh)
        self.is_contended = share.workers > 1 and (page.is_last or not own)

    def _last_jobs_of_others(self, rows: list[Row[JobRecord]], share: Share) -> list[Row[JobRecord]]:
        """Choose among the jobs at the end of the backlog.

        After a drain, their workers are about to claim the first.
        """
        if not rows or not self._is_draining:
            return rows
        if self._monotonic() < self._oldest_since + _STALLED_SECONDS:
            return share.surplus(rows)
        stalled = share.rank_of(rows[0].record)
        return [row for row in reversed(rows) if share.rank_of(row.record) == stalled]

    def _read(self, reader: Reader, after: int, share: Share, taken: Container[bytes]) -> reading.BacklogPage:
        """Read pages until one has a job of this worker. Return one page with all jobs that need a first record."""
        limit = max(PAGE_RECORDS, PAGE_JOBS * share.workers)
        jobs: list[Row[JobRecord]] = []
        pages = 0
        handler = self._handler
        # Other workers would move the cursor too, and each wrong guess fetches a page in vain.
        likely_cursor = self._last_cursors.get(handler.name, 0) if share.workers == 1 else 0
        while True:
            page = reading.read_backlog(reader, handler.name, handler.stream, limit, after, likely_cursor=likely_cursor)
            pages += 1
            jobs += [row for row in page.jobs if row.record.order is None and row.record.status not in FINISHED]
            has_own = any(share.includes(row.record) and keys.key_of(row.record) not in taken for row in jobs)
            if has_own or page.is_last or pages == _PAGES_AHEAD:
                return msgspec.structs.replace(page, jobs=jobs)
            after = page.through
