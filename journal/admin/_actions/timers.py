"""An operator's cancellation of a timer."""

from __future__ import annotations

from journal._core.requests import Context, Steps
from journal._core.timers.rows import TimersByStream, TimerUpdate
from journal._store import Reader, SpaceClass, Write


def cancel(ctx: Context, stream: str, op_id: str) -> Steps[None]:
    """Delete the timer with an ID. See `Admin.cancel_timer`."""

    def remove(_: Reader, stored: TimersByStream) -> TimersByStream:
        remaining = [timer for timer in stored[stream] if timer.op_id != op_id]
        if remaining == stored[stream]:
            raise LookupError(
                f"stream {stream!r} has no timer {op_id!r}. It may have fired, or been replaced or cancelled."
            )
        return {stream: remaining}

    yield from TimerUpdate([stream], remove, ctx.now()).commit(Write(space_class=SpaceClass.CLEANUP))
