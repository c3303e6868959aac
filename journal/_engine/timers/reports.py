"""Lists timers, and summarizes them for `journal status`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal._base import storage
from journal._base.codec.payloads import decode_json
from journal._base.format.records import TimerRow
from journal._base.format.tables import FAILING_TIMERS, HELD_TIMERS, PENDING_TIMERS, TIMER_LISTS
from journal._base.primitives.validation import check_stream
from journal._base.storage import Reader, Store
from journal._base.support.sizes import SECOND_NS
from journal._base.support.times import to_datetime
from journal._engine.timers import rows
from journal.values import Timer
from journal.values.admin import TimerStatus

_LISTED_MAX: Final = 10
"""How many failing timers, and how many held ones, a summary describes. The others are only counted."""


def list_timers(reader: Reader, stream: str | None, now: int) -> list[Timer]:
    """Return the timers of one stream or of all streams, earliest first. See `Journal.timers`."""
    if stream is None:
        timers = sorted(scan_timers(reader), key=lambda timer: timer.at)
    else:
        timers = rows.read_stream(reader, check_stream(stream))
    return [describe(timer, now) for timer in timers]


def scan_timers(reader: Reader) -> Iterator[TimerRow]:
    """Yield every timer, reading a page of streams at a time."""
    for row in storage.scan_all(reader, TIMER_LISTS):
        yield from rows.decode(row)


def describe(timer: TimerRow, now: int) -> Timer:
    """Return the public form of a timer."""
    return Timer(
        stream=timer.stream,
        name=timer.label,
        op_id=timer.op_id,
        at=to_datetime(timer.at),
        data=decode_json(timer.payload) if timer.payload else None,
        state="held" if rows.is_held(timer, now) else timer.state,
        error=timer.error or None,
        cron=timer.cron or None,
        timezone=timer.timezone or None,
    )


def summarize(store: Store, now: int, limit: int = _LISTED_MAX) -> TimerStatus:
    """Count the streams in each queue, and describe up to `limit` failing timers and as many held ones."""
    earliest = rows.read_earliest(store, storage.prefix_end(PENDING_TIMERS))
    late_ns = 0 if earliest is None else max(rows.lateness(earliest, now), 0)
    return TimerStatus(
        pending=store.count(PENDING_TIMERS),
        failing=store.count(FAILING_TIMERS),
        held=store.count(HELD_TIMERS),
        earliest=None if earliest is None else describe(earliest, now),
        late_seconds=late_ns / SECOND_NS,
        blocking=[describe(timer, now) for timer in blocking_timers(store, limit)],
        has_damaged_queue=_has_damaged_queue(store),
    )


def blocking_timers(reader: Reader, limit: int = _LISTED_MAX) -> list[TimerRow]:
    """Return some of the timers that block their streams, because they are failing or held."""
    return _first_in_queue(reader, FAILING_TIMERS, limit) + _first_in_queue(reader, HELD_TIMERS, limit)


def _first_in_queue(reader: Reader, queue: bytes, limit: int) -> list[TimerRow]:
    streams = rows.read_queue(reader, queue, storage.prefix_end(queue), limit)
    return rows.first_timers(rows.read(reader, streams.values()))


def _has_damaged_queue(reader: Reader) -> bool:
    """Look for a damaged row at the front of each queue, which is where it ends up once its timer is due."""
    for queue in (PENDING_TIMERS, FAILING_TIMERS, HELD_TIMERS):
        front = reader.scan(queue, storage.prefix_end(queue), storage.PAGE_RECORDS)
        if any(rows.is_damaged(row) for row in front):
            return True
    return False
