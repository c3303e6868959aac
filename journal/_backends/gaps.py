"""Moves the head of a restored journal past every position that its lost records may have had.

`append_gap` in `postgres/sql/owners.sql` does the same on the server, in the transaction that detects a failover.
"""

from __future__ import annotations

import time
from typing import Final

from journal._base.format.records import GAP_END_MIN, GapRecord, RestoredRow
from journal._base.storage import Reader, SpaceClass, Write

_GAP_END_MAX: Final = 8 * 10**15
"""The year 2223 in microseconds. It leaves room below 2**53, up to which JavaScript's numbers are exact."""


def decide_gap(restore: RestoredRow, at: int, reader: Reader, _: object) -> Write:
    """Return the write that appends the gap of a restore, unless another process has done so."""
    head = reader.head()
    if not restore.lacks_gap(head):
        return Write()
    gap = GapRecord(head + 1, _gap_end(head), at, restore.head)
    return Write(records=[gap], space_class=SpaceClass.CLEANUP)


def _gap_end(head: int) -> int:
    """Return the system time in microseconds, which no earlier copy of the journal can have reached as a position.

    A jump of a fixed size would reuse positions if one backup were restored twice.
    """
    microseconds = time.time_ns() // 1_000
    least = max(head, GAP_END_MIN)
    if least < microseconds < _GAP_END_MAX:
        return microseconds
    # The clock is wrong, or was at an earlier restore. This passes 2**32 lost records, and still varies with the time.
    return least + 2**32 + microseconds % 2**40
