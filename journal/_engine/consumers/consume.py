"""`Journal.consumer`: rounds that walk the events as `recover` does, or with several workers, one endless walk."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NoReturn

from journal._base.primitives.requests import IDLE_POLL_SECONDS, Context, PollDelay, Read, Steps
from journal._base.support.imports import late_import
from journal._engine.consumers.concurrent.policy import Policy
from journal._engine.consumers.control import Control
from journal._engine.consumers.loop import Consumer, Restart
from journal._engine.consumers.progress.delays import RememberedStop
from journal._engine.consumers.progress.ownership import OwnedCursor
from journal._engine.consumers.recover import prepare_options
from journal._engine.consumers.rounds import EffectRounds, Start
from journal._engine.log import outbox
from journal._engine.log.hooks import Hooks
from journal.values import Committed
from recovery import Stop
from recovery.retry import Retry
from recovery.source import WalkOptions

if TYPE_CHECKING:
    from journal._engine.consumers.concurrent.coordinator import Coordinator


_KIND: Final = "consume"


def create_cursor(ctx: Context, hooks: Hooks, name: str, start: Start | int) -> Steps[None]:
    """Create a consumer's cursor without starting the consumer, unless it exists. A number is its position."""
    cursor = OwnedCursor(ctx, hooks.schema, name, None, Control(), kind=_KIND)
    if isinstance(start, int):
        return cursor.create(start)
    return EffectRounds(ctx, hooks, cursor, WalkOptions(intents=lambda _: []), start).create_cursor()


class EffectConsumer(Consumer):
    """Runs the effects of each event. `walk_options` are the fields of `recovery.source.WalkOptions`."""

    _kind = _KIND

    def __init__(
        self,
        ctx: Context,
        hooks: Hooks,
        control: Control,
        name: str,
        *,
        start: Start | None,
        retry: Retry,
        **walk_options: Any,
    ) -> None:
        options: WalkOptions[Committed] = WalkOptions(**walk_options, must_stop=control.is_stopping)
        super().__init__(ctx, hooks, control, name, options.stream, retry)
        self._rounds = EffectRounds(ctx, hooks, self._cursor, options, start)
        self._has_read_actions = False
        self._options = prepare_options(ctx, options)
        self._coordinator: type[Coordinator] | None = None
        if self._options.concurrency > 1:  # A program that only calls `recover` starts faster without the scheduler.
            with late_import():
                from journal._engine.consumers.concurrent import coordinator  # noqa: PLC0415
            self._coordinator = coordinator.Coordinator

    def _create_cursor(self) -> Steps[None]:
        return self._rounds.create_cursor()

    def _lead(self) -> Steps[None]:
        self._has_read_actions = False  # Each action ends `_lead`, so only the first round has to read them.
        return super()._lead()

    def _advance(self) -> Steps[Stop | Restart | None]:
        if self._coordinator is not None:
            policy = Policy(self._ctx, self._retry)
            coordinator = self._coordinator(self._ctx, self._hooks, self._options, self._cursor, self.control, policy)
            return (yield from coordinator.walk())
        actions = self._rounds.actions
        is_first = not self._has_read_actions
        if is_first:
            yield from Read(actions.read, is_long=True)
            self._has_read_actions = True
            if actions.index.count > 0:
                # An operator may have moved the cursor after we claimed it, but before we read the actions. The fence
                # only catches later actions, so without this check we would run effects from the old position.
                yield from Read(self._cursor.check)
        if actions.is_paused:
            yield from self._drain_while_paused()
        # Keep `read_through` while there are retries, because it is what makes new events wait for them.
        if not self._rounds.has_retries():
            yield from self._cursor.stop_deferring()
        stop = yield from self._rounds.advance(is_first=is_first)
        if isinstance(stop, RememberedStop):
            yield from self._delay(max(stop.delay_ends_at - self._ctx.now(), 0) / 1e9)
            stop = yield from self._rounds.advance(is_first=False)
        return stop

    def _drain_while_paused(self) -> Steps[NoReturn]:
        """Keep draining the outbox for other readers. Raise `RoundAbortedError` at the next action, or at a stop."""
        delay = PollDelay(math.inf, IDLE_POLL_SECONDS)
        while True:
            yield from outbox.drain(self._ctx, self._hooks)
            yield delay
            yield from Read(self._cursor.check)
