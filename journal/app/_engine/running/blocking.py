"""How a call waits: it blocks its branch, and the job is suspended once every branch is blocked."""

from __future__ import annotations

import math
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from journal._core.requests import Block, LetTasksRun, Read, Steps, Suspended
from journal._core.stored_jobs import topics
from journal._format.job_index import JOBS, Topic
from journal._store import Reader
from journal.app._engine.limits.permits import Delayed, Permit
from journal.app._engine.model.declarations import POLL_SECONDS
from journal.app._engine.running.branches import Missing, OpenCall, Wait
from journal.app._engine.running.cancellation import offer_cancellation
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.path import diverge

_YIELD_CALLS_MIN: Final = 32
"""A job with fewer recorded calls is cheap to replay, and keeps its turn."""
_YIELD_NS_PER_CALL: Final = 1_000_000
"""Several times the cost of replaying a call, so that replays take a small part of a busy worker's time."""
_YIELD_NS_MAX: Final = 2_000_000_000
"""Bounds how late a job learns of a failure that follows a result."""
_UNSTABLE_ARGUMENT: Final = (
    "the job did not repeat the call that was accepted earlier, so if an argument is a random value or the time, "
    "first compute it in a step"
)


class _Checked(NamedTuple):
    """The topics that a poll has found unchanged, and the head of the log before it read them."""

    head: int
    unchanged: frozenset[bytes]


_NOTHING_CHECKED: Final = _Checked(-1, frozenset())


def block(execution: Execution, open_call: OpenCall, wait: Wait) -> Steps[None]:
    """Return when `wait` may be over, or raise `Suspended`. Call `CallReplay.unblock` once it is over."""
    yield from offer_cancellation(execution, open_call)
    replay = execution.replay
    replay.block(open_call, wait)
    open_call.may_continue = False
    checked = _NOTHING_CHECKED
    if open_call.is_async:
        yield LetTasksRun()  # New tasks start their timers and threads, and cancelled ones stop them.
    while not open_call.may_continue:
        execution.check()
        if _should_suspend(execution, open_call):
            raise _suspend(execution)
        if open_call.is_main and (call := execution.unsaved_wait):
            execution.unsaved_wait = None
            yield from execution.recorder.record(call)
        elif replay.is_poller(open_call):
            yield Block(open_call, POLL_SECONDS)
            checked = yield from _poll(execution, open_call, checked)
        else:
            yield Block(open_call)
            if wait.is_delay and replay.is_poller(open_call):
                return  # The call ahead of it has gone on, so there may be room for this one too.


def block_delayed(execution: Execution, open_call: OpenCall, permit: Permit, delayed: Delayed) -> Steps[None]:
    """Act like `block` for a call that a limit or a pause has delayed."""
    permit.was_delayed = True
    name = delayed.name() or permit.spec.name
    if delayed.count is None:
        wait = Wait(reason="paused", name=name, topics=(Topic.RESUMPTION + name.encode(),))
    else:
        topic = Topic.LIMIT + delayed.count
        wait = Wait(
            reason="limit", name=name, topics=(topic,), awaited_limits=permit.counts(), limited_since=permit.since
        )
    yield from block(execution, open_call, wait)


def _should_suspend(execution: Execution, open_call: OpenCall) -> bool:
    replay = execution.replay
    if not open_call.can_block:
        return True
    if execution.is_dry and not replay.unreached:
        return replay.is_poller(open_call) and replay.is_at_rest()
    if execution.has_returned and not execution.has_unfinished_work():  # The remaining waits are dropped.
        return False
    return replay.is_poller(open_call) and replay.is_idle(open_call)


def _suspend(execution: Execution) -> Suspended:
    """Suspend the job until the first of its waits ends."""
    required = list(execution.replay.required.copy().values())
    if execution.is_dry and required:  # A trial cannot see what follows the wait.
        return diverge(execution, "wait", Missing(required[0], is_certain=False))
    waits = sorted(execution.replay.blocked.copy().values(), key=lambda wait: wait.due_at or math.inf)
    if not waits:  # The caller was cancelled.
        return Suspended()
    conditions = _wake_conditions(waits)
    for wait in waits:
        if hold := wait.hold:  # Another branch may go on to make a logged call, so its wait wakes the job too.
            hold = replace(hold, unused_keys=_unused_keys(execution))
            error = RuntimeError(f"{wait.error}; {_UNSTABLE_ARGUMENT}" if hold.unused_keys else wait.error)
            return execution.park("diverged", error, hold=hold, effect=hold.key, **conditions)
    shown = next((wait for wait in waits if wait.reason != "sleep"), waits[0])
    return execution.wait(
        shown.reason,
        wait=shown.name,
        gather=shown.gather if len(waits) == 1 else None,
        # `SLEEPERS` is in the order of time, so it cannot serve priorities.
        is_sleeper=shown.reason == "sleep" and not (execution.handler.priority or execution.job.priority),
        yields_for=_yields_for(execution, waits),
        **conditions,
    )


def _unused_keys(execution: Execution) -> tuple[bytes, ...]:
    """Return `StoredHold.unused_keys`. Until all branches are idle, one of them may still reach such a key."""
    taken = [("effect", each.used_key) for each in execution.job.hold_answers if each.used_key != each.key]
    return tuple(call[1] for call in taken if call not in execution.uses and call not in execution.history.calls)


def _wake_conditions(waits: list[Wait]) -> dict[str, Any]:
    """Return the fields of an `Ending` that wake the job once any wait is over.

    `waits` has the earliest deadline first.
    """
    limited = [wait for wait in waits if wait.reason == "limit"]
    awaited_limits = {wait.awaited_limits for wait in limited}
    return {
        "due_at": waits[0].due_at,
        "topics": tuple(dict.fromkeys(topic for wait in waits for topic in wait.topics)),
        "awaited_limits": awaited_limits.pop() if len(awaited_limits) == 1 else (),
        "limited_since": min((wait.limited_since for wait in limited), default=0),
    }


def _yields_for(execution: Execution, waits: list[Wait]) -> int:
    """Return for how long other jobs go first, so that a job which collects many results is not replayed for each.

    That never delays the first result, which may decide a race, nor a `wait_any` with several sources.
    """
    history = execution.history
    is_collecting = all(wait.reason == "job" and len(wait.topics) == 1 for wait in waits)
    has_result = any(kind == "wait" for kind, _ in history.results)
    if len(history.calls) < _YIELD_CALLS_MIN or not (is_collecting and has_result) or execution.job.priority:
        return 0
    return min(len(history.calls) * _YIELD_NS_PER_CALL, _YIELD_NS_MAX)


def _poll(execution: Execution, poller: OpenCall, checked: _Checked) -> Steps[_Checked]:
    """Wake the blocked calls whose waits may be over, and return what the next poll need not read again."""
    waits = execution.replay.blocked.copy()
    ready: set[bytes] = set()
    if not execution.is_dry:
        wanted = [topic for wait in waits.values() for topic in wait.topics]
        if not checked.unchanged.issuperset(wanted):  # A topic may have changed just before its call was blocked.
            checked = _NOTHING_CHECKED
        head, ready = yield from Read(partial(_read_changes, execution, wanted, checked.head), basis=set())
        checked = _Checked(head, frozenset(wanted) - ready)
        if Topic.CONFIRMATION in wanted and not (yield from execution.unconfirmed_restore()):
            ready.add(Topic.CONFIRMATION.value)
    now, retried = execution.ctx.now(), set()
    for open_call, wait in waits.items():
        if wait.is_delay:  # The first in line tries again, and the next follows if that works.
            is_over = wait.topics not in retried
            retried.add(wait.topics)
        elif wait.hold is not None:  # Another branch can end a hold by reaching a call, which commits nothing.
            is_over = True
        else:
            is_over = not ready.isdisjoint(wait.topics) or (wait.due_at is not None and wait.due_at <= now)
        if is_over:
            open_call.may_continue = True
            if open_call is not poller:  # It is awake. Waking it would end its next pause, so it would never sleep.
                open_call.wake()
    return checked


def _read_changes(execution: Execution, wanted: list[bytes], last_head: int, reader: Reader) -> tuple[int, set[bytes]]:
    """Return the head of the log, and the topics that have changed. Each call then reads its own topic again."""
    head = reader.head()
    if head == last_head:
        return head, set()
    execution.check_claim(reader.get([JOBS + execution.key])[0])
    return head, topics.changed_topics(reader, execution.key, wanted, execution.history.inbox.used())
