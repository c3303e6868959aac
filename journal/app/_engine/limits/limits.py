"""Concurrency and rate limits that hold across processes.

A *count* is the state of a limit, or of one `by` value of a limit. Each slot in use is a numbered row in `SLOTS`. The
rest is one `LimitRecord`, which every `Decision` that changes the count supersedes. The commit that starts a call or an
execution also *takes* all of its counts. While a count has only slots, effects need no decision; see `guesses`.

A job that finds a count full waits in line for it. When there is room, the first jobs in line are woken, each with a
*reservation* that keeps newer calls from taking its place. A job that needs several counts waits for one at a time, in
a fixed order, and keeps its reservations only in the earlier ones. So the backlog of one `by` value never occupies a
limit that other values share. Until it runs, its reservations yield to the jobs that come before it.

A job that another count holds back, even one of its handler, has a reservation only if the whole line needs that count
too. Then no other job could use the room, and the reservation saves moving the whole line from one count to the other.
The exception is one job per count that has waited long and is next in each line. It would otherwise pass from line to
line for as long as each has a backlog.

A line is ordered by priority, and then by the time at which each job got in line. A job that is paused or has no worker
is woken without a reservation. It keeps its time, so it returns to the same place. A call outside a job cannot be
woken, so it makes its own reservation once no job is before it.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from journal import _store as store
from journal._core.requests import Context, Read, Steps
from journal._core.rows import all_rows, combine, first_rows, get_all
from journal._core.stored_jobs.reading import dead_among, read_listed_workers
from journal._core.stored_jobs.states import change
from journal._format import job_index as keys
from journal._format.job_index import LIMITS, Topic
from journal._format.records import FINISHED, JobRecord, LimitRecord, SlotRow
from journal._format.tables import SLOTS, slots_prefix
from journal._store import PAGE_RECORDS, Decision, LastPage, Merge, Reader, Row, SpaceClass, Store, Write, index_keys
from journal.app._engine.model.declarations import CLOCK_STEP_NS, AppContext, Bounds, LimitUse

_RESERVATION_NS: Final = 5_000_000_000
"""How long a woken job has to reach its call. After that it keeps its place in line, but not its slot."""
_STARVATION_NS: Final = 5_000_000_000
"""How long a job waits before it may keep a slot idle. A brief backlog should not cost throughput."""
_STARTS_MAX: Final = 64
"""Under a higher rate, starts are grouped into this many intervals per period, each counted at its latest time.

That bounds the size of a record, and costs at most 1/64 of the rate.
"""
_EXTRA_WAITERS: Final = 16
"""Waiters that are read beyond the free capacity, because some may turn out to need another count first."""


def counts_for(ctx: Context, uses: Iterable[LimitUse], argument: Any) -> tuple[bytes, ...]:
    """Return the counts that a call or an execution takes, in the order in which it waits for them.

    `argument` is passed to the `by` functions, whose exceptions propagate.
    """
    counts = set()
    for use in uses:
        value = b"" if use.by is None else ctx.codec.fingerprint(use.by(argument))
        counts.add(keys.count_key(use.name, value))
    return tuple(sorted(counts, key=lambda count: (is_shared(count), count)))


def is_shared(count: bytes) -> bool:
    """Return whether a count is that of a whole limit, and not of one `by` value."""
    return not keys.split_count_key(count)[1]


def read_slots(reader: Reader, prefix: bytes = SLOTS) -> dict[bytes, SlotRow]:
    """Read the slots that are in use, by the keys of their rows."""
    return {row.key: store.decode_row(row, SlotRow) for row in all_rows(reader, prefix)}


class LimitState:
    """A working copy of one count at the time `now`.

    Attributes:
        clock_error: If the count was written in the future, by how much its times were moved back to the present. They
            move again with each read, until the count is written.
    """

    def __init__(
        self, key: bytes, row: Row[LimitRecord] | None, slots: dict[bytes, SlotRow], bounds: Bounds | None, now: int
    ) -> None:
        self.key = key
        self._row = row
        self._now = now
        record = row.record if row else LimitRecord(key)
        self.bounds = bounds or Bounds(record.concurrency, record.rate, record.period)
        self.slots = slots
        self._slot_changes: dict[bytes, bytes | None] = {}
        self.clock_error = 0
        if record.at > now + CLOCK_STEP_NS:
            self.clock_error = record.at - now
        error = self.clock_error
        self.reservations = {job: expiry - error for job, expiry in record.reservations if expiry - error > now}
        self.held_until = record.held_until - error if record.held_until - error > now else 0
        self.has_waiters = record.has_waiters
        self.has_new_waiter = False
        self.common_counts = set(record.common_counts)
        self._starts = [(at - error, number) for at, number in record.starts]

    def room(self, job: bytes = b"") -> float:
        """Return how many more calls can start now. Only earlier reservations count against a `job` that has one."""
        if self.held_until:
            return 0
        reserved = [*self.reservations, job].index(job)
        return min(self.free_slots(), self._free_starts()) - reserved

    def free_slots(self) -> float:
        """Return how many more calls the concurrency allows."""
        if not self.bounds.concurrency:
            return math.inf
        return self.bounds.concurrency - len(self.slots)

    def _free_starts(self) -> float:
        if not self.bounds.rate:
            return math.inf
        return self.bounds.rate - sum(number for _, number in self._recent_starts())

    def _recent_starts(self) -> list[tuple[int, int]]:
        return [start for start in self._starts if start[0] > self._now - self.bounds.period]

    def retry_at(self) -> int | None:
        """Return when a full count may next have room, or `None` if a call has to end first."""
        if self.held_until:
            return self.held_until
        if self.free_slots() <= 0:
            return None
        times = [at + self.bounds.period for at, _ in self._recent_starts()]
        if self._free_starts() > 0:
            times += self.reservations.values()
        return min(times, default=None)

    def take(self, job: bytes, owner: int, permit: int, *, is_start: bool = True) -> None:
        """Hold a slot if the limit has a concurrency, and count a start if this is one."""
        self.reservations.pop(job, None)
        if self.bounds.concurrency:
            prefix = slots_prefix(self.key)
            candidates = (prefix + store.pack_u64(number) for number in itertools.count())
            key = next(key for key in candidates if key not in self.slots)
            self.slots[key] = SlotRow(self.key, owner, permit, self.bounds.concurrency)
            self._slot_changes[key] = store.encode(self.slots[key])
        if is_start:
            self.add_start()

    def next_start_at(self) -> int | None:
        """Return when a `RetryAfter` or the rate may next allow a start, or `None` if they allow one now."""
        if self.held_until:
            return self.held_until
        if self._free_starts() > 0:
            return None
        return self._recent_starts()[0][0] + self.bounds.period

    def forget_start(self, counted_at: int) -> None:
        """Take back a start that has not happened. One that was grouped with later ones stays counted."""
        starts = [(at, number - (at == counted_at)) for at, number in self._starts]
        self._starts = [start for start in starts if start[1]]

    def add_start(self) -> None:
        """Count a start against the rate."""
        rate, period = self.bounds.rate, self.bounds.period
        if not rate:
            return
        width = max(period // _STARTS_MAX, 1) if rate > _STARTS_MAX else 1
        intervals: dict[int, tuple[int, int]] = {}
        for at, number in sorted([*self._starts, (self._now, 1)]):
            earlier = intervals.get(at // width, (0, 0))[1]
            intervals[at // width] = (at, earlier + number)
        self._starts, total = [], 0  # Older starts are kept too, for a commit that read its clock before this one did.
        for at, number in reversed(intervals.values()):
            if total >= rate or len(self._starts) > _STARTS_MAX + 1:
                break
            self._starts.insert(0, (at, number))
            total += number

    def release(self, owner: int, permit: int) -> None:
        """Free a slot, if it is still held."""
        for key in [key for key, slot in self.slots.items() if slot.permit == permit and slot.owner == owner]:
            del self.slots[key]
            self._slot_changes[key] = None

    def reserve(self, job: bytes) -> None:
        """Keep room for a job."""
        if self.bounds.concurrency or self.bounds.rate:
            self.reservations[job] = self._now + _RESERVATION_NS

    def write(self) -> Write | None:
        """Return the write that stores the count, or `None` if nothing has changed."""
        has_waiters = self.has_waiters or self.has_new_waiter
        new = LimitRecord(
            count=self.key,
            concurrency=self.bounds.concurrency,
            rate=self.bounds.rate,
            period=self.bounds.period,
            starts=tuple(self._starts) if self._recent_starts() else (),
            reservations=tuple(self.reservations.items()),
            held_until=self.held_until,
            has_waiters=has_waiters,
            common_counts=tuple(sorted(self.common_counts)) if has_waiters else (),
            check_at=self.wake_at() if has_waiters else self._expires_at(),
        )
        rows = list(self._slot_changes.items())  # They get a record too, by which workers notice the change.
        if self._row is None:
            return Write(records=[replace(new, at=self._now)], rows=rows) if rows or index_keys(new) else None
        old = self._row.record
        if not rows and replace(new, at=old.at, previous=old.previous) == old:
            return None
        stored = replace(new, at=self._now, previous=self._row.position)
        return Write(records=[stored], rows=[*rows, *((key, None) for key in index_keys(old))])

    def wake_at(self) -> int | None:
        """Return when a worker should wake the jobs in line, or `None` if a call has to end first."""
        return 0 if self.room() > 0 else self.retry_at()

    def _expires_at(self) -> int | None:
        times = [self.held_until, *self.reservations.values()]
        times += [at + self.bounds.period for at, _ in self._recent_starts()]
        return max(times) or None


class LimitStates:
    """The counts that one `Decision`, or several merged ones, read and change at the time `now`. Call `writes` last.

    A count follows the bounds that `app` declares. If its limit is not there, it keeps those that it was last used
    with.
    """

    def __init__(self, reader: Reader, now: int, app: AppContext | None = None) -> None:
        self._reader = reader
        self.now = now
        self._declared: Mapping[str, Bounds] = {}
        self._served: set[str] = set()
        self._dead_workers: frozenset[int] = frozenset()
        if app is not None:
            self._declared = app.limits
            self._served.update(*app.running_workers.copy().values())
            self._dead_workers = app.dead_workers
        self._counts: dict[bytes, LimitState] = {}
        self.rows: dict[bytes, Row[Any] | None] = {}
        self._jobs: dict[bytes, Write] = {}
        self._released: dict[bytes, LimitState] = {}
        self._is_merged = False

    @classmethod
    def of(cls, app: AppContext, reader: Reader, cache: dict[Any, Any]) -> LimitStates:
        """Return the present counts for a decision.

        Merged decisions share them, so that one record takes many starts.
        """
        merge: Merge | None = cache.get(Merge)
        if merge is None:
            return cls(reader, app.ctx.now(), app)
        counts: LimitStates = merge.state or cls(merge.reader, app.ctx.now(), app)
        counts._is_merged = True
        merge.state = counts
        return counts

    def load(self, wanted: Iterable[bytes], *other_keys: bytes) -> list[LimitState]:
        """Return some counts. Those that were not used before are read together, and `other_keys` go into `rows`."""
        wanted = list(wanted)
        new = [key for key in dict.fromkeys(wanted) if key not in self._counts]
        if unread := [key for key in (*other_keys, *(LIMITS + key for key in new)) if key not in self.rows]:
            scans = [partial(read_slots, prefix=slots_prefix(key)) for key in new]
            rows, *found = store.read_together(self._reader, partial(get_all, wanted=unread), *scans)
            self.rows |= rows
            for key, slots in zip(new, found, strict=True):
                bounds = self._declared.get(keys.split_count_key(key)[0])
                self._counts[key] = LimitState(key, rows[LIMITS + key], slots, bounds, self.now)
        return [self._counts[key] for key in wanted]

    def find_blocker(self, wanted: Iterable[bytes], job: bytes, rank: bytes) -> LimitState | None:
        """Return the first count that has no room for a job, or that has a waiter before its `limit_rank`."""
        for count in self.load(wanted):
            if count.room(job) <= 0 and not count.next_start_at() and count.free_slots() > 0:
                self._reclaim_room(count, job, rank)
            if count.room(job) <= 0:
                return count
            if count.has_waiters and job not in count.reservations and self.has_earlier_waiter(count, rank):
                return count
        return None

    def _reclaim_room(self, count: LimitState, job: bytes, rank: bytes) -> None:
        """Take back room for a job from the jobs that come after it and are not running yet."""
        rows = get_all(self._reader, [keys.JOBS + other for other in reversed(count.reservations)])
        for other in (row.record for row in rows.values() if row and not row.record.owner):
            key = keys.key_of(other)
            if count.room(job) <= 0 and keys.limit_rank(other.priority, other.limited_since, key) > rank:
                del count.reservations[key]

    def has_earlier_waiter(self, count: LimitState, rank: bytes) -> bool:
        """Return whether a job is in line for a count before a `limit_rank`."""
        rows = first_rows(self._reader, keys.waiters_prefix(Topic.LIMIT + count.key), 1)
        return bool(rows) and rows[0].key[keys.TOPIC_PREFIX_BYTES :] < rank

    def find_full(self, wanted: Iterable[bytes], *, is_start: bool) -> list[LimitState]:
        """Return the counts that have no free slot, and for a start also those whose rate is used up."""
        return [count for count in self.load(wanted) if count.free_slots() <= 0 or (is_start and count.next_start_at())]

    def _may_reserve(self, count: LimitState, job: JobRecord, lines: Iterable[bytes]) -> bool:
        """Return whether a job that waits in `lines` may keep room in `count`: no other could use it, or it starves."""
        full = self.find_full(job.handler_counts, is_start=not job.is_counted)
        obstacles = {*lines, *(other.key for other in full)} - {count.key}
        if not obstacles or not obstacles.isdisjoint(count.common_counts):
            return True
        is_only_reservation = set(count.reservations) <= {keys.key_of(job)}
        return not full and is_only_reservation and self._is_starving(job, obstacles)

    def _is_starving(self, job: JobRecord, obstacles: set[bytes]) -> bool:
        """Return whether a job has waited long, and is next for a slot in each of some counts that have a backlog."""
        if self.now < job.limited_since + _STARVATION_NS:
            return False
        rank = keys.limit_rank(job.priority, job.limited_since, keys.key_of(job))
        return all(
            count.has_waiters and not count.next_start_at() and not self.has_earlier_waiter(count, rank)
            for count in self.load(sorted(obstacles))
        )

    def add_waiter(
        self, count: LimitState, awaited_limits: tuple[bytes, ...], job: bytes, handler_counts: tuple[bytes, ...]
    ) -> None:
        """Note that a job starts to wait for `count`. It gives up its reservations there and in later counts."""
        needed = {*awaited_limits, *handler_counts} - {count.key}
        if count.has_waiters or count.has_new_waiter:
            needed &= count.common_counts
        count.common_counts = needed
        count.has_new_waiter = True
        later = awaited_limits[awaited_limits.index(count.key) :] if count.key in awaited_limits else (count.key,)
        self.cancel_reservations(later, job)

    def release(self, wanted: Iterable[bytes], owner: int, permit: int) -> None:
        """Free the slots of a call or an execution. The jobs that can use them are woken at the end."""
        for count in self.load(wanted):
            count.release(owner, permit)
            self._released[count.key] = count

    def cancel_reservations(self, wanted: Iterable[bytes], job: bytes) -> None:
        """Give up the reservations of a job that did not use them."""
        for count in self.load(wanted):
            count.reservations.pop(job, None)

    def wake_waiters(self, count: LimitState) -> None:
        """Wake the first jobs in line, as far as there is room."""
        if not count.has_waiters or count.room() <= 0:
            return
        limit = int(min(count.room(), PAGE_RECORDS)) + _EXTRA_WAITERS
        prefix = keys.waiters_prefix(Topic.LIMIT + count.key)
        rows = first_rows(self._reader, prefix, limit)
        self.load(key for row in rows for key in (*row.record.awaited_limits, *row.record.handler_counts))
        runnable = self._runnable({row.record.handler for row in rows})
        for row in rows:
            if count.room() <= 0:
                return
            job = keys.key_of(row.record)
            if job in self._jobs:
                continue
            if row.record.handler in runnable:
                self._jobs[job] = self._grant(count, row)
            else:
                self._jobs[job] = change(row, "wake", self.now)
        if not rows or isinstance(rows, LastPage):
            count.has_waiters = False
        else:
            count.has_waiters = bool(first_rows(self._reader, prefix, 1, rows[-1].key + b"\x00"))

    def _runnable(self, handlers: set[str]) -> set[str]:
        """Return those of some handlers that have a worker and are not paused."""
        if not handlers <= self._served:
            for number, worker in read_listed_workers(self._reader).items():
                if number not in self._dead_workers:
                    self._served.update(worker.handlers)
        pauses = get_all(self._reader, [keys.pause_key("handler", name) for name in sorted(handlers)])
        return {name for name in handlers & self._served if not pauses[keys.pause_key("handler", name)]}

    def drop_useless_reservations(self, count: LimitState) -> None:
        """Take back the room of jobs that have ended, are parked or paused, have no worker, or need a full count."""
        rows = get_all(self._reader, [keys.JOBS + job for job in count.reservations])
        jobs = [row.record for row in rows.values() if row]
        runnable = self._runnable({job.handler for job in jobs})
        for job in jobs:
            lines = [topic[1:] for topic in job.topics if topic.startswith(Topic.LIMIT)]
            may_keep = job.owner or (job.handler in runnable and self._may_reserve(count, job, lines))
            if job.status in (*FINISHED, "parked") or not may_keep:
                del count.reservations[keys.key_of(job)]

    def _grant(self, count: LimitState, row: Row[JobRecord]) -> Write:
        """Wake the first job in line for `count`, or move it to the line of another count that it needs."""
        job = keys.key_of(row.record)
        awaited_limits = row.record.awaited_limits or (count.key,)
        others = [key for key in awaited_limits if key != count.key]
        blocker = self.find_blocker(others, job, row.key[keys.TOPIC_PREFIX_BYTES :])
        for needed in self.load(awaited_limits):
            if needed is blocker:
                break
            if self._may_reserve(needed, row.record, [blocker.key] if blocker else []):
                needed.reserve(job)
        if blocker is None:
            return change(row, "wake", self.now, awaited_limits=awaited_limits)
        self.add_waiter(blocker, awaited_limits, job, row.record.handler_counts)
        topics = [topic for topic in row.record.topics if topic != Topic.LIMIT + count.key]
        return change(row, "watch", self.now, topics=(*topics, Topic.LIMIT + blocker.key))

    def writes(self) -> list[Write]:
        """Return the writes that a decision has to include. If it is merged, the store calls `finish` instead."""
        if self._is_merged:
            return []
        return self._final_writes()

    def finish(self) -> Write:
        """Return the write that follows those of the merged decisions."""
        return combine(self._final_writes())

    def _final_writes(self) -> list[Write]:
        """Return the writes for the counts that have changed, and for the jobs that were woken or moved."""
        for released in self._released.values():
            self.wake_waiters(released)
        changed = [count.write() for count in self._counts.values()]
        return [*filter(None, changed), *self._jobs.values()]


def changing_counts(
    app: AppContext, apply: Callable[[LimitStates], object], space_class: SpaceClass = SpaceClass.NEW_WORK
) -> Decision:
    """Return the decision that stores what `apply` does to the counts.

    Its `answer` is the time at which they were read.
    """

    def decide(reader: Reader, cache: dict[Any, Any]) -> Write:
        counts = LimitStates.of(app, reader, cache)
        apply(counts)
        return replace(combine(counts.writes()), space_class=space_class, answer=counts.now)

    return Decision(decide, merges=True)


def check_counts(app: AppContext, wanted: list[bytes]) -> Decision:
    """Return the decision that wakes the waiters of some counts, as far as the app's bounds allow."""

    def wake(counts: LimitStates) -> None:
        for count in counts.load(wanted):
            if count.reservations and count.room() <= 0:
                counts.drop_useless_reservations(count)
            counts.wake_waiters(count)

    return changing_counts(app, wake)


def _find_dead_workers(source: Store) -> frozenset[int]:
    listed = read_listed_workers(source)
    dead = dead_among(source, {worker.owner for worker in listed.values()})
    return frozenset(number for number, worker in listed.items() if worker.owner in dead)


def review_counts(app: AppContext, wanted: list[bytes]) -> Steps[None]:
    """Find the listed workers that have died, and then apply `check_counts`.

    Most reviews change nothing. Those are not committed, because they would compete with the calls of a busy count.
    """
    app.dead_workers = yield from Read(lambda _: _find_dead_workers(app.ctx.store))
    decision = check_counts(app, wanted)
    if (yield from Read(lambda reader: decision.decide(reader, {}), basis=set())).records:
        yield decision
