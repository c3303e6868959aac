"""The level in a journal's header, which keeps out the releases that would misread the journal."""

from __future__ import annotations

from msgspec.structs import replace

from journal._backends.lmdb import owners, paths
from journal._backends.lmdb.environment import Environment
from journal._backends.lmdb.format import HEADER_KEY, decode_header
from journal._backends.lmdb.reader import Snapshot
from journal._store import encode
from journal.errors import JournalBusyError


def read(snapshot: Snapshot) -> int:
    """Return the journal's level."""
    return decode_header("", snapshot.header()).level


def save(snapshot: Snapshot, level: int) -> None:
    """Set the journal's level."""
    header = decode_header("", snapshot.header())
    snapshot.put(HEADER_KEY, encode(replace(header, level=level)))


def raise_to(snapshot: Snapshot, level: int) -> None:
    """Set the journal's level, unless it is already at least as high."""
    if read(snapshot) < level:
        save(snapshot, level)


def find_refusal(snapshot: Snapshot, environment: Environment, level: int) -> JournalBusyError | None:
    """Return the error for a write that needs `level`, if a process of an earlier release is in the way.

    That process may be running an effect. If we raised the level now, its next commit would fail on the changed header,
    and the effect's outcome would be lost.
    """
    pid = owners.find_below_level(snapshot, environment.descriptors[paths.OWNERS_FILE], level)
    if pid is None:
        return None
    reason = "an earlier release, which doesn't know timers, sagas or acknowledged losses, is being run on it"
    return JournalBusyError(environment.directory, pid, reason, "upgrade or stop that process, then retry")
