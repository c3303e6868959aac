"""How many events to read at once. Large reads save round trips, but a slow reader would work with old data."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from journal._base import storage

FRESH_SECONDS: Final = 0.1
"""How long a reader should take for a large page. Meanwhile it misses erasures, and may block an event loop."""
_EVENTS_MAX: Final = 4_096
"""Decoding this many events takes much longer than a round trip, so larger pages would gain little."""
_GROWTH: Final = 4
"""Limits what is fetched in vain for a reader that stops early."""


class Pace:
    """Measures the speed of one reader.

    Attributes:
        size: The number of events to read next.
        count: The number of events that the reader has received from the last read.
    """

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self.size = storage.PAGE_RECORDS
        self._monotonic = monotonic
        self._started_at = 0.0
        self.count = 0

    def start(self, count: int = 0) -> None:
        """Note that a read has ended, and that the reader gets `count` events."""
        self._started_at = self._monotonic()
        self.count = count

    def is_fresh(self) -> bool:
        """Return whether the last read is recent enough to hand out more of its events."""
        return self._monotonic() - self._started_at < FRESH_SECONDS

    def finish(self) -> None:
        """Note that the reader has handled its events, and adjust `size`."""
        seconds = max(self._monotonic() - self._started_at, 1e-9)
        manageable = int(self.count * FRESH_SECONDS / seconds)
        self.size = max(storage.PAGE_RECORDS, min(manageable, grown(self.size)))


def grown(size: int) -> int:
    """Return the largest read that may follow one of `size` events."""
    return min(_GROWTH * size, _EVENTS_MAX)
