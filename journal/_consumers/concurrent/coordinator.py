"""The main loop of a consumer that has several workers. Start reading at `Coordinator._step`.

It ends only if the consumer is stopping, if its cursor was moved or taken over, or if the journal cannot be used.
"""

from __future__ import annotations

import math
from functools import partial
from typing import NoReturn

from journal._consumers.concurrent.attempts import Attempts
from journal._consumers.concurrent.feed import EventScheduler, EventSettler, Feed
from journal._consumers.concurrent.operators import Operators
from journal._consumers.concurrent.saver import Saver
from journal._consumers.concurrent.turns import RunningEvent, Turns, note_failure
from journal._consumers.control import Control
from journal._consumers.events.concurrent_source import ConcurrentSource
from journal._consumers.events.source import log_line
from journal._consumers.loop import RETRY_DEFAULT
from journal._consumers.progress.ownership import OwnedCursor
from journal._consumers.recover import with_cursor
from journal._consumers.repairs.known_actions import KnownActions
from journal._core.requests import Block, Context, CursorChangedError, Read, Steps, StoppingError, Watch
from journal._log import outbox
from journal._log.hooks import Hooks
from journal._log.waiting import stream_key
from journal.values import Committed
from recovery import Settled
from recovery.halts import Halts
from recovery.retry import Retry
from recovery.scheduling.scheduler import Scheduler
from recovery.settler import Settler
from recovery.source import WalkOptions
from recovery.workers import Workers


class Coordinator:
    """One walk from a cursor that this handle owns."""

    def __init__(
        self,
        ctx: Context,
        hooks: Hooks,
        options: WalkOptions[Committed],
        cursor: OwnedCursor,
        control: Control,
        retry: Retry,
    ) -> None:
        self._ctx = ctx
        self._hooks = hooks
        self._cursor = cursor
        self._control = control
        self._halts = Halts()
        self._workers: Workers[RunningEvent] = Workers(self._halts)
        self._actions = actions = KnownActions(ctx, cursor.name, cursor.stream)
        self._source = source = ConcurrentSource(ctx, hooks, options, cursor.name)
        on_failure = partial(note_failure, ctx, self._halts)
        self._settler: EventSettler = Settler(source, with_cursor(options, cursor), self._halts, on_failure)
        pause = partial(_pause, ctx, retry)
        scheduler: EventScheduler = Scheduler(cursor.row.last_read, options.concurrency, pause, ctx.random)
        self._scheduler = scheduler
        attempts = Attempts(ctx, cursor, scheduler, actions, retry)
        self._feed = Feed(ctx, cursor, source, self._settler, scheduler, actions)
        self._saver = Saver(ctx, cursor, scheduler, attempts, actions)
        self._turns = Turns(ctx, cursor, scheduler, actions, self._feed, attempts, self._saver)
        self._operators = Operators(cursor, scheduler, actions, self._feed, attempts, self._saver)
        self._has_cursor_changed = False
        self._has_failed = False  # Nothing is saved after that, because a part may have been left in any state.

    def walk(self) -> Steps[NoReturn]:
        """Settle events until the walk has halted and its running events have ended. Then raise the reason."""
        yield from self._resume()
        try:
            while self._workers.busy or not self._is_halted() or self._has_more_to_save():
                try:
                    yield from self._step()
                except CursorChangedError:
                    self._has_cursor_changed = True
                except Exception as error:  # noqa: BLE001 - raised once the running events have ended
                    self._halts.stop_all(error)
                    self._has_failed = True
        except BaseException as interrupt:
            self._halts.interrupt(interrupt)
            raise
        yield from self._log_counts(has_moved=False)
        self._halts.first()  # This raises unless the consumer is only stopping.
        raise StoppingError

    def _resume(self) -> Steps[None]:
        yield from self._cursor.start_deferring()
        yield from Read(self._actions.read, is_long=True)
        yield from Read(self._cursor.check)  # One of those actions may have moved the cursor.
        start = self._scheduler.read_through
        yield from self._source.seek(start, through=start)
        yield from self._operators.resume()

    def _step(self) -> Steps[None]:
        """Do the first of these things that is due."""
        if self._workers.has_ended():
            yield from self._end(self._workers.take_ended())
            return
        if self._has_failed:
            yield from self._sleep(Watch(), is_watching=False)
            return
        defer_at = self._scheduler.defer_slow(self._ctx.monotonic())
        if self._has_cursor_changed:
            yield from self._operators.refresh()
            self._has_cursor_changed = False
        elif self._saver.is_due():
            yield from self._save()
        elif self._is_halted():
            yield from self._wait(defer_at, is_halted=True)
        elif self._actions.is_paused:
            yield from outbox.drain(self._ctx, self._hooks)  # A pause stops effects, but others still need the events.
            yield from self._wait(defer_at, is_halted=True)
        else:
            has_worked = yield from self._read_and_start()
            if not has_worked:
                yield from self._wait(defer_at, is_halted=False)

    def _read_and_start(self) -> Steps[bool]:
        """Add one event and start one, so that neither starves the other. Return whether there was anything to do."""
        has_read = yield from self._feed.advance()
        turn = self._scheduler.take(self._ctx.monotonic())
        if turn is None:
            self._feed.raise_read_error()
            return has_read
        if running := (yield from self._turns.begin(turn)):
            yield from self._run(running)
        return True

    def _run(self, running: RunningEvent) -> Steps[None]:
        """Call `intents`, and give the effects to a worker if there are any."""
        work = running.work
        if (yield from self._settler.plan(work)):
            try:
                yield from self._workers.start(running.turn.position, running, self._settler.run(work))
            except RuntimeError as error:  # No thread could start.
                work.failure = error
            else:
                return
        yield from self._end(running)

    def _end(self, running: RunningEvent) -> Steps[None]:
        yield from self._settler.count(running.work)
        if not self._has_failed:
            yield from self._turns.end(running)
            self._saver.note_progress()

    def _save(self) -> Steps[None]:
        before = self._cursor.row.cursor
        has_saved_actions = yield from self._saver.save()
        self._has_cursor_changed = has_saved_actions  # Even the walk's own actions move the fence.
        yield from self._log_counts(has_moved=self._cursor.row.cursor != before)

    def _log_counts(self, *, has_moved: bool) -> Steps[None]:
        cursor, counts = self._cursor, self._settler.take_counts()
        if has_moved or any(counts.values()):
            yield log_line(Settled(cursor.row.cursor, None, stream=cursor.stream, **counts), cursor.name)

    def _wait(self, defer_at: float, *, is_halted: bool) -> Steps[None]:
        """Save if that is due, and otherwise sleep until there may be something to do. A pause counts as a halt."""
        cursor = self._cursor
        is_watching = not is_halted and self._feed.is_caught_up()
        save_at = self._saver.due_at(is_watching=is_watching)
        if save_at <= self._ctx.monotonic():
            yield from self._save()
            return
        watch = Watch(
            keys=(stream_key(cursor.stream),),
            after=self._source.head,
            cursor_key=cursor.key,
            cursor=cursor.row,
            drains_from=self._ctx.drains_from,  # The next search drains the outbox.
            deadline=min(save_at, defer_at) if is_halted else min(save_at, defer_at, self._scheduler.next_due()),
        )
        self._control.watch = watch
        if self._is_halted() and not is_halted:  # That stop has woken the previous watch.
            return
        yield from self._sleep(watch, is_watching=is_watching)
        if is_watching and not self._workers.has_ended():
            self._feed.expect_events()  # The search also checks the cursor's row.

    def _sleep(self, watch: Watch, *, is_watching: bool) -> Steps[None]:
        """Sleep until a worker ends or the watch's deadline. With `is_watching`, the watch's commits end it too."""
        self._workers.wake_on_end(watch)
        if is_watching:
            yield from self._ctx.wait(watch)
        elif (seconds := watch.deadline - self._ctx.monotonic()) > 0:
            yield Block(watch, seconds if seconds < math.inf else None)

    def _is_halted(self) -> bool:
        """Return whether no further event may start."""
        return bool(self._halts) or self._control.is_stopping()

    def _has_more_to_save(self) -> bool:
        return not self._has_failed and self._saver.has_changes()


def _pause(ctx: Context, retry: Retry, count: int) -> float:
    """Return the pause after some failed probes. A long `retry` must not keep healthy groups waiting."""
    random = ctx.random()
    return min(retry.delay(count, random), RETRY_DEFAULT.delay(count, random))
