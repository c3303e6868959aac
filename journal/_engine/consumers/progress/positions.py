"""Decides where a cursor goes after a walk.

A cursor promises that every event up to it has settled, or was parked by an operator. So it is always safe on the last
event of the prefix that has settled, which is the position that a running walk saves. Only `next_cursor` moves it
further. That function does not ask why a walk has ended, so a new reason for ending early cannot lose an event.
"""

from __future__ import annotations

import msgspec

from journal._engine.consumers.progress.lag import SKIP_RECORDS


class WalkPositions(msgspec.Struct, frozen=True, kw_only=True):
    """How far a walk has got. All numbers are positions in the log.

    Attributes:
        stream: The stream that it has read, or `None` for all streams.
        last_settled: The last event of the prefix that has settled, or else the cursor at which the walk started.
        last_read: The last event that it has read, or else the cursor at which it started.
        read_through: Up to here, it has read every event. This is 0 unless it has reached the end of its search.
        backup_head: The end of the backup, if the journal was restored and the caller may keep the cursor.
    """

    stream: str | None
    last_settled: int
    last_read: int
    read_through: int
    backup_head: int | None = None

    @property
    def settled_through(self) -> int:
        """A position up to which no event is unread or unsettled."""
        if self.last_settled < self.last_read:
            return self.last_settled
        return self.read_through


def next_cursor(walk: WalkPositions, next_parked: int | None = None) -> int:
    """Return the cursor from which the next walk should start. `next_parked` is the next parked event, if any."""
    furthest = walk.settled_through
    if next_parked == furthest + 1:
        return next_parked

    # Every position up to `furthest` is correct. A later one saves reading the same records again, but a restore is
    # more likely to lose it.
    cursor = walk.last_settled
    if furthest - cursor < SKIP_RECORDS:
        return cursor
    if walk.stream is not None:  # Its index leads straight to its next event.
        return cursor
    # If this restore is replaced by one from a newer backup, a cursor after it would miss that backup's events.
    is_within_backup = walk.backup_head is not None and cursor <= walk.backup_head
    if is_within_backup:
        return cursor
    return furthest
