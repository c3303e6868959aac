"""An operator's cancellation of a timer."""

from __future__ import annotations

from journal._core.requests import Context, Steps
from journal._core.timers import cron
from journal._core.timers.rows import TimersByStream, TimerUpdate
from journal._store import Reader, SpaceClass, Write


def cancel(ctx: Context, stream: str, op_id: str) -> Steps[None]:
    """Delete the timer with an ID, skip a cron timer's tick, or end a cron timer. See `Admin.cancel_timer`."""
    now = ctx.now()

    def remove(_: Reader, stored: TimersByStream) -> TimersByStream:
        remaining = []
        for timer in stored[stream]:
            deleting_id = timer.name if timer.cron else timer.op_id
            if timer.cron and op_id == timer.op_id:
                remaining.append(cron.tick_after(timer, max(timer.at, now), now))
            elif op_id != deleting_id:
                remaining.append(timer)
        if remaining == stored[stream]:
            raise LookupError(
                f"stream {stream!r} has no timer {op_id!r}. It may have fired, or been replaced or cancelled."
            )
        return {stream: remaining}

    yield from TimerUpdate([stream], remove, now).commit(Write(space_class=SpaceClass.CLEANUP))
