"""A handle's cache of stream states."""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Final

from journal._base.support.sizes import VALUE_BYTES_MAX
from journal._engine.log.hooks import StreamState

STATES_MAX: Final = 4_096
"""The maximum number of cached states. An evicted state is rebuilt from its snapshot and the later events."""
STATES_BYTES_MAX: Final = 4 * VALUE_BYTES_MAX


class StateCache:
    """A thread-safe LRU cache of committed states. A cached state may be out of date.

    Attributes:
        generation: Counts the calls of `clear`. A state from an earlier generation may include lost events.
    """

    def __init__(self) -> None:
        self.generation = 0
        self._bytes = 0
        self._states: OrderedDict[str, StreamState] = OrderedDict()
        # A signal handler may use the cache while its thread is inside `put`. With a plain lock, the
        # handler would deadlock with the code that it interrupted.
        self._lock = threading.RLock()

    def get(self, stream: str) -> StreamState | None:
        """Return the cached state, which may be out of date. Only `put` marks a state as recently used."""
        return self._states.get(stream)

    def clear(self) -> None:
        """Remove all states."""
        with self._lock:
            self._states.clear()
            self._bytes = 0
            self.generation += 1

    def put(self, stream: str, state: StreamState, generation: int) -> None:
        """Cache a state, unless a later state is cached or `clear` was called since the caller read `generation`."""
        with self._lock:
            if generation != self.generation:
                return
            cached = self._states.get(stream)
            if cached is not None:
                self._states.move_to_end(stream)
                self._bytes -= len(cached.json)
                state = cached if cached.position > state.position else state
            self._states[stream] = state
            self._bytes += len(state.json)
            while self._states and (self._bytes > STATES_BYTES_MAX or len(self._states) > STATES_MAX):
                self._bytes -= len(self._states.popitem(last=False)[1].json)
