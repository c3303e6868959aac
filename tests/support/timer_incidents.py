"""A service whose timers get into each of the states that an operator has to deal with."""

import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import journal
from journal import Journal, Refused
from journal.testing import ManualClock

HOSTILE_NAMES = ["--force", "\N{EN DASH}x", '"it\'s"  $(id)', '["a",1]', "a\n\x1b[2J/1/\\", "<script>alert(1)</script>"]


def open_in_the_past(location: str, **ago: float) -> Journal:
    clock = ManualClock(datetime.now(UTC))
    clock.advance(-timedelta(**ago))
    return journal.open(location, create=True, clock=clock)


def set_expiry(j: Journal, stream: str, **after: float) -> None:
    j.schedule(stream, {"expired": "seat-7"}, op_id=stream, name="expiry", after=timedelta(**after))


@contextlib.contextmanager
def failing_timers(location: str, streams: list[str]) -> Iterator[Journal]:
    """Open a journal in which the expiry of each stream has been refused."""

    def validate(*arguments: Any) -> None:
        if "seat-7" in repr(arguments):
            raise Refused("the order is locked")

    with journal.open(location, create=True, validate=validate) as j:
        for stream in streams:
            set_expiry(j, stream, seconds=-1)
        j.admin.fire_timers()
        yield j
