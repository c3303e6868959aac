"""The walk of a consumer that has several workers, which reads on while events run.

Such a round ends only once the consumer is idle, or has halted and its workers have ended. That may take days, so the
walk also does the work of a round's end: it saves the cursor, logs its counts, and notices if the cursor has changed.
That pauses while the coordinator itself calls `intents`, or runs an event that may end the process.
"""

from __future__ import annotations

from typing import Final

from journal._core.consumers.events.effect_calls import ConsumerEffect, ConsumerEvent
from journal._core.consumers.events.source import JournalSource, log_line
from journal._core.consumers.progress.cursor_rows import SAVE_SECONDS
from journal._core.consumers.progress.ownership import OwnedCursor
from journal._core.log.waiting import stream_key
from journal._core.requests import Block, Context, Read, Sleeper, Steps, Watch
from journal.values import Committed
from recovery import Settled
from recovery.source import WalkOptions
from recovery.walker import Walker

_CAUGHT_UP_SAVE_SECONDS: Final = 0.05
"""How soon a walk that has read all events saves its progress. Callers of `wait_for_cursor` are waiting for that."""
_SEARCH_SECONDS: Final = 0.02
"""The end of an event causes another search only this long after the previous one. New events cause one at once."""


class LiveWalker(Walker[Committed, ConsumerEffect]):
    """Saves `cursor` itself. If a worker saved it, the next check would take that for an operator's move."""

    _source: JournalSource

    def __init__(
        self, ctx: Context, source: JournalSource, after: int, options: WalkOptions[Committed], cursor: OwnedCursor
    ) -> None:
        super().__init__(source, after, options)
        self._ctx = ctx
        self._cursor = cursor
        self._must_search = False
        self._searched_at = ctx.monotonic()
        self._saved_at = ctx.monotonic()  # A check of the row counts too.
        self._has_lost_cursor = False

    def _end(self, operation: ConsumerEvent) -> Steps[None]:
        yield from super()._end(operation)
        self._cursor.position = self._window.cursor
        # A busy walk may never wait.
        if not self._has_lost_cursor and self._ctx.monotonic() >= self._next_save_at(is_caught_up=False):
            yield from self._save_or_check()

    def _wait(self) -> Steps[None]:
        if self._has_lost_cursor:
            yield from super()._wait()
            return
        # A saved failure stops all streams, also while its event is being retried.
        reads_on = self._has_room() and self._cursor.row.failure is None and not self._source.is_bounded
        save_at = self._next_save_at(is_caught_up=reads_on)
        seconds = save_at - self._ctx.monotonic()
        if seconds <= 0:
            yield from self._save_or_check()
        elif not reads_on:
            sleeper = Sleeper()
            self._workers.wake_on_end(sleeper)
            yield Block(sleeper, seconds)
        elif self._must_search:
            yield from self._read_on()
        else:
            yield from self._watch_log(save_at)

    def _next_save_at(self, *, is_caught_up: bool) -> float:
        cursor = self._cursor
        if cursor.position > cursor.row.cursor:
            if cursor.row.failure is not None:  # Clear it now, so that an operator does not skip an event that has run.
                return self._saved_at
            if is_caught_up:
                return self._saved_at + _CAUGHT_UP_SAVE_SECONDS
        return self._saved_at + SAVE_SECONDS

    def _save_or_check(self) -> Steps[None]:
        cursor = self._cursor
        try:
            if cursor.position > cursor.row.cursor:
                yield from cursor.save()
                progress = Settled(cursor.position, None, stream=cursor.stream, **self._settler.take_counts())
                yield log_line(progress, cursor.name)
            else:  # Unlike an operator's action, `save_cursor` or a new owner does not make the next intent fail.
                yield from Read(cursor.check_unchanged)
        except Exception as error:  # noqa: BLE001 - raised once the running events have ended
            self._halts.add(self._window.cursor, error)
            self._has_lost_cursor = True
        self._saved_at = self._ctx.monotonic()

    def _watch_log(self, deadline: float) -> Steps[None]:
        """Sleep until a worker ends, an event or an outbox entry arrives, or the cursor's row changes."""
        ctx, cursor = self._ctx, self._cursor
        watch = Watch(
            keys=(stream_key(cursor.stream),),
            after=self._source.head,
            cursor_key=cursor.key,
            cursor=cursor.row,
            drains_from=ctx.drains_from,  # The next search drains the outbox.
            deadline=deadline,
        )
        self._workers.wake_on_end(watch)
        yield from ctx.wait(watch)
        # If workers keep waking this walk, no wait lasts long enough for a poll to find a new event.
        self._must_search = not self._workers.has_ended() or ctx.monotonic() >= self._searched_at + _SEARCH_SECONDS

    def _read_on(self) -> Steps[None]:
        self._must_search = False
        self._searched_at = self._ctx.monotonic()
        try:
            yield from self._source.seek_again(self._cursor.check_unchanged)
        except Exception as error:  # noqa: BLE001 - raised once the events that were read have ended
            self._halts.add(self._window.last_added + 1, error)
        else:
            self._has_added_all = False
