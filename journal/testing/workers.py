"""Plays a saga's worker for `pass_time`: one walk at each stop, in which only the events that are due get a turn."""

from __future__ import annotations

import math
from collections.abc import Iterator
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from journal._base.format.records import ActionRow, FailedRow
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.storage import Reader
from journal._engine.consumers.concurrent.batch_policy import EndingPolicy
from journal._engine.consumers.concurrent.policy import NextTurn
from journal._engine.consumers.events.effect_calls import ConsumerWork
from journal._engine.consumers.named_recovery import NamedRecovery
from journal._engine.consumers.progress import deferred
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.log.cursors import read_row
from journal._engine.runtime.handle import Handle
from journal.aio import AsyncJournal
from journal.sagas import door
from journal.sagas.saga import Saga
from journal.sagas.workers import CONCURRENCY_DEFAULT
from journal.sync import Journal
from recovery import Retry, Stop
from recovery.rates import RateLimits
from recovery.source import WalkOptions

_RETRY: Final = Retry(jitter=False)
_NEVER: Final = 2.0**30
"""A time that `time.monotonic` won't reach. A float that exceeds it by years is still exact to a microsecond."""
_seen_actions: Final[WeakKeyDictionary[Handle, dict[str, int]]] = WeakKeyDictionary()
"""How many of the operators' actions each journal's workers have read, by the saga's name."""


class _ManualPolicy(EndingPolicy):
    """A consumer's backoffs, which only end when the journal's clock has reached their stored `retry_at`.

    `new_actions` are those since the worker's previous walk, or `None` if it's just starting.
    """

    workers_min = CONCURRENCY_DEFAULT

    def __init__(self, ctx: Context, new_actions: list[ActionRow] | None) -> None:
        super().__init__(ctx, _RETRY, max_sleep=0, deadline=math.inf)
        self._woken = {each.position for each in new_actions or () if each.action == "retry"}
        self._wakes_all = new_actions is None or None in self._woken

    def next_turn(self, work: ConsumerWork, cause: Stop | Exception, proposed: NextTurn) -> Steps[NextTurn]:
        yield from ()
        return proposed._replace(trips_breaker=False)  # A breaker pauses in real time.

    def due_after(self, seconds: float) -> float:
        return _NEVER + max(seconds, 1e-6) if seconds > 0 else 0

    def seconds_until(self, due: float) -> float:
        return round(max(due - _NEVER, 0), 6)

    def delay_at_start(self, position: int, row: FailedRow) -> float:
        return 0 if self._wakes_all or position in self._woken else (row.retry_at - self._ctx.now()) / 1e9


def play(j: Journal, saga: Saga[Any]) -> None:
    """Do the work of a saga that is due by the journal's clock."""
    saga._definition.require_cursor(j)
    j._run(_walk(j, saga.name, WalkOptions(intents=saga.intents(j))))


async def play_async(j: AsyncJournal, saga: Saga[Any]) -> None:
    """Act like `play`."""
    await door.in_thread(j, lambda: saga._definition.require_cursor(j.sync))
    await j._runtime.driver().run_detached(_walk(j, saga.name, WalkOptions(intents=saga.intents(j))))


def _walk(j: Journal | AsyncJournal, name: str, options: WalkOptions[Any]) -> Steps[None]:
    ctx = j._ctx
    policy = _ManualPolicy(ctx, (yield from Read(partial(_read_new_actions, j, name), is_long=True)))
    recovery = NamedRecovery(ctx, j._handle.hooks, name, options, start=None, max_sleep=0)
    # An `AsyncJournal` has a context of its own, but its polls ask that of its blocking journal.
    contexts, rates = (ctx, j._handle.ctx), ctx.rates
    try:
        for each in contexts:
            each.rates = RateLimits({}, ctx.new_lock())
        yield from recovery.run_batch(policy)
    finally:
        for each in contexts:
            each.rates = rates
    if policy.ending == "in_flight":
        raise ValueError(f"the consumer of saga {name!r} is running, so pass_time() can't play it. Stop it first.")


def _read_new_actions(j: Journal | AsyncJournal, name: str, reader: Reader) -> list[ActionRow] | None:
    counts = _seen_actions.setdefault(j._handle, {})
    first = counts.get(name)
    counts[name] = cursor_actions.read_index(reader, name, j._ctx.action_indexes).count
    return None if first is None else cursor_actions.read_actions(reader, name, first)


def read_wake_times(reader: Reader, name: str) -> Iterator[int]:
    """Yield when each of a consumer's polls and retries is due."""
    if row := read_row(reader, name):
        yield from (failed.retry_at for _, failed in deferred.read_failures(reader, name, row))
