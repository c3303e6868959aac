"""Keeps an older file from undoing a newer one.

Each version has the `as_of` of its call. A call with `remove_missing` says something about every row, even an absent
one, so it also dates the whole list.
"""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import Final

from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import OperationRecord
from journal._base.format.tables import LIST_DATE
from journal._base.primitives.requests import Read, Steps
from journal._base.primitives.validation import check_datetime
from journal._engine.log.metadata import decode_metadata

AS_OF: Final = "as_of"
"""The name in a version's metadata of when its file was written, in nanoseconds since the Unix epoch."""
_SECONDS_MAX: Final = 10**11
"""That's in the year 5138, and smaller than any time of this century in milliseconds."""
_AHEAD_NANOSECONDS_MAX: Final = 3_600 * 10**9
"""A stored date that is further ahead comes from a wrong clock. It's ignored, because no file could be newer."""


def check_as_of(as_of: object, now: int) -> int | None:
    """Return a call's `as_of` in nanoseconds, or raise `TypeError` or `ValueError`."""
    if as_of is None:
        return None
    if isinstance(as_of, datetime):
        seconds = check_datetime(as_of, "as_of") / 1e9
    elif isinstance(as_of, int | float) and not isinstance(as_of, bool):
        seconds = as_of
    else:
        raise TypeError(f"as_of must be a datetime, or a number such as a file's st_mtime, not {as_of!r:.80}")
    if not 0 <= seconds < _SECONDS_MAX:
        raise ValueError(f"as_of must be a time in seconds since 1970, such as a file's st_mtime, not {as_of!r:.80}")
    return min(round(seconds * 1e6) * 1000, now)  # A time in the future would refuse all later files.


def read_list_date(reader: storage.Reader) -> int:
    """Return the `as_of` of the newest call that had `remove_missing`, or 0."""
    return storage.read_value(reader, LIST_DATE, int) or 0


def check_not_older(row_id: str, last: OperationRecord | None, listed_at: int, *, as_of: int, now: int) -> None:
    """Raise `ValueError` if a file may not change a row, whose latest version is `last`."""
    if any(_is_newer(date, as_of, now) for date in (_date_of(last) if last else 0, listed_at)):
        raise ValueError(
            f"these rows would undo what a newer file has said about {row_id!r}, so nothing was done. "
            "Copy the rows that you still want into the newer file, and pass that."
        )


def _date_of(version: OperationRecord) -> int:
    """Return a version's `as_of`, or 0. If that was deleted with the data, return the latest it can have been."""
    return int(decode_metadata(version.metadata).get(AS_OF, 0)) if version.payload else version.at


def date_list(as_of: int, now: int) -> Steps[None]:
    """Record that a complete file has confirmed every row, and the absence of all others."""
    if (yield from Read(read_list_date)) != as_of:
        yield storage.Decision(partial(_dating, as_of, now))


def _dating(as_of: int, now: int, reader: storage.Reader, _: object) -> storage.Write:
    if _is_newer(read_list_date(reader), as_of, now):
        return storage.Write()
    return storage.Write(rows=[(LIST_DATE, packing.encode(as_of))], space_class=storage.SpaceClass.CLEANUP)


def _is_newer(date: int, as_of: int, now: int) -> bool:
    return as_of < date <= now + _AHEAD_NANOSECONDS_MAX
