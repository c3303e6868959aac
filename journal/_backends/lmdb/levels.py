"""The level in a journal's header, which keeps out the releases that would misread the journal."""

from __future__ import annotations

from msgspec.structs import replace

from journal._backends.lmdb import owners, paths
from journal._backends.lmdb.environment import Environment
from journal._backends.lmdb.format import HEADER_KEY, decode_header
from journal._backends.lmdb.reader import Snapshot
from journal._format.records import LEVEL, Header
from journal._storage import encode
from journal.errors import JournalBusyError


def read_header(snapshot: Snapshot) -> Header:
    """Return the journal's header."""
    return decode_header("", snapshot.header())


def save(snapshot: Snapshot, level: int, *, has_mirror: bool) -> None:
    """Set the journal's level, and record whether it has a mirror."""
    snapshot.put(HEADER_KEY, encode(replace(read_header(snapshot), level=level, has_mirror=has_mirror)))


def check_no_earlier_release(snapshot: Snapshot, environment: Environment) -> None:
    """Raise `JournalBusyError` if the level has yet to be raised, and a process of an earlier release is in the way.

    That process may be running an effect. If we raised the level now, its next commit would fail on the changed header,
    and the effect's outcome would be lost.
    """
    descriptor = environment.descriptors[paths.OWNERS_FILE]
    if read_header(snapshot).level < LEVEL and owners.has_earlier_release(descriptor):
        pid = owners.find_earlier_release(snapshot, descriptor)
        reason = "an earlier release of effect-journal is being run on it"
        advice = "stop every process of that release, then retry"
        raise JournalBusyError(environment.directory, pid, reason, advice)
