"""Lists timers in their public form."""

from __future__ import annotations

from collections.abc import Iterator

from journal._base import storage
from journal._base.codec.payloads import decode_json
from journal._base.format.records import TimerRow
from journal._base.format.tables import TIMER_LISTS
from journal._base.primitives.validation import check_stream
from journal._base.storage import Reader
from journal._base.support.times import to_datetime
from journal._engine.timers import rows
from journal.values import Timer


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
