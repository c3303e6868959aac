"""The state of limits and schedules, for `Admin.status`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterable
from datetime import tzinfo
from typing import Any, Final

from journal._core.rows import first_rows, get_all
from journal._format import job_index as keys
from journal._format.job_index import LIMITS, SATURATED
from journal._format.records import SlotRow, WorkerRow
from journal._store import PAGE_RECORDS, STREAMS, Reader, Row, prefix_end
from journal.app._engine.limits.limits import LimitState, is_shared, read_slots
from journal.app._engine.model.declarations import Bounds, ScheduleSpec
from journal.app._engine.queue import schedules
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
    slots: dict[str, dict[bytes, SlotRow]] = defaultdict(dict)
    for key, slot in read_slots(store).items():
        slots[keys.split_count_key(slot.count)[0]][key] = slot
    found, start = [], b""
    while rows := first_rows(store, LIMITS, PAGE_RECORDS, start):
        name, value = keys.split_count_key(rows[0].record.count)
        prefix = keys.count_key(name)
        bounds, held = declared.pop(name, None), slots.pop(name, {})
        if not name:  # The calls that a `RetryAfter` holds are listed under their function.
            name = keys.split_count_key(value)[0]
            prefix += keys.count_key(name)
        own = [row for row in rows if row.key.startswith(LIMITS + prefix)]
        found.append(_limit_status(store, name, own, held, bounds=bounds, prefix=prefix, now=now))
        start = prefix_end(LIMITS + prefix)
    for name in {*declared, *slots}:
        bounds = declared.get(name) or Bounds(max(slot.concurrency for slot in slots[name].values()))
        found.append(_limit_status(store, name, [], slots[name], bounds=bounds, prefix=keys.count_key(name), now=now))
    return sorted(found, key=lambda limit: limit.name)


def _limit_status(
    store: Any,
    name: str,
    rows: list[Row[Any]],
    slots: dict[bytes, SlotRow],
    *,
    bounds: Bounds | None,
    prefix: bytes,
    now: int,
) -> LimitStatus:
    """Sum up the slots of a limit and its first `rows` in `LIMITS`. `prefix` selects all of its counts."""
    shared = {key: slot for key, slot in slots.items() if is_shared(slot.count)}
    by_count: dict[bytes, Row[Any] | None] = {row.record.count: row for row in rows}
    by_count.setdefault(prefix, None)
    counts = [LimitState(key, row, shared if is_shared(key) else {}, bounds, now) for key, row in by_count.items()]
    if len(rows) < PAGE_RECORDS:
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
        running=len(slots),
        waiting=waiting,
        held_until=held_until or None,
        is_saturated=bool(waiting) or is_full,
    )


def _rate(bounds: Bounds) -> tuple[int, float] | None:
    return (bounds.rate, bounds.period / 1e9) if bounds.rate else None


def schedule_statuses(
    reader: Reader, paused: Container[str], now: int, find_zone: FindZone, *, awaits_confirmation: bool
) -> list[ScheduleStatus]:
    """Return the schedules, ordered by name. One that a pause or a restore holds back is not late."""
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
        is_held_back = awaits_confirmation or record.name in paused
        if next_at is not None and not is_held_back:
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
