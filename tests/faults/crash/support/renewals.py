"""The club on a disk that fills up. The tests are beside the fixtures that mount such a disk for each store."""

import contextlib
import itertools
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from journal import Journal
from journal.errors import JournalFullError
from tests.support.club import PERIOD, Club, history, join

MOMENTS: Final = ["firing", "charge", "release"]
"""The disk fills before the timers fire, or during one of Bob's effects."""


def renew_despite_full_disk(club: Club, location: str | Path, disk: Path, moment: str) -> None:
    """Check that the renewals wait while the disk is full, and finish on the same handle once it has space."""
    filler = disk / "filler"
    with club.open(location) as j:
        club.enrol(j)
        club.clock.advance(PERIOD)
        if moment == "firing":
            timers = j.timers()
            _fill(j, filler)
            with pytest.raises(JournalFullError):
                j.execute(join, "dan", key="join-dan")
            with pytest.raises(JournalFullError):
                j.admin.fire_timers()
            assert j.timers() == timers  # An outage doesn't mark them as failing.
            assert (history(j, "bob"), history(j, "dan")) == (["joined"], [])
        else:
            club.incidents[moment] = partial(_fill, j, filler)

        with contextlib.suppress(JournalFullError):
            club.recover(j)

        assert club.provider.deliveries(("bob", "apologize")) == []
        filler.unlink()
        club.finish_and_check(j)


def _fill(j: Journal, filler: Path) -> None:
    """Use up the disk, and then the free space within the journal's own files."""
    with pytest.raises(OSError, match="No space"):
        filler.write_bytes(bytes(2**21))
    for size in (1_000, 1):
        with contextlib.suppress(JournalFullError):
            for number in itertools.count():
                j.append("filler", "x" * size, op_id=f"{size}-{number}")
