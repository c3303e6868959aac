"""Locks between processes.

The *writer lock* serializes commits. The *handle lock* is the first byte of the owners file: open handles share it, and
a process needs it exclusively to replace the data file.
"""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable
from typing import Final

from journal._backends.lmdb.paths import LMDB_LOCK_FILE, identity_of
from journal._base.support import files, locks, system
from journal._base.support.generics import T
from journal._base.support.locks import EXCLUSIVE, SHARED, UNLOCKED, is_locked, lock_byte
from journal.errors import JournalBusyError

POLL_SECONDS_MIN: Final = 0.0002
POLL_SECONDS_MAX: Final = 0.02
"""The pause between attempts grows from about one flush to this, so that long waits use little CPU."""
FAIRNESS_SECONDS: Final = 0.25
"""How long a writer lets an earlier waiter go first. The limit matters if that waiter is suspended."""
BYPASS_SECONDS: Final = 2.0
"""How long a writer skips the queue after a waiter has failed to take the free lock within `FAIRNESS_SECONDS`."""

READER_SLOT: Final = struct.Struct("8xi52x")  # LMDB 0.9's MDB_reader, of which only the PID is read
_BINDINGS_OFFSET: Final = 1 << 62


class WriterLock:
    """The lock that a process takes before LMDB's writer mutex.

    LMDB's mutex has no timeout, cannot be interrupted, and breaks if the process copies the directory. For fairness, a
    waiter locks the file's first byte, and other writers queue behind that byte.
    """

    def __init__(self, directory: str, descriptor: int) -> None:
        self._directory = directory
        self._descriptor = descriptor
        self._lock = locks.FileLock(descriptor)
        self._bypass_until = 0.0
        self.release = self._lock.release

    def acquire(self, deadline: float) -> None:
        """Take the lock, or raise `JournalBusyError` at the deadline. After any exception, call `reset`."""
        if not is_locked(self._descriptor, 0) and self._lock.try_acquire():
            return
        now = time.monotonic()
        is_next = now < self._bypass_until or poll(
            lambda: lock_byte(self._descriptor, 0, EXCLUSIVE), min(deadline, now + FAIRNESS_SECONDS)
        )
        if not is_next and self._lock.try_acquire():
            self._bypass_until = time.monotonic() + BYPASS_SECONDS
        elif not poll(self._lock.try_acquire, deadline):
            if pid := locks.lock_holder(os.fstat(self._descriptor)):
                raise JournalBusyError(self._directory, pid)
            holder = "in another PID namespace" if system.HAS_PROC else "by another process"
            raise JournalBusyError(self._directory, None, f"the writer lock is held {holder}")
        lock_byte(self._descriptor, 0, UNLOCKED)

    def reset(self) -> None:
        """Release the lock and the place in the queue, if they are held."""
        lock_byte(self._descriptor, 0, UNLOCKED)
        self.release()


def poll(attempt: Callable[[], bool], deadline: float) -> bool:
    """Call a function until it returns true. Return false at the deadline."""
    start = time.monotonic()
    while not attempt():
        now = time.monotonic()
        if now >= deadline:
            return False
        time.sleep(min(max(POLL_SECONDS_MIN, (now - start) / 8), POLL_SECONDS_MAX))
    return True


def retry_while_busy(attempt: Callable[[], T], seconds: float) -> T:
    """Call a function until it stops raising `JournalBusyError` or the time is up."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return attempt()
        except JournalBusyError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(POLL_SECONDS_MAX)


def share_handle_lock(directory: str, owners_descriptor: int) -> None:
    """Lock the first byte of the owners file in shared mode, which keeps the data file from being replaced."""
    if not lock_byte(owners_descriptor, 0, SHARED):
        reason = "another process is replacing the data file (vacuum, reindex or move)"
        raise JournalBusyError(directory, None, reason, "retry when it has finished")


def claim_handle_lock(directory: str, owners_descriptor: int) -> None:
    """Keep other processes from opening the journal. Raise `JournalBusyError` if one already has it open."""
    is_claimed = lock_byte(owners_descriptor, 0, EXCLUSIVE)
    # LMDB's own lock also reveals readers that could not open the owners file.
    pid = locks.first_byte_holder(os.path.join(directory, LMDB_LOCK_FILE), SHARED)
    if pid is not None or not is_claimed:
        reason = "it is held open" if pid else "it is held open by another process"
        raise JournalBusyError(directory, pid, reason, "close it there, then retry")


def bind_to_lock_file(directory: str, data_descriptor: int) -> None:
    """Raise `JournalBusyError` if the data file is already open with other lock files, as through a link or mount."""
    try:
        device, inode = identity_of(os.path.join(directory, LMDB_LOCK_FILE))
    except FileNotFoundError:
        return
    if not lock_for_group(data_descriptor, device << 32 ^ inode):
        advice = "close it there. Do not delete lock files, hard-link the data file or mount it without its directory"
        raise JournalBusyError(directory, None, "the data file is open with other lock files", advice)


def lock_for_group(descriptor: int, group: int) -> bool:
    """Take a lock that all members of a group share. Return false if another group has one; then close the file.

    The lock is on a byte far past the end of the file, whose offset identifies the group.
    """
    # The modulus keeps the offset within a signed 64-bit integer. Adding 1 keeps the range before it from having the
    # length 0, which would mean all following bytes.
    own = _BINDINGS_OFFSET + 1 + group % (1 << 60)
    lock_byte(descriptor, own, SHARED)
    return not (is_locked(descriptor, _BINDINGS_OFFSET, own - _BINDINGS_OFFSET) or is_locked(descriptor, own + 1, 0))


def free_reader_slot(path: str) -> bool:
    """Free one slot of a dead process in a full reader table. Return whether there was one.

    The binding needs a slot to open an environment, and an open environment to free slots. Call this only after such a
    failed open: at any other time, closing the lock file would drop this process's LMDB locks. LMDB's reader mutex is
    not available here.

    Between our check of a slot and our write, another process could free that slot and give it to a live reader, whose
    pages we would leave unprotected. We avoid that by searching from the last slot, as LMDB refills from the first.
    """
    with open(path, "r+b", buffering=0) as file:
        descriptor, size = file.fileno(), READER_SLOT.size
        if not (system.LMDB_LOCKS_READER_PIDS and locks.FileLock(descriptor).try_acquire()):
            return False
        for offset in range(os.path.getsize(path) - size, 2 * size, -size):
            (pid,) = READER_SLOT.unpack(files.read_at(descriptor, size, offset))
            if pid == 0:
                return True
            if not is_locked(descriptor, pid):  # a live reader locks the byte at its PID
                files.write_at(descriptor, bytes(4), offset + 8)
                return True
    return False
