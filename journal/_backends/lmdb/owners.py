"""Owner liveness.

Each writable handle has a random ID and locks the byte at that offset of the owners file. The process's identity is a
second check, for a lock that a child inherited without Python's fork handlers, and for an owners file that was deleted.
"""

from __future__ import annotations

import contextlib
import os

from journal._backends.lmdb.format import OWNERS
from journal._backends.lmdb.reader import Snapshot
from journal._base.format.packing import encode, pack_u64
from journal._base.format.records import LEVEL, OwnerRow
from journal._base.storage import decode_row, read_value, scan_all
from journal._base.support import locks, processes
from journal.errors import CorruptRecordError


def claim(descriptor: int) -> tuple[int, OwnerRow]:
    """Lock an unused ID in the owners file `descriptor`. Return `(owner ID, row that identifies this process)`."""
    owner, pid = 0, os.getpid()
    while not owner or not locks.lock_byte(descriptor, owner, locks.EXCLUSIVE):
        # The ID is also a file offset, which is a signed 64-bit integer.
        owner = int.from_bytes(os.urandom(8)) >> 2
    boot, namespace = processes.process_scope()
    return owner, OwnerRow(
        pid=pid,
        started=processes.process_start(pid) or 0,
        boot=boot,
        namespace=namespace,
        lock_inode=os.fstat(descriptor).st_ino,
        level=LEVEL,
    )


def register(snapshot: Snapshot, descriptor: int, owner: int, process: OwnerRow) -> None:
    """Write an owner's row, and delete the rows of owners that have ended."""
    with contextlib.suppress(CorruptRecordError):
        for row in scan_all(snapshot, OWNERS):
            other, other_process = int.from_bytes(row.key[1:]), decode_row(row, OwnerRow)
            if not locks.is_locked(descriptor, other) and not is_alive(descriptor, other, other_process):
                snapshot.delete(row.key)
    snapshot.put(OWNERS + pack_u64(owner), pack_u64(0) + encode(process))


def forget_all(snapshot: Snapshot) -> None:
    """Delete the rows of all owners from a copy, to which the owners of the original never write."""
    for row in scan_all(snapshot, OWNERS):
        snapshot.delete(row.key)


def find_other(snapshot: Snapshot, descriptor: int, owner: int) -> int | None:
    """Return the PID of a live owner other than `owner`. It is only known once that process has written a record."""
    with contextlib.suppress(CorruptRecordError):
        for row in scan_all(snapshot, OWNERS):
            other = int.from_bytes(row.key[1:])
            if other != owner and locks.is_locked(descriptor, other):
                return decode_row(row, OwnerRow).pid
    return None


def read_process(snapshot: Snapshot, owner: int) -> OwnerRow | None:
    """Return an owner's process, or `None` if its row is missing or corrupt."""
    with contextlib.suppress(CorruptRecordError):
        return read_value(snapshot, OWNERS + pack_u64(owner), OwnerRow)
    return None


def has_others(descriptor: int, owner: int) -> bool:
    """Return whether an ID other than `owner` is locked. Byte 0 is no ID: every open handle shares its lock."""
    if owner > 1 and locks.is_locked(descriptor, 1, count=owner - 1):
        return True
    return locks.is_locked(descriptor, owner + 1, count=0)


def is_alive(descriptor: int, owner: int, process: OwnerRow | None) -> bool:
    """Return whether another handle's `owner` may be alive, from its lock in the owners file and its `process`."""
    has_lock = locks.is_locked(descriptor, owner)
    if process is None or not process.boot or not process.started:
        return has_lock
    if not has_lock and os.fstat(descriptor).st_ino == process.lock_inode:
        return False
    if (process.boot, process.namespace) != processes.process_scope():
        return has_lock
    return processes.process_start(process.pid) in (None, process.started)
