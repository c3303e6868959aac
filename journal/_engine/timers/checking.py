"""Finds the timers that can never fire, because their row is unreadable or no queue points to it."""

from __future__ import annotations

from collections.abc import Iterator

from journal._base import storage
from journal._base.format.records import TimerRow
from journal._base.format.tables import TIMER_LISTS
from journal._base.primitives.rows import pages
from journal._base.storage import Reader
from journal._engine.timers import rows
from journal.values import Finding


def check_rows(reader: Reader) -> Iterator[Finding]:
    """Yield a finding for each stream whose timers can't fire, for `verify(deep=True)`."""
    for page in _pages_of_first_timers(reader):
        for timer in page:
            if timer.state == "unreadable":
                advice = "Cancel them with cancel_timers(), and set them again."
                yield Finding("timers", None, f"the timers of stream {timer.stream!r} cannot be read. {advice}")
        for stream in _unqueued(reader, page):
            advice = "Run `journal release-timers` to put them back."
            yield Finding("timers", None, f"the timers of stream {stream!r} are missing from their queue. {advice}")


def find_unqueued(reader: Reader) -> list[str]:
    """Return the streams that have timers, but no row in a queue."""
    return [stream for page in _pages_of_first_timers(reader) for stream in _unqueued(reader, page)]


def _pages_of_first_timers(reader: Reader) -> Iterator[list[TimerRow]]:
    first_timers = (timer for row in storage.scan_all(reader, TIMER_LISTS) for timer in rows.decode(row)[:1])
    return pages(first_timers, storage.PAGE_RECORDS)


def _unqueued(reader: Reader, first_timers: list[TimerRow]) -> Iterator[str]:
    readable = [timer for timer in first_timers if timer.state != "unreadable"]
    queue_rows = reader.get([rows.queue_key(timer) for timer in readable])
    suspects = [timer for timer, row in zip(readable, queue_rows, strict=True) if row is None]
    for timer in suspects:
        # The service may have fired or cancelled the timer since we read it, which also deletes
        # its row in the queue. Read both rows at once, so that we don't report that as damage.
        stream_row, queue_row = reader.get([rows.key_of(timer.stream), rows.queue_key(timer)])
        is_still_first = stream_row is not None and rows.decode(stream_row)[:1] == [timer]
        if is_still_first and queue_row is None:
            yield timer.stream
