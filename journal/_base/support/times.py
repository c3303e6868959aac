"""Converts between the journal's nanoseconds and an application's times and durations.

An application's values may be instances of subclasses, and a subclass can redefine the arithmetic. For example,
subtracting from a `DateTime` of pendulum gives an `Interval`, which can't be divided by a plain `timedelta`. Nothing
here uses a subclass's operators.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def since_epoch(moment: datetime) -> timedelta:
    """Return the time from the Unix epoch to an aware `datetime`, as a plain `timedelta`."""
    return datetime.__sub__(moment, UNIX_EPOCH)


def plain_duration(duration: timedelta) -> timedelta:
    """Return a duration as a plain `timedelta`."""
    if type(duration) is timedelta:
        return duration
    # Read it as every option does. The fields of the base class can differ:
    # those of pendulum's `AbsoluteDuration` may be negative, although its length never is.
    return timedelta(seconds=duration.total_seconds())


def to_nanoseconds(value: datetime | timedelta) -> int:
    """Convert a duration to nanoseconds, or an aware `datetime` to nanoseconds since the Unix epoch."""
    duration = since_epoch(value) if isinstance(value, datetime) else plain_duration(value)
    return duration // timedelta(microseconds=1) * 1_000


def to_datetime(nanoseconds: int) -> datetime:
    """Convert nanoseconds since the Unix epoch to a time in UTC, rounded down to a microsecond.

    A time outside the years 1 to 9999, such as the end of a huge `grace`, becomes the nearest one that `datetime` has.
    """
    try:
        return UNIX_EPOCH + timedelta(microseconds=nanoseconds // 1_000)
    except OverflowError:
        return datetime.max.replace(tzinfo=UTC) if nanoseconds > 0 else datetime.min.replace(tzinfo=UTC)


def to_due_datetime(nanoseconds: int) -> datetime:
    """Convert like `to_datetime`, but round up, so that a caller who waits until the result is never too early."""
    return to_datetime(nanoseconds + 999)
