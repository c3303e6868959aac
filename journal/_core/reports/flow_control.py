"""The state of limits and schedules, for `Admin.status`."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from datetime import tzinfo
from typing import Any, Final

from journal._core.jobs.limits.limits import LimitState, is_shared
from journal._core.jobs.model.declarations import Bounds, ScheduleSpec
from journal._core.jobs.model.reading import first_rows, get_all
from journal._core.jobs.queue import schedules
from journal._format import job_index as keys
from journal._format.job_index import LIMITS, SATURATED
from journal._format.records import WorkerRow
from journal._store import PAGE_RECORDS, STREAMS, Reader, prefix_end
from journal.values.admin import LimitStatus, ScheduleStatus

FindZone = Callable[[str], tzinfo | None]
"""Returns the time zone with a name, or `None` if it is unknown."""

_LATE_SECONDS: Final = 60
"""A tick that is due for this long is late. A running worker creates it within a second."""
_LINES_MAX: Final = 16
"""The `by` values of one limit whose waiting jobs are counted. Each takes a round trip; the others count as one job."""


def limit_statuses(store: Any, workers: Iterable[WorkerRow], now: int) -> list[LimitStatus]:
    """Return the limits that are in use or that workers declare, ordered by name."""
    declared = {name: Bounds(*bounds) for worker in workers for name, *bounds in worker.limits}
    found, start = [], b""
    while rows := first_rows(store, LIMITS, PAGE_RECORDS, start):
        name, value = keys.split_count_key(rows[0].record.count)
        prefix = keys.count_key(name)
        bounds = declared.pop(name, None)
        if not name:  # The calls that a `RetryAfter` holds are listed under their function.
            name = keys.split_count_key(value)[0]
            prefix += keys.count_key(name)
        counts = [LimitState(row.record.count, row, bounds, now) for row in rows if row.key.startswith(LIMITS + prefix)]
        found.append(_limit_status(store, name, counts, prefix))
        start = prefix_end(LIMITS + prefix)
    found += [LimitStatus(name, bounds.concurrency or None, _rate(bounds)) for name, bounds in declared.items()]
    return sorted(found, key=lambda limit: limit.name)


def _limit_status(store: Any, name: str, counts: list[LimitState], prefix: bytes) -> LimitStatus:
    """Sum up the first counts of a limit. `prefix` selects all of them."""
    if len(counts) < PAGE_RECORDS:
        lines = [count.key for count in counts if count.has_waiters]
        total = len(lines)
    else:
        lines = [row.record.count for row in first_rows(store, SATURATED + prefix, _LINES_MAX)]
        total = store.count(SATURATED + prefix)
    waiting = sum(store.count(keys.waiters_prefix(keys.Topic.LIMIT + line)) for line in lines[:_LINES_MAX])
    waiting += max(total - _LINES_MAX, 0)
    held_until = max(count.held_until for count in counts)
    is_full = any(count.room() <= 0 for count in counts if is_shared(count.key))
    return LimitStatus(
        name=name,
        concurrency=counts[0].bounds.concurrency or None,
        rate=_rate(counts[0].bounds),
        running=sum(len(permits) for count in counts for permits in count.holders.values()),
        waiting=waiting,
        held_until=held_until or None,
        is_saturated=bool(waiting) or is_full,
    )


def _rate(bounds: Bounds) -> tuple[int, float] | None:
    return (bounds.rate, bounds.period / 1e9) if bounds.rate else None


def schedule_statuses(reader: Reader, paused: Container[str], now: int, find_zone: FindZone) -> list[ScheduleStatus]:
    """Return the schedules, ordered by name."""
    records = schedules.read_schedules(reader)
    streams = get_all(reader, [STREAMS + schedules.stream_of(name).encode() for name in records])
    heads = get_all(reader, [keys.GROUP_HEADS + keys.name_key(name) + keys.SCHEDULE_ORDER for name in records])
    found = []
    for record, stream, head in zip(records.values(), streams.values(), heads.values(), strict=True):
        next_at = None
        if zone := find_zone(record.timezone):
            spec = ScheduleSpec(record.when, record.timezone, zone, missed="latest", overlap=True)
            next_at = next(schedules.ticks_after(spec, schedules.done_until(record, now)), None)
        late_seconds = 0.0
        if next_at is not None and record.name not in paused:
            late_seconds = max(now - next_at, 0) / 1e9
        status = ScheduleStatus(
            name=record.name,
            when=record.when,
            timezone=record.timezone,
            last_at=record.last_tick or None,
            next_at=next_at,
            late_seconds=late_seconds,
            is_late=late_seconds > _LATE_SECONDS,
            position=stream.position if stream else 0,
            is_ahead=schedules.is_ahead(record, now),
            blocked_by=schedules.future_job(head, now),
        )
        found.append(status)
    return found
