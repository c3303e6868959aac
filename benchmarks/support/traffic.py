"""The traffic that the benchmarks of effects have in common."""

import time
from collections.abc import Callable, Iterator
from typing import Any

Event = dict[str, Any]
Send = Callable[[Event], object]
Append = Callable[[Event], object]

WORKERS = 32
EFFECT_SECONDS = 0.02
EVENTS_PER_SECOND = 50


def at_fixed_rate(count: int, per_second: float = EVENTS_PER_SECOND) -> Iterator[tuple[int, float]]:
    """Yield each event's number when it is due, together with its due time by `time.perf_counter`.

    Measure latency from the due time to avoid coordinated omission, in which a stall hides the requests it delayed.
    """
    started = time.perf_counter()
    for number in range(count):
        due = started + number / per_second
        time.sleep(max(0, due - time.perf_counter()))
        yield number, due
