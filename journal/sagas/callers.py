"""Keeps the worker from replaying a saga that a call of `Saga.run` is running, or has just finished.

That only saves work. If the worker goes ahead, it waits for the caller's effects and reuses them, as any two walks do.
"""

from __future__ import annotations

import time
from typing import Final

from journal.sagas import door
from journal.sagas.replay import Known
from journal.sync import Journal
from journal.values import Committed

IN_CALLER: Final = "$run"
"""Marks the first event of a saga that `run` has started, in its metadata."""
_CHECK_SECONDS: Final = 1.0
"""How soon the worker notices that a caller has stopped without storing an event, as it does after a failure."""
_PATIENCE_SECONDS: Final = 5.0
"""How long it waits at most. A step may hang, and the consumer can't stop meanwhile."""


def wait_for_caller(j: Journal, first: Committed, *, may_wait: bool) -> Known | None:
    """Return a saga's state once its caller has stopped running it, or has had enough time for that.

    Return `None` if the caller has left nothing to do. A saga that is done may still have a step to resend.
    """
    age = max(door.now(j) - first.at_ns, 0) / 1e9
    now = time.monotonic()
    check_at, gives_up_at = now + _CHECK_SECONDS - age, now + _PATIENCE_SECONDS - age
    seen = first.position
    while True:
        door.wait_for_event(j, first.stream, seen, check_at - time.monotonic() if may_wait else 0)
        loaded, unfinished = door.view_event(j, first)
        if loaded.state.status == "done" and not unfinished:
            return None
        now = time.monotonic()
        is_over = loaded.state.status != "running" or not may_wait or now >= gives_up_at
        if is_over or (now >= check_at and not door.is_any_running(j, unfinished)):
            return loaded.state, loaded.sequence
        if now >= check_at:
            check_at = now + _CHECK_SECONDS
        seen = loaded.cursor
