"""Waiting in the process for a limit whose calls end quickly.

A suspended job has to be woken, claimed and replayed while its slot in the limit stays empty. So an effect first waits
in a line that only its process knows. Once any job is in the stored line, the calls here follow it and keep their
places.
"""

from __future__ import annotations

from typing import Final

from journal._core.requests import Block, Steps
from journal.app._engine.changes.endings import Ending
from journal.app._engine.limits.limits import is_shared
from journal.app._engine.limits.permits import Permit
from journal.app._engine.model.declarations import POLL_SECONDS
from journal.app._engine.running.branches import OpenCall
from journal.app._engine.running.execution import Execution

WAIT_SECONDS: Final = 1.0
"""How long the limit may stand still before the jobs of the waiting calls are suspended."""
STARVED_SECONDS: Final = 5.0
"""The same for a process that gets no slot, or cannot start its other jobs. Many workers may be taking turns."""
GIVE_WAY_SECONDS: Final = 0.25
"""How long another handler's job waits for a job to end, before a job with a waiting call is released instead."""
_CONFIRM_SECONDS: Final = 0.25
"""How soon a waiting call notices that another process has cancelled its job. Most waits end sooner, without a read."""


def wait_for_slot(execution: Execution, open_call: OpenCall, permit: Permit) -> Steps[bool]:
    """Wait until an effect has chosen a free slot. Return false if it should not wait here, or no longer."""
    if not _may_wait(execution, open_call, permit):
        return False
    ctx, view = execution.ctx, permit.guess.view(permit.counts()[0])
    # A call that has asked before keeps its turn. Usually it has lost its slot to another process.
    view.line.insert(0 if permit.since else len(view.line), open_call)
    try:
        permit.since = permit.since or ctx.now()
        while execution.short_waits.may_wait:
            served_at = max(open_call.started_at, view.freed_at)
            if ctx.monotonic() > served_at + STARVED_SECONDS:  # Even if a slot seems free: it may lose every race.
                break
            if view.line[0] is open_call:
                has_slot = yield from permit.guess.choose(permit.counts())
                if has_slot or view.needs_decision:
                    return has_slot
            if ctx.monotonic() > max(open_call.started_at, view.freed_at, view.moved_at) + WAIT_SECONDS:
                break
            if execution.short_waits.should_give_way:
                raise execution.suspend(Ending(event="release"))
            execution.short_waits.has_waited = True
            execution.short_waits.is_waiting = True
            yield Block(open_call, POLL_SECONDS)
            execution.check()
            if ctx.monotonic() > execution.confirmed_at + _CONFIRM_SECONDS:
                yield from execution.confirm_claim()
        return False
    finally:
        execution.short_waits.is_waiting = False
        view.line.remove(open_call)
        view.wake_first()


def _may_wait(execution: Execution, open_call: OpenCall, permit: Permit) -> bool:
    """Return whether the call has one whole limit, and its wait would hold up no other limit, priority or branch."""
    if len(permit.spec.limits) != 1 or not is_shared(permit.counts()[0]) or not permit.may_guess():
        return False
    is_alone = open_call.is_main and len(execution.replay.open_calls) == 1
    has_priority = execution.handler.priority or execution.job.priority
    return is_alone and open_call.can_block and not (open_call.is_protected or execution.handler.limits or has_priority)
