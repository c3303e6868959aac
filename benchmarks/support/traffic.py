"""The traffic that the benchmarks of effects have in common."""

from collections.abc import Callable
from typing import Any

Event = dict[str, Any]
Send = Callable[[Event], object]
Append = Callable[[Event], object]

WORKERS = 32
EFFECT_SECONDS = 0.02
EVENTS_PER_SECOND = 50
