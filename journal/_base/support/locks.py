"""Locks between processes.

Byte locks belong to an open file: they end when the process dies, and survive the closing of another descriptor of the
same file. Linux and macOS call them open file description locks (see fcntl(2)); Windows has `LockFileEx`.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from journal._base.support import system
from journal._base.support.files import mount_of

if sys.platform == "win32":
    import msvcrt

    SHARED, EXCLUSIVE, UNLOCKED = 1, 3, 0  # flags of LockFileEx, with LOCKFILE_FAIL_IMMEDIATELY
else:
    import fcntl

    SHARED, EXCLUSIVE, UNLOCKED = fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_UNLCK

if sys.platform == "darwin":
    _OFD_SETLK, _OFD_GETLK = 90, 92  # from <sys/fcntl.h>; a Python built with an older SDK lacks the names
    _FLOCK: Final = struct.Struct("qqihh")  # struct flock: start, length, pid, type, whence
elif sys.platform != "win32":
    _OFD_SETLK, _OFD_GETLK = fcntl.F_OFD_SETLK, fcntl.F_OFD_GETLK
    _FLOCK: Final = struct.Struct("hhqqi4x")  # struct flock: type, whence, start, length, pid

_FILE_LOCK_OFFSET: Final = 1 << 61
_HOLDER_READS_MAX: Final = 3
"""Linux lists the locks a page at a time, and can leave one out if others are released between two pages."""


if sys.platform == "win32":

    def _lock_range(handle: int, mode: int, offset: int, count: int) -> bool:
        try:
            if mode == UNLOCKED:
                system.unlock_file(handle, offset & 0xFFFFFFFF, offset >> 32, count & 0xFFFFFFFF, count >> 32)
            else:
                overlapped = (ctypes.c_uint64 * 4)(0, 0, offset, 0)
                system.lock_file(handle, mode, 0, count & 0xFFFFFFFF, count >> 32, overlapped)
        except OSError as error:
            if error.winerror not in (system.ERROR_LOCK_VIOLATION, system.ERROR_NOT_LOCKED):
                raise
            return False
        return True

else:

    def _lock_command(descriptor: int, command: int, mode: int, offset: int, count: int) -> int:
        """Call `fcntl` with a `struct flock`, and return the resulting lock type."""
        if sys.platform == "darwin":
            request, type_field = _FLOCK.pack(offset, count, 0, mode, os.SEEK_SET), 3
        else:
            request, type_field = _FLOCK.pack(mode, os.SEEK_SET, offset, count, 0), 0
        return int(_FLOCK.unpack(fcntl.fcntl(descriptor, command, request))[type_field])


def lock_byte(descriptor: int, offset: int, mode: int) -> bool:
    """Set the lock on one byte without waiting. Return false if another lock conflicts with it.

    Windows cannot convert a lock, so the previous lock on that byte is released first.
    """
    if sys.platform == "win32":
        handle = msvcrt.get_osfhandle(descriptor)
        _lock_range(handle, UNLOCKED, offset, 1)
        return mode == UNLOCKED or _lock_range(handle, mode, offset, 1)
    else:
        try:
            _lock_command(descriptor, _OFD_SETLK, mode, offset, 1)
        except BlockingIOError:
            return False
        return True


def is_locked(descriptor: int, offset: int, count: int = 1) -> bool:
    """Return whether another open file has a lock on any of `count` bytes. A count of 0 means all that follow.

    On Windows this finds only exclusive locks, including those of `descriptor` itself.
    """
    if sys.platform == "win32":
        # Windows can only test for a lock by taking one. Take a shared lock: if another process ran this test while
        # we held an exclusive one, it would mistake us for the owner. Use a separate handle, so that unlocking can't
        # release one of the caller's locks.
        count = count or (1 << 63) - 1 - offset
        handle = system.reopen_file(msvcrt.get_osfhandle(descriptor), system.GENERIC_READ, system.SHARE_ALL, 0)
        try:
            return not (_lock_range(handle, SHARED, offset, count) and _lock_range(handle, UNLOCKED, offset, count))
        finally:
            system.close_handle(handle)
    else:
        return _lock_command(descriptor, _OFD_GETLK, EXCLUSIVE, offset, count) != UNLOCKED


class FileLock:
    """An exclusive lock on a writable file, independent of byte locks. On macOS, `flock` would conflict with those."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.release: Callable[[], object] = partial(lock_byte, descriptor, _FILE_LOCK_OFFSET, UNLOCKED)
        if sys.platform == "linux":
            self.release = partial(fcntl.flock, descriptor, fcntl.LOCK_UN)

    def try_acquire(self) -> bool:
        """Take the lock if it is free, and return whether it was."""
        if sys.platform == "linux":
            try:
                fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
            return True
        else:
            return lock_byte(self._descriptor, _FILE_LOCK_OFFSET, EXCLUSIVE)


class DirectoryLock:
    """An exclusive lock on a directory, which can be renamed or removed meanwhile. `status` identifies it."""

    def __init__(self, path: str) -> None:
        if sys.platform == "win32":
            # Directories cannot be locked. A named object exists until its last handle is closed.
            self.status = os.stat(path)
            self._handle = system.create_mutex(
                None, False, f"Global\\journal-{self.status.st_dev}-{self.status.st_ino}"
            )
            self._is_first = ctypes.get_last_error() != system.ERROR_ALREADY_EXISTS
        else:
            self._handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            self.status = os.fstat(self._handle)

    def try_acquire(self) -> bool:
        """Take the lock without waiting, and return whether this object holds it."""
        if sys.platform == "win32":
            return self._is_first
        else:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(self._handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return True
            return False

    def release(self) -> None:
        """Unlock the directory. Call this before `close`, which leaves the lock held if a forked child shares it."""
        if sys.platform != "win32":
            fcntl.flock(self._handle, fcntl.LOCK_UN)

    def close(self) -> None:
        """Close the directory."""
        if sys.platform == "win32":
            system.close_handle(self._handle)
        else:
            os.close(self._handle)


class Semaphore:
    """An existing named POSIX semaphore."""

    def __init__(self, name: bytes) -> None:
        self._libc = ctypes.PyDLL(None, use_errno=True)  # no call blocks, so the GIL is kept
        self._libc.sem_open.restype = ctypes.c_ssize_t
        address = self._libc.sem_open(name, 0)
        if address in (0, -1):  # SEM_FAILED depends on the C library
            raise OSError(ctypes.get_errno(), "cannot open LMDB's semaphore", os.fsdecode(name))
        self._pointer = ctypes.c_void_p(address)

    def try_acquire(self) -> bool:
        """Decrement the semaphore if it is positive, and return whether it was."""
        return not self._libc.sem_trywait(self._pointer)

    def release(self) -> None:
        """Increment the semaphore."""
        self._libc.sem_post(self._pointer)

    def close(self) -> None:
        """Close the semaphore without deleting it."""
        self._libc.sem_close(self._pointer)


def lock_holder(status: os.stat_result) -> int | None:
    """Return the PID that holds the `FileLock` or `DirectoryLock` of a file, if it is visible."""
    return next(_lock_holders("FLOCK", "WRITE", f":{status.st_ino}"), None)


def first_byte_holder(path: str, mode: int) -> int | None:
    """Return another process that has a POSIX lock on a file's first byte, without opening the file."""
    if not system.HAS_PROC:
        return None
    with system.ignore_system_errors():
        file = f"{mount_of(path).device}:{os.stat(path).st_ino}"
        for pid in _lock_holders("POSIX", "READ" if mode == SHARED else "WRITE", file):
            if pid != os.getpid():
                return pid
    return None


def _lock_holders(kind: str, access: str, file: str) -> Iterator[int]:
    """Yield the PIDs that lock the start of a file. The list is read several times, so they can repeat."""
    for _ in range(_HOLDER_READS_MAX):
        for line in system.read_proc("locks").splitlines():
            fields = line.split()
            is_match = (fields[1], fields[3], fields[6]) == (kind, access, "0") and fields[5].endswith(file)
            if is_match and fields[4] != "0":
                yield int(fields[4])
