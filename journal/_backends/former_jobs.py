"""Rejects a journal that was used by `App`, the job engine of 1.0.0rc6 and earlier.

This version would report the records of its jobs as corrupt, and the unfinished jobs would never run. A row in any of
its tables counts, because an `App` could record effects, limits and pauses without ever saving a handler.
"""

from __future__ import annotations

import contextlib
from typing import Final

from journal._format.records import FORMAT_VERSION
from journal._format.tables import RESERVED_TABLES
from journal._storage import Reader
from journal.errors import CorruptRecordError, UnsupportedFormatError

FOUND: Final = "one that was used by App, which this version no longer has"
_ADVICE: Final = (
    "effect-journal 1.0.0rc6 still runs it. To move to this version, finish its jobs there, and copy its events "
    "to a new journal with `j.store.import_events`"
)


def check(reader: Reader, location: str) -> None:
    """Raise `UnsupportedFormatError` if one of the tables of `App` has a row."""
    for key_range in RESERVED_TABLES:
        # A corrupt row may belong to a neighbouring table, and must not keep a service from starting.
        with contextlib.suppress(CorruptRecordError):
            (rows,) = reader.locate([key_range], 1)
            if rows:
                raise refusal(location)


def is_job_row(key: bytes) -> bool:
    """Return whether a row belongs to one of the tables of `App`."""
    return any(start <= key < end for start, end in RESERVED_TABLES)


def refusal(location: str) -> UnsupportedFormatError:
    """Return the error for a journal that has such a row."""
    return UnsupportedFormatError(location, FOUND, FORMAT_VERSION, _ADVICE)
