"""Counts the timers in each queue for a status, and describes those that block their streams."""

from __future__ import annotations

from functools import partial
from typing import Final

from journal._base import storage
from journal._base.format.records import TimerRow
from journal._base.format.tables import FAILING_TIMERS, HELD_TIMERS, PENDING_TIMERS
from journal._base.primitives.rows import read_each
from journal._base.storage import Reader, Store
from journal._base.support.sizes import SECOND_NS
from journal._engine.timers import rows
from journal._engine.timers.reports import describe
from journal.values.admin import TimerStatus

_LISTED_MAX: Final = 10
"""How many failing timers, and how many held ones, a summary describes. The others are only counted."""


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
        has_damaged_queue=any(read_each(store, _is_damaged, (PENDING_TIMERS, FAILING_TIMERS, HELD_TIMERS))),
    )


def describe_counts(summary: TimerStatus) -> str:
    """Return how many streams have timers in each state, or an empty string if there are none."""
    counts = {"pending": summary.pending, "failing": summary.failing, "held": summary.held}
    return ", ".join(f"{count:,} {state}" for state, count in counts.items() if count)


def blocking_timers(reader: Reader, limit: int = _LISTED_MAX) -> list[TimerRow]:
    """Return some of the timers that block their streams, because they are failing or held."""
    failing, held = read_each(reader, partial(_first_in_queue, limit=limit), (FAILING_TIMERS, HELD_TIMERS))
    return failing + held


def _first_in_queue(reader: Reader, queue: bytes, limit: int) -> list[TimerRow]:
    streams = rows.read_queue(reader, queue, storage.prefix_end(queue), limit)
    return rows.first_timers(rows.read(reader, streams.values()))


def _is_damaged(reader: Reader, queue: bytes) -> bool:
    """Look for a damaged row at the front of a queue, which is where it ends up once its timer is due."""
    return any(map(rows.is_damaged, reader.scan(queue, storage.prefix_end(queue), storage.PAGE_RECORDS)))
