"""Lets held timers fire, once an operator has checked the clock or the clock has gone back."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain

from msgspec.structs import replace

from journal._base import storage
from journal._base.format.records import TimerRow
from journal._base.format.tables import HELD_TIMERS, PENDING_TIMERS, TIMER_LISTS, TIMER_QUEUES
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.rows import pages
from journal._base.storage import Reader, SpaceClass, Write
from journal._engine.timers import checking, cron, permission, rows


def release(ctx: Context) -> Steps[int]:
    """Release the timers that are held now, and return their number. See `Admin.release_timers`."""
    yield Write(space_class=SpaceClass.CLEANUP)  # A read-only handle raises even if nothing is held.
    yield from _repair_queues()
    yield from _requeue_held()
    now = ctx.now()
    # List every timer before releasing any. The service fires a released timer at once, and may then set its
    # successor. If we released that one too, a clock that is years ahead would charge for all those years.
    held = yield from Read(partial(_find_held, now), is_long=True)

    def release_if_listed(timer: TimerRow) -> TimerRow:
        is_listed = timer.op_id in held[timer.stream]
        if is_listed and timer.is_untried:
            return replace(correct_for_clock(timer, now), state="pending", since=now)
        return timer

    for streams in _batches(held):
        yield from rows.update_each(streams, release_if_listed, now)
    return sum(len(op_ids) for op_ids in held.values())


def correct_for_clock(timer: TimerRow, now: int) -> TimerRow:
    """Undo a timer's hold or cron tick, if that was based on a clock which has since gone back."""
    if rows.assumed_time(timer) <= now:
        return timer
    if timer.cron and cron.is_ahead(timer, now):
        return cron.tick_after(timer, now, now)
    return replace(timer, since=now, state="pending" if timer.state == "held" else timer.state)


def _find_held(now: int, reader: Reader) -> dict[str, list[str]]:
    """Return the IDs of the timers that are held, by stream."""
    are_all_held = permission.find_timer_holding_all(now, reader) is not None
    due = storage.scan_range(reader, PENDING_TIMERS, rows.due_end(now))
    queued = chain(due, storage.scan_all(reader, HELD_TIMERS))
    held: dict[str, list[str]] = {}
    for streams in _batches(row.value.decode() for row in queued if not rows.is_damaged(row)):
        for timer in chain.from_iterable(rows.read(reader, streams).values()):
            is_held_with_all = are_all_held and timer.is_untried and timer.at <= now
            # A stored hold raises the alarm even if the clock has been corrected since, and the timer isn't late.
            has_own_hold = timer.state == "held" or rows.is_held(timer, now)
            if is_held_with_all or has_own_hold:
                held.setdefault(timer.stream, []).append(timer.op_id)
    return held


def _repair_queues() -> Steps[None]:
    """Put back the streams that are missing from the queues.

    If a row is damaged, rebuild all the queues, because such a row no longer says whose timer is missing.
    """
    damaged = yield from Read(_find_damaged, is_long=True)
    if not damaged:
        unqueued = yield from Read(checking.find_unqueued, is_long=True)
        for streams in _batches(unqueued):
            yield rows.requeue(streams)
        return
    all_streams = yield from Read(_streams_with_timers, is_long=True)
    for streams in _batches(all_streams):
        yield rows.requeue(streams)
    # Delete the damaged rows last. They are what makes `journal status` report the problem, so if we deleted
    # them first and then crashed, the timers that weren't back in a queue would silently never fire.
    leftovers = yield from Read(_find_damaged, is_long=True)
    yield rows.requeue([], leftovers)


def _requeue_held() -> Steps[None]:
    """Take streams out of the queue of held timers if they don't belong there, such as after their row was corrupt.

    A poll does that for the other queues, but never visits this one.
    """
    start = HELD_TIMERS
    while page := (yield from Read(partial(rows.read_queue, start=start, end=storage.prefix_end(HELD_TIMERS)))):
        yield rows.requeue(page.values(), page)
        start = max(page) + b"\x00"


def _find_damaged(reader: Reader) -> list[bytes]:
    return [row.key for row in storage.scan_all(reader, TIMER_QUEUES) if rows.is_damaged(row)]


def _streams_with_timers(reader: Reader) -> list[str]:
    return [rows.stream_of(row) for row in storage.scan_all(reader, TIMER_LISTS) if row.problem is None]


def _batches(streams: Iterable[str]) -> Iterator[list[str]]:
    return pages(streams, rows.STREAMS_PER_COMMIT)
