"""Finds the timers that are due, and fires them. There is no leader, so every handle that polls does the same."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import methodcaller
from typing import Final

from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import TimerRow
from journal._base.format.tables import FAILING_TIMERS, PENDING_TIMERS, TIMER_CLOCKS, TIMER_QUEUES
from journal._base.primitives import holds
from journal._base.primitives.requests import Block, Context, Log, Read, Sleeper, Steps
from journal._base.storage import Reader
from journal._base.support.redaction import error_text
from journal._engine.log.hooks import Hooks
from journal._engine.timers import permission, releasing, rows
from journal._engine.timers.firing import Firing, failure_log_line
from journal.errors import CorruptRecordError, JournalClosedError, JournalFullError

_POLL_SECONDS: Final = 0.5
"""Short enough that a timer fires within a second."""
_RETRY_SECONDS: Final = 10.0
"""How often a consumer's handle retries failing timers. Most of them need a deployment before they can succeed."""
_RETRIES_PER_ROUND: Final = 16
"""Each retry that fails needs an attempt of its own, and the healthy timers wait meanwhile."""
_QUEUES_END: Final = storage.prefix_end(TIMER_QUEUES)
_FAILING_END: Final = storage.prefix_end(FAILING_TIMERS)


def searches_for_work(now: int) -> list[Callable[[Reader], object]]:
    """Return reads that can share a round trip. One of them finds a row if `fire_before_recovery` has any work."""
    # The first range has the rows that a clock which has gone back leaves, followed by the failing timers.
    ranges = [(TIMER_CLOCKS + packing.pack_u64(now + 1), _FAILING_END), (PENDING_TIMERS, rows.due_end(now))]
    return [methodcaller("scan", start, end, 1) for start, end in ranges]


def has_work(ctx: Context, reader: Reader) -> bool:
    """Return whether `fire_before_recovery` has any work. A local store without timers pays for only one scan."""
    if not ctx.store.is_remote and not _has_timers(reader):
        return False
    return any(storage.read_together(reader, *searches_for_work(ctx.now())))


def _has_timers(reader: Reader) -> bool:
    return bool(reader.scan(TIMER_QUEUES, _QUEUES_END, 1))


def _has_failing_timers(reader: Reader) -> bool:
    return bool(reader.scan(FAILING_TIMERS, _FAILING_END, 1))


def fire_all(ctx: Context, hooks: Hooks) -> Steps[int]:
    """Fire every due timer, retry every failing one, and return the number of new events. See `Admin.fire_timers`."""
    yield from permission.record_hooks(ctx, hooks)
    poll = _Poll(ctx, hooks, must_stop=lambda: False)
    yield from poll.retry_all()
    yield from poll.fire_pending()
    return poll.fired


def fire_before_recovery(ctx: Context, hooks: Hooks, deadline: float) -> Steps[None]:
    """Fire timers for at most half of the time until a deadline, which leaves the other half for their effects."""
    if not ctx.store.owner:
        return
    halfway = (ctx.monotonic() + deadline) / 2
    poll = _Poll(ctx, hooks, must_stop=lambda: ctx.monotonic() >= halfway)
    try:
        yield from poll.fire_pending()
        while (yield from poll.retry_some()):
            yield from poll.fire_pending()
    except (JournalFullError, CorruptRecordError) as error:
        # On such a journal, `recover` must still finish the effects that it can.
        yield from _report_poll_failure(ctx, error)


def poll_beside_consumers(ctx: Context, hooks: Hooks, sleeper: Sleeper) -> Steps[None]:
    """Keep firing timers for as long as the handle has a consumer or projection, even one that is stuck or paused."""
    retry_at = 0.0
    was_failing = False
    while ctx.consumers:
        started = ctx.monotonic()
        pause = _POLL_SECONDS
        try:
            # This read only decides whether to look further, so a remote store need not flush for it.
            if (yield from Read(_has_timers, is_hint=True)):
                yield from permission.record_hooks(ctx, hooks)
                poll = _Poll(ctx, hooks, must_stop=lambda: not ctx.consumers)
                # Pause the retries only after one has failed here. If an older release has just failed to decode a
                # timer's event, this handle may be able to fire it at once.
                should_retry = started >= retry_at and (yield from Read(_has_failing_timers, is_hint=True))
                yield from poll.fire_pending()
                if should_retry:
                    if (yield from poll.retry_some()):
                        pause = 0  # The cause was fixed, so other retries will probably succeed too.
                    else:
                        retry_at = started + _RETRY_SECONDS
            was_failing = False
        except JournalClosedError:
            raise
        except Exception as error:  # noqa: BLE001 - the next poll tries again
            if not was_failing:
                yield from _report_poll_failure(ctx, error)
            was_failing = True
        remaining = started + pause - ctx.monotonic()
        if remaining > 0:
            yield Block(sleeper, remaining)


def _report_poll_failure(ctx: Context, error: Exception) -> Steps[None]:
    ctx.on_consumer_error(error)
    yield Log("warning", "timer_poll_failed", {"error": error_text(error, ctx.redact)})


class _Poll:
    """One search for timers to fire. It ignores those that become due after its start, so that it always ends.

    Attributes:
        fired: The number of events that it has appended.
    """

    def __init__(self, ctx: Context, hooks: Hooks, must_stop: Callable[[], bool]) -> None:
        self._ctx = ctx
        self._hooks = hooks
        self._must_stop = must_stop
        self._started_at = ctx.now()
        self.fired = 0

    def fire_pending(self) -> Steps[None]:
        """Fire the pending timers that are due, earliest first."""
        yield from self._correct_for_clock()
        start = PENDING_TIMERS
        while page := (yield from self._read_page(start, rows.due_end(self._started_at))):
            tried = yield from self._fire_page(page)
            if tried is None:
                return
            # The next timer of a stream that we have tried may be due too, and can belong anywhere after the first.
            start = min(map(rows.queue_key, tried), default=_key_after(page))

    def retry_all(self) -> Steps[None]:
        """Retry each failing timer once."""
        start = FAILING_TIMERS
        while page := (yield from self._read_page(start, _FAILING_END)):
            yield from self._fire_page(page)
            start = _key_after(page)

    def retry_some(self) -> Steps[bool]:
        """Retry a few failing timers, and return whether any has fired.

        They are taken from a random place in their queue, so that timers which keep failing can't starve the others.
        """
        middle = FAILING_TIMERS + packing.pack_u64(int(self._ctx.random() * 2**64))
        page = yield from self._read_page(middle, _FAILING_END, _RETRIES_PER_ROUND)
        if room := _RETRIES_PER_ROUND - len(page):
            page |= yield from self._read_page(FAILING_TIMERS, middle, room)
        fired_before = self.fired
        if page:
            yield from self._fire_page(page)
        return self.fired > fired_before

    def _read_page(self, start: bytes, end: bytes, limit: int = rows.STREAMS_PER_COMMIT) -> Steps[dict[bytes, str]]:
        if self._must_stop():
            return {}
        return (yield from Read(partial(rows.read_queue, start=start, end=end, limit=limit)))

    def _fire_page(self, page: dict[bytes, str]) -> Steps[list[TimerRow] | None]:
        """Fire the timers in a page of a queue. Return the ones that were tried, or `None` if no timer may fire."""
        firing = Firing(self._ctx, self._hooks)
        allowed = yield from firing.read_permission()
        if not allowed.allows_any:
            return None
        if self._ctx.store.is_restored:
            held = yield from Read(partial(holds.held_among, streams=page.values()))
            page = {key: stream for key, stream in page.items() if stream not in held}
        if not page:
            return []
        stored = yield from Read(partial(rows.read, streams=page.values()))
        first_timers = rows.first_timers(stored)
        yield from self._tidy_queue(page, first_timers)
        due_by = min(self._started_at, firing.now)
        due = [timer for timer in first_timers if timer.at <= due_by and rows.queue_key(timer) in page]
        ready = [timer for timer in due if timer.state in ("pending", "failing") and allowed.allows(timer)]
        if ready:
            ready = yield from firing.without_blocked(ready)
        if ready:
            self.fired += yield from firing.fire(ready)
        return ready

    def _tidy_queue(self, page: dict[bytes, str], first_timers: list[TimerRow]) -> Steps[None]:
        """Correct the rows of a page that don't match their streams' timers, as happens if those are unreadable."""
        current_keys = {rows.queue_key(timer) for timer in first_timers}
        outdated = {key: stream for key, stream in page.items() if key not in current_keys}
        if not outdated:
            return
        yield rows.requeue(outdated.values(), outdated)
        for timer in first_timers:
            if timer.state == "unreadable" and timer.stream in outdated.values():
                yield failure_log_line(timer)
                error = CorruptRecordError(None, "the stream's timers cannot be read", stream=timer.stream)
                self._ctx.on_consumer_error(error)

    def _correct_for_clock(self) -> Steps[None]:
        """Undo the holds and the cron ticks that were based on a clock which has since gone back."""
        now = self._ctx.now()
        correct = partial(releasing.correct_for_clock, now=now)
        start = TIMER_CLOCKS + packing.pack_u64(now + 1)
        while page := (yield from self._read_page(start, storage.prefix_end(TIMER_CLOCKS))):
            yield from rows.update_each(page.values(), correct, now)
            start = _key_after(page)


def _key_after(page: dict[bytes, str]) -> bytes:
    return max(page) + b"\x00"
