"""The entry to `Journal.recover`: checks its options, and chooses between a position and a saved cursor."""

from __future__ import annotations

import math
from typing import Final

from msgspec.structs import replace

from journal._base.primitives.requests import Context, Steps
from journal._engine.consumers import recover as numbered
from journal._engine.consumers.named_recovery import NamedRecovery, ReportLeft
from journal._engine.consumers.rounds import Start
from journal._engine.log.hooks import Hooks
from journal.values import Committed
from recovery import Settled
from recovery.retry import Duration, to_seconds
from recovery.source import WalkOptions

_KEEP_GOING_SLEEP_SECONDS: Final = 120
"""The least default of `max_sleep` with `keep_going`. It lets the run after a crash wait out the grace period."""


def recover(
    ctx: Context,
    hooks: Hooks,
    from_cursor: int | str | None,
    options: WalkOptions[Committed],
    *,
    start: Start | None,
    max_sleep: Duration | None,
    timeout: Duration | None,
    report_left: ReportLeft | None,
) -> Steps[Settled]:
    """Recover from a position or from a saved cursor. See `Journal.recover`.

    For `keep_going`, pass `report_left`. It comes from the operators' reports, which the engine doesn't import.
    """
    if from_cursor is None:
        raise TypeError(
            'from_cursor is None. Pass a name, as in recover("payments", intents=...), and the journal will '
            "remember which events it has handled. Passing 0 goes through every stored event again, so an effect that "
            "you add later would run for all past events too."
        )
    if report_left and not isinstance(from_cursor, str):
        raise ValueError("keep_going needs a saved cursor, which remembers what is left. Pass its name as from_cursor.")
    if max_sleep is None:
        max_sleep = max(2 * ctx.grace, _KEEP_GOING_SLEEP_SECONDS) if report_left else 0
    seconds = to_seconds(max_sleep, "max_sleep")
    deadline = math.inf
    if timeout is not None:
        deadline = ctx.monotonic() + to_seconds(timeout, "timeout", allow_zero=False)
        options = replace(options, must_stop=lambda: ctx.monotonic() >= deadline)
    if not isinstance(from_cursor, str):
        if start is not None or seconds:
            option = f"max_sleep={max_sleep!r}" if start is None else f"start={start!r:.80}"
            raise ValueError(f"{option} needs a saved cursor. Pass its name as from_cursor.")
        return numbered.recover(ctx, hooks, from_cursor, options, deadline)
    if from_cursor.strip().isdigit():  # For example, a position that was read from a file.
        raise TypeError(
            f"from_cursor must be an int or a cursor's name, not {from_cursor!r}. "
            "If it is a position, convert it with int()."
        )
    recovery = NamedRecovery(ctx, hooks, from_cursor, options, start, seconds)
    return recovery.keep_going(deadline, report_left) if report_left else recovery.catch_up(deadline)
