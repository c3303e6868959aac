"""The signal that there may be a new event, which a handle gives to its workers' relays and read models.

A signal has a position, and a reader ignores it if it has already read the log that far. The handle's own commits, the
notices of other handles and the workers' polls give the signal. A notice may be false, and a crash may lose its commit.
So only the polls provide the guarantee. Once a poll has seen an event, that poll or the next one ensures that the event
has had a signal since its commit, with its own position or a higher one.
"""

from __future__ import annotations

import math
import sys
import threading
import time
from collections.abc import Callable
from typing import Final

from journal import _store
from journal._core.log.reading import Scan
from journal.errors import CompactedCursorError, CorruptRecordError

_POLL_SECONDS_MIN: Final = 0.01
"""The pause between a worker's polls while they find events that nothing has announced."""
_LOCAL_POLL_SECONDS_MIN: Final = 0.005
"""The same for a local store, which has no notices and whose polls cost little."""
_BACKOFF: Final = 0.02
"""The pause as a share of the time since a poll last found such an event. It reaches 50 ms after 2.5 seconds."""
_UNCONFIRMED_MAX: Final = 4
"""How many announced positions may lie beyond the known head. This bounds the reads that false notices can cause."""


class EventSignal:
    """Decides when the workers of one handle look for events. Threads that race here only cause an extra read.

    The invariant is that each event through `_checked` has had a signal since its commit, with its own position or a
    higher one. Only a poll advances `_checked`, and only after it has given those signals. A restore or a shorter log
    resets it. The other positions only save work:

    - `announced` and `_own` let a poll skip a part of its search for events.
    - `_noticed` and `_polled_head` show that notices are arriving, so a poll can leave the newest records to them.
    - `_unconfirmed` limits the signals for notices that may be false.

    Attributes:
        receiver: Called with the position of each signal, in any thread. It is `None` if the handle needs no signal.
        announced: The highest position that a commit or a notice has announced, unless a poll has found it to be false.
    """

    def __init__(self, store: _store.Store) -> None:
        self.receiver: Callable[[int], None] | None = None
        self.announced = 0
        self._store = store
        self._restored_at = store.restored_at
        self._checked = 0  # a durable position through which the polls have provided their guarantee
        self._polled_head = 0  # the head that the latest poll has read
        self._noticed = 0  # the position of the latest notice
        self._own = range(0)  # the positions of this handle's latest adjacent commits
        self._unconfirmed: list[int] = []  # the positions of signalled notices that may lie beyond the head
        self._found_at = -math.inf  # the monotonic time at which a poll last found an unannounced event

    def note_commit(self, positions: range, *, has_event: bool) -> None:
        """Give the signal if a durable write of this handle has an event. Either way, no poll has to read the write."""
        if has_event:
            self._note_position(positions[-1])
            self._give(positions[-1])
        is_adjacent = positions.start == self._own.stop
        self._own = range(self._own.start, positions.stop) if is_adjacent else positions

    def announce(self, position: int) -> None:
        """Give the signal for a notice of an event at or before a position, or leave that to the next poll."""
        if not self._note_position(position):
            return
        self._noticed = position
        known_head = self._store.known_head()
        self._unconfirmed = [each for each in self._unconfirmed if each > known_head]
        if len(self._unconfirmed) < _UNCONFIRMED_MAX:
            self._unconfirmed.append(position)
            self._give(position)

    def _note_position(self, position: int) -> bool:
        """Remember an announced position, and return whether it is new."""
        if position <= self._checked:  # The poll was first by chance, so polls need not become frequent.
            self._found_at = -math.inf
            return False
        is_new = position > self.announced
        if is_new:
            self.announced = position
        return is_new

    def note_poll(self, head: int, announced_before: int) -> None:
        """Give the signal for the events through a head that a poll has read. The head need not be durable.

        `announced_before` is the value of `announced` before that read.
        """
        noticed = self._noticed
        has_new_notice = self._polled_head < noticed <= head
        self._polled_head = head
        restored_at = self._store.restored_at
        if restored_at != self._restored_at or head < self._checked:
            self._restored_at = restored_at
            self._checked = self.announced = 0
            self._own = range(0)
            self._give(sys.maxsize)  # A reader may have read further than the log now goes.
            return
        if announced_before > head:
            self.announced = 0
        elif announced_before > self._checked:  # The notices are true again.
            self._unconfirmed = []
        # While notices arrive, the next one probably covers the rest of the log, which saves a search.
        through = noticed if has_new_notice else head
        if through > self._checked:
            self._signal_through(through)
            # A crash could replace the records after the durable head, and restore the head before the next poll.
            checked = min(through, self._store.known_head()) if self._store.is_remote else through
            if self._store.restored_at == restored_at:
                self._checked = checked

    def _signal_through(self, head: int) -> None:
        after = self._checked
        if not after:  # A reader ignores this if it has read the log by itself, which is cheaper than a search.
            self._give(head)
            return
        if self.announced > after:
            after = min(self.announced, head)
            self._give(after)  # The notice may have come before its position was used, or may have been held back.
        if after + 1 in (own := self._own):
            after = own[-1]
        if after < head and _may_have_event(self._store, after):
            is_unannounced = self.announced <= after
            if is_unannounced:
                self._found_at = time.monotonic()
            self._give(head)

    def poll_seconds(self, longest: float) -> float:
        """Return the pause before a worker's next poll. It is short while only the polls find the events."""
        seconds = (time.monotonic() - self._found_at) * _BACKOFF
        shortest = _POLL_SECONDS_MIN if self._store.is_remote else _LOCAL_POLL_SECONDS_MIN
        return min(max(seconds, shortest), longest)

    def _give(self, position: int) -> None:
        if receiver := self.receiver:
            receiver(position)


class PendingSignal:
    """The signals that one reader has not yet considered. `position` is the highest of their positions, or 0."""

    def __init__(self) -> None:
        self.position = 0
        self._lock = threading.RLock()  # A signal handler may commit while its thread holds this.

    def add(self, position: int) -> None:
        """Add a signal. Any thread may call this."""
        with self._lock:
            self.position = max(self.position, position)

    def take(self) -> int:
        """Remove the signals, so that a false one causes only one read. Return their highest position, or 0."""
        with self._lock:
            position, self.position = self.position, 0
        return position


def _may_have_event(reader: _store.Reader, after: int) -> bool:
    scan = Scan(reader, None, after)
    try:
        return scan.first(pages_max=2) is not None or not scan.is_done
    except (CompactedCursorError, CorruptRecordError):  # The readers pass or report it.
        return True
