"""Schedules. A *tick* is an ordinary input whose ID is its time, so any number of workers create one job for it."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Collection, Container, Iterator
from datetime import UTC, date, datetime, time
from functools import partial
from itertools import islice, takewhile
from typing import Any, Final
from zoneinfo import ZoneInfo

from cronsim import CronSim
from msgspec.structs import replace

from journal._core.log import append, restores
from journal._core.log.checks import RequestWith
from journal._core.log.hooks import Hooks
from journal._core.log.schemas import Schema
from journal._core.log.streams import SCHEDULE_PREFIX, sequence_of
from journal._core.requests import Context, Log, Read, Steps
from journal._core.rows import all_rows, combine, first_rows, get_all
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import appended, supersede
from journal._format import job_index as keys
from journal._format.records import JobRecord, OperationRecord, ScheduleRecord, SubmissionRecord
from journal._store import (
    PAGE_RECORDS,
    STREAMS,
    TIME_MAX,
    Conflict,
    Decision,
    Reader,
    Receipt,
    Row,
    Write,
    identity_key,
)
from journal._support.sizes import SECOND_NS
from journal.app._engine.model.declarations import CLOCK_STEP_NS, HandlerSpec, ScheduleSpec
from journal.errors import SequenceConflictError

_LOOKBACK_TICKS_MAX: Final = 10_000
"""After a long outage, this many missed ticks are counted. The latest is then found without visiting the others."""
_AHEAD_NS: Final = 3600 * SECOND_NS
"""A schedule needs an operator if its ticks have been created for longer than this in advance."""
_UNDECLARED_NS: Final = 86_400 * SECOND_NS
"""A schedule that no release declares for this long starts afresh. A rollback usually ends sooner."""
_COVERED_MAX: Final = 8
"""The periods in a schedule's record. Each outage adds one, and a wrong clock needs only the longest gaps."""


class _ChangedError(Exception):
    """Another worker has moved the schedule, or it is held back."""


def ticks_after(spec: ScheduleSpec, after: int) -> Iterator[int]:
    """Yield the ticks later than a time, in increasing order. Times are nanoseconds since the epoch."""
    if isinstance(spec.when, int):
        interval = spec.when * SECOND_NS
        yield from range((after // interval + 1) * interval, TIME_MAX, interval)
        return
    for local in CronSim(spec.when, datetime.fromtimestamp(after // SECOND_NS, spec.zone)):
        tick = int(local.timestamp()) * SECOND_NS
        if tick > after:  # In the second pass of a repeated hour, a fixed time maps to the first pass.
            after = tick
            yield tick


def done_until(saved: ScheduleRecord, now: int) -> int:
    """Return the time after which a schedule has its next tick.

    Periods that the clock has yet to reach do not count.
    """
    saved = _rewound(saved, now)
    reached = max(now, saved.at)
    return max([saved.since, *(last for first, last in _covered(saved) if first <= reached)])


def is_ahead(saved: ScheduleRecord, now: int) -> bool:
    """Return whether the coming ticks have been created already. Only an operator can tell which clock was right."""
    return min(done_until(saved, now), saved.last_tick) > now + _AHEAD_NS


def future_job(head: Row[JobRecord] | None, now: int) -> str | None:
    """Return the ID of the job that has a schedule's turn, if it began to wait under a clock that was ahead."""
    if head is None or head.record.status != "waiting" or head.record.at <= now + _AHEAD_NS:
        return None
    return head.record.op_id


def _rewound(saved: ScheduleRecord, now: int) -> ScheduleRecord:
    """Return a record that applies now, if the clock has moved back since `saved` was written.

    Otherwise return that.
    """
    if saved.at <= now + CLOCK_STEP_NS:
        return saved
    # If it is this clock that is wrong, the old start applies again after the correction.
    return replace(saved, at=now, since=min(saved.since, now), covered=_cover(saved, saved.since, saved.since))


def _covered(saved: ScheduleRecord) -> tuple[tuple[int, int], ...]:
    return saved.covered or ((0, saved.last_tick),)  # A stored record may have no periods.


def _cover(saved: ScheduleRecord, first: int, last: int) -> tuple[tuple[int, int], ...]:
    """Return `saved.covered` with one more period. If that makes too many, the shortest gap is closed."""
    periods: list[tuple[int, int]] = []
    for start, end in sorted([*_covered(saved), (first, last)]):
        if periods and start <= periods[-1][1]:
            periods[-1] = (periods[-1][0], max(end, periods[-1][1]))
        else:
            periods.append((start, end))
    if len(periods) > _COVERED_MAX:
        index = min(range(1, len(periods)), key=lambda index: periods[index][0] - periods[index - 1][1])
        periods[index - 1 : index + 1] = [(periods[index - 1][0], periods[index][1])]
    return tuple(periods)


def resume(ctx: Context, name: str, end_pause: Steps[bool]) -> Steps[bool]:
    """End a handler's pause.

    If it has none and is a schedule that `is_ahead`, let it continue from the current time.
    """
    if (yield from end_pause):
        return True
    now = ctx.now()

    def decide(reader: Reader, _: object) -> Write:
        (row,) = reader.get([keys.SCHEDULES + name.encode()])
        if row is None or not is_ahead(row.record, now):
            return Write()
        return supersede(row, now, since=min(row.record.since, now), last_tick=0, covered=((0, now),))

    return bool(appended((yield from Decision(decide))))


def _due_ticks(spec: ScheduleSpec, after: int, now: int) -> Iterator[int]:
    return takewhile(lambda tick: tick <= now, ticks_after(spec, after))


def _latest_tick(spec: ScheduleSpec, after: int, now: int) -> tuple[int, int]:
    """Return the last due tick, and a lower bound on the number of those before it. There must be one."""
    if isinstance(spec.when, int):
        interval = spec.when * SECOND_NS
        return now // interval * interval, now // interval - after // interval - 1
    ticks = list(islice(_due_ticks(spec, after, now), _LOOKBACK_TICKS_MAX))
    latest, span = ticks[-1], 60 * SECOND_NS
    while len(ticks) == _LOOKBACK_TICKS_MAX and now - span > latest:
        if recent := deque(_due_ticks(spec, now - span, now), maxlen=1):
            return recent[0], len(ticks)
        span *= 2
    return max([latest, *_due_ticks(spec, latest, now)]), len(ticks) - 1


def tick_id(tick: int) -> str:
    """Return the ID of a tick's job, such as `2027-01-01T05:00:00Z`."""
    return f"{_moment(tick):%Y-%m-%dT%H:%M:%SZ}"


def _moment(tick: int) -> datetime:
    return datetime.fromtimestamp(tick // SECOND_NS, UTC)


def run_now(ctx: Context, hooks: Hooks, name: str, actor: str, position: int | None) -> Steps[str | None]:
    """Add a tick for the current second, and return its ID. See `Admin.run_schedule`."""
    schedules = yield from Read(read_schedules)
    reading.check_saved("schedule", name, schedules)
    stream, now = stream_of(name), ctx.now()
    (last,) = yield from Read(lambda reader: reader.get([STREAMS + stream.encode()]))
    if position not in (None, last.position if last else 0):
        return None
    op_id = f"{tick_id(now)}-manual"  # With the ID of a tick, it would replace that tick.
    expected = None if position is None else sequence_of(last)
    schema = Schema(ctx.codec, datetime, {}, ctx.redact)
    try:
        (result,) = yield from append.append(ctx, hooks, stream, [(op_id, _moment(now))], actor, expected, schema)
    except SequenceConflictError:
        return None
    return None if result.repeated else op_id


def stream_of(name: str) -> str:
    """Return the stream of a schedule's ticks."""
    return SCHEDULE_PREFIX + name


def read_schedules(reader: Reader) -> dict[str, ScheduleRecord]:
    """Read the schedules whose handlers have not been retired, by name."""
    records = [row.record for row in all_rows(reader, keys.SCHEDULES)]
    streams = {name: saved.stream for name, saved in reading.read_handlers(reader).items()} if records else {}
    return {record.name: record for record in records if streams.get(record.name) == stream_of(record.name)}


def register(ctx: Context, handlers: Collection[HandlerSpec]) -> Steps[dict[str, int]]:
    """Save the new schedules.

    Return the time after which each has ticks, by name. Only a `Ticker` changes a schedule.
    """
    specs = {handler.name: handler.schedule for handler in handlers if handler.schedule}
    decide = partial(_registration, specs, ctx.now())
    write = yield from Read(partial(decide, _=None))
    if write.records:
        write = (yield Decision(decide)).write
    starts: dict[str, int] = write.answer
    return starts


def _registration(specs: dict[str, ScheduleSpec], now: int, reader: Reader, _: object) -> Write:
    rows = get_all(reader, [keys.SCHEDULES + name.encode() for name in specs])
    writes, starts = [], {}
    for (name, spec), row in zip(specs.items(), rows.values(), strict=True):
        starts[name] = row.record.since if row else now
        if row is None:
            unsaved = ScheduleRecord(name=name, when=spec.when, timezone=spec.timezone, since=now, at=now)
            writes.append(supersede(Row(b"", 0, unsaved), now))
    return replace(combine(writes), answer=starts)


def _as_saved(spec: ScheduleSpec, saved: ScheduleRecord) -> ScheduleSpec:
    zone = UTC if saved.timezone == "UTC" else ZoneInfo(saved.timezone)
    return replace(spec, when=saved.when, timezone=saved.timezone, zone=zone)


def _start_after_change(saved: ScheduleRecord, spec: ScheduleSpec, now: int) -> int:
    """Return the time after which a changed schedule has ticks.

    It makes up for any ticks that the old one has missed.
    """
    old = _as_saved(spec, saved)
    next_tick = next(ticks_after(old, done_until(saved, now)), TIME_MAX)
    days = _days_if_once_a_day(old)
    is_daily = days is not None and days == _days_if_once_a_day(spec) and next_tick < TIME_MAX
    if not is_daily or next(ticks_after(spec, next_tick - 1), None) == next_tick:
        return min(next_tick - 1, now)
    # Only the time of day has moved, so each date keeps exactly one tick.
    midnight = datetime.combine(_date(next_tick, old), time(), spec.zone)
    start = int(midnight.timestamp()) * SECOND_NS - 1
    moved_tick = next(ticks_after(spec, start), next_tick)
    if all(_date(tick, old) == _date(tick, spec) for tick in (next_tick, moved_tick)):
        return start
    # The zones disagree about the date, so the nearest tick replaces the old one.
    distance = abs(moved_tick - next_tick)
    nearby = _due_ticks(spec, next_tick - distance, next_tick + distance)
    return min([moved_tick, *nearby], key=lambda tick: abs(tick - next_tick)) - 1


def _date(tick: int, spec: ScheduleSpec) -> date:
    return _moment(tick).astimezone(spec.zone).date()


def _days_if_once_a_day(spec: ScheduleSpec) -> list[str] | None:
    """Return the three fields that select the days, if a schedule has one fixed time of day."""
    if isinstance(spec.when, int):
        return None
    minute, hour, *days = spec.when.split()
    return days if minute.isdecimal() and hour.isdecimal() else None


def skip_until(reader: Reader, name: str, at: int) -> list[Write]:
    """Return the writes that keep a schedule, if there is one of this name, from having ticks up to a time."""
    return [supersede(row, at, since=at) for row in reader.get([keys.SCHEDULES + name.encode()]) if row]


class Ticker:
    """Creates the ticks of the schedules whose jobs one worker runs. Between ticks, it reads only once a minute.

    `starts` has the result of `register`. All workers follow the saved `when` and time zone. A worker replaces those
    with its own once no live background worker declares them, which serves both a rolling deployment and its rollback.
    """

    def __init__(
        self,
        ctx: Context,
        hooks: Hooks,
        handlers: Collection[HandlerSpec],
        starts: dict[str, int],
        *,
        is_background: bool,
    ) -> None:
        self._ctx = ctx
        self._hooks = hooks
        self._starts = starts
        self._is_background = is_background
        self._schedules = {handler.name: (handler, handler.schedule) for handler in handlers if handler.schedule}
        self._upcoming = [(0, name) for name in self._schedules]
        self._held: set[str] = set()
        self._reviewed_at = -TIME_MAX

    def next_at(self) -> int:
        """Return the time of the next tick, apart from those that are held back."""
        return self._upcoming[0][0] if self._upcoming else TIME_MAX

    def review(self, declared: Container[str]) -> Steps[None]:
        """Check the schedules again that were held back, met an error or differ from this code.

        Once a minute, and if the clock has moved back, check all of them. `declared` has the names of the app's
        handlers.
        """
        now = self._ctx.now()
        if abs(now - self._reviewed_at) >= CLOCK_STEP_NS:
            self._upcoming.clear()
            self._held.update(self._schedules)
            yield from _note_declarations(self._ctx, declared, now)
            self._reviewed_at = now
        for name in self._held:
            heapq.heappush(self._upcoming, (0, name))
        self._held.clear()

    def add_due(self) -> Steps[list[str]]:
        """Add the ticks that are due for some schedules, and return the streams of those that got one."""
        now = self._ctx.now()
        names: list[str] = []
        streams: list[str] = []
        while self.next_at() <= now and len(names) < PAGE_RECORDS:
            names.append(heapq.heappop(self._upcoming)[1])
        self._held.update(names)
        rows = yield from Read(partial(get_all, wanted=[keys.SCHEDULES + name.encode() for name in names]))
        now = self._ctx.now()  # After a slow read, the earlier time would look like a clock that has moved back.
        for name in names:
            row = rows[keys.SCHEDULES + name.encode()]
            handler, own = self._schedules[name]
            # A failover may have lost the record.
            current = row or Row(
                b"",
                0,
                ScheduleRecord(name=name, when=own.when, timezone=own.timezone, since=self._starts[name], at=now),
            )
            rewound = _rewound(current.record, now)
            if rewound is not current.record:
                yield supersede(current, now, since=rewound.since, covered=rewound.covered)
                self._starts[name] = min(self._starts[name], rewound.since)
                heapq.heappush(self._upcoming, (0, name))
                self._held.discard(name)
                continue
            if not _is_saved(own, current.record):
                current = yield from self._replace_if_unused(current, own, now)
            is_own = _is_saved(own, current.record)
            spec = own if is_own else _as_saved(own, current.record)
            after = done_until(current.record, now)
            next_at = next(ticks_after(spec, after), TIME_MAX)
            if next_at <= now:
                # Ticks that were added now would all start at the confirmation, whatever `missed` is.
                if (yield from restores.unconfirmed_restore(self._ctx)):
                    continue
                if (yield from Read(partial(_is_held_back, handler=handler, spec=spec))):
                    continue
                yield from self._add(handler, spec, current, after, now)
                streams.append(handler.stream)
            if is_own:
                self._held.discard(name)
                heapq.heappush(self._upcoming, (next_at, name))
        return streams

    def _replace_if_unused(self, row: Row[ScheduleRecord], spec: ScheduleSpec, now: int) -> Steps[Row[ScheduleRecord]]:
        """Save this worker's definition, unless another worker declares the saved one. Return the one that counts."""
        saved = row.record
        # Callers of `recover` are not listed as workers, so two releases would otherwise keep replacing each other's.
        if not self._is_background and saved.since != self._starts[saved.name]:
            return row
        workers = yield from Read(lambda _: reading.read_workers(self._ctx.store))
        if any((saved.name, saved.when, saved.timezone) in worker.schedules for worker in workers.values()):
            return row
        since = _start_after_change(saved, spec, now)
        result = yield from supersede(row, now, when=spec.when, timezone=spec.timezone, since=since)
        return next(iter(appended(result)), row)

    def _add(
        self, handler: HandlerSpec, spec: ScheduleSpec, row: Row[ScheduleRecord], after: int, now: int
    ) -> Steps[None]:
        skipped = 0
        if spec.missed == "latest":
            latest, skipped = _latest_tick(spec, after, now)
            ticks = [latest]
        else:
            ticks = list(islice(_due_ticks(spec, after, now), PAGE_RECORDS if spec.overlap else 1))
        first = after
        if skipped:
            first = ticks[0]
        moved = supersede(row, now, last_tick=ticks[-1], covered=_cover(row.record, first, ticks[-1]))
        moved.guards[keys.pause_key("handler", handler.name)] = 0
        lost_until = yield from restores.lost_until(self._ctx)
        maybe_lost = {tick_id(tick) for tick in ticks if tick <= lost_until}

        def commit(request_with: RequestWith, operations: list[OperationRecord]) -> Steps[Any]:
            submissions = [
                SubmissionRecord(each.stream, each.epoch, each.op_id, each.at, root=restores.BEFORE_RESTORE)
                for each in operations
                if each.op_id in maybe_lost
            ]
            whole = request_with(replace(moved, records=[*moved.records, *submissions]))
            request = whole if spec.overlap else Decision(partial(_unless_held_back, whole, handler, spec))
            result = yield from request
            absent = {identity_key(each.stream, each.epoch, each.op_id): 0 for each in operations}
            if isinstance(result, Conflict) and result.failed(moved.guards | absent):
                raise _ChangedError
            return result  # After any other conflict, `append` tries again with the stream's new epoch.

        existing = yield from Read(lambda reader: reading.read_identities(reader, handler.stream, map(tick_id, ticks)))
        new = [(tick_id(tick), _moment(tick)) for tick in ticks if tick_id(tick) not in existing]
        _, drafts = append.encode_operations(handler.schema, handler.stream, new)
        try:
            if drafts:
                yield from append.append_drafts(
                    self._ctx, self._hooks, handler.stream, handler.schema, drafts, commit=commit
                )
            elif not isinstance((yield from moved), Receipt):
                return
        except _ChangedError:
            return
        if skipped:
            yield Log(
                "warning", "ticks_skipped", {"handler": handler.name, "count": skipped, "op_id": tick_id(ticks[0])}
            )


def _note_declarations(ctx: Context, declared: Container[str], now: int) -> Steps[None]:
    """Record which schedules no running release declares, and restart those that return after a day of that."""
    rows = yield from Read(partial(all_rows, prefix=keys.SCHEDULES))
    elsewhere: set[str] = set()
    if any(row.record.name not in declared and not row.record.is_dropped for row in rows):
        workers = yield from Read(lambda _: reading.read_workers(ctx.store))
        elsewhere = {name for worker in workers.values() for name, _, _ in worker.schedules}
    for row in rows:
        saved = _rewound(row.record, now)
        fields: dict[str, Any] = {"since": saved.since, "covered": saved.covered}
        if saved.name in declared or saved.name in elsewhere:
            if saved.is_dropped:
                fields["covered"] = _cover(saved, now, now)
            if saved.undeclared_since:
                yield supersede(row, now, undeclared_since=0, is_dropped=False, **fields)
        elif not 0 < saved.undeclared_since <= now:
            yield supersede(row, now, undeclared_since=now, **fields)
        elif not saved.is_dropped and now - saved.undeclared_since >= _UNDECLARED_NS:
            yield supersede(row, now, is_dropped=True, **fields)


def _is_saved(spec: ScheduleSpec, saved: ScheduleRecord) -> bool:
    return (spec.when, spec.timezone) == (saved.when, saved.timezone)


def _is_held_back(reader: Reader, handler: HandlerSpec, spec: ScheduleSpec) -> bool:
    if reader.get([keys.pause_key("handler", handler.name)])[0]:
        return True
    if spec.overlap:
        return False
    if next(reading.unrecorded_jobs(reader, handler.name, handler.stream, 1), None):
        return True
    prefixes = [keys.status_prefix(status, handler.name) for status in ("pending", "running", "waiting")]
    prefixes.append(keys.GROUP_HEADS + keys.name_key(handler.name))  # A cancelled job's effect may still be running.
    return any(first_rows(reader, prefix, 1) for prefix in prefixes)


def _unless_held_back(
    request: Write | Decision, handler: HandlerSpec, spec: ScheduleSpec, reader: Reader, cache: dict[Any, Any]
) -> Write:
    """Check again in the commit. Separate reads can miss a job that is submitted, or whose status changes."""
    if _is_held_back(reader, handler, spec):
        raise _ChangedError
    return request.decide(reader, cache) if isinstance(request, Decision) else request
