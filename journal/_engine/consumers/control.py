"""How other threads and tasks learn that a consumer has started, and ask it to stop."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from journal._base.primitives.requests import Watch

_STOP_SECONDS: Final = 5.0
"""How long the running events of a consumer get to finish. Docker kills a process after ten seconds."""


class Control:
    """The state that a consumer shares with its caller.

    Attributes:
        on_start: Called once the cursor exists, and then cleared. Until then, errors are raised rather than retried.
        stop_by: When to give up waiting for the consumer's end, by `Context.monotonic`.
        thread: The ID of the thread that runs the consumer, and that therefore must not block until its end.
        watch: What the consumer has last waited for.
    """

    def __init__(self) -> None:
        self.on_start: Callable[[], None] | None = None
        self.stop_by = math.inf
        self.thread = 0
        self.watch = Watch()

    def stop(self, now: float) -> float:
        """Ask the consumer to end between two events. Return how many more seconds the caller should wait for that."""
        self.stop_by = min(self.stop_by, now + _STOP_SECONDS)
        self.watch.wake()
        return max(self.stop_by - now, 0)

    def is_stopping(self) -> bool:
        """Return whether `stop` was called."""
        return self.stop_by < math.inf
