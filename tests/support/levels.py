"""Raises a journal's level through the store's interface."""

import time

from journal import Journal
from journal._format.records import TIMERS_LEVEL
from journal._store import META, Pending, Write

ROW_KEY = META + b"needs-level"


def write_at_level(j: Journal) -> None:
    """Store a row that earlier releases must not see."""
    pending = Pending(Write(rows=[(ROW_KEY, b"\xc0")], level=TIMERS_LEVEL))
    j._store.commit(lambda: [pending], time.monotonic() + 30)
    if isinstance(pending.result, BaseException):
        raise pending.result
