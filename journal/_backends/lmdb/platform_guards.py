"""Wrappers that make an LMDB environment safe to share between processes on macOS and Windows.

Both serialize some of LMDB's calls with a guard: a lock on LMDB's lock file, which the kernel releases if its holder
dies.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import struct
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Final

import lmdb

from journal._backends.lmdb import locking, paths
from journal._base.support import files, locks, system
from journal._base.support.generics import T
from journal._base.support.sizes import MAP_BYTES_MIN, WAIT_TIMEOUT_SECONDS
from journal.errors import JournalBusyError

# LMDB 0.9's MDB_txninfo in a build with semaphores: their two names, with the last transaction's ID between them.
_LOCK_HEADER: Final = struct.Struct("8x32s24x32s")
_TXN_ID_WORD: Final = 5


def open_shared(directory: str, **options: Any) -> Any:
    """Call `lmdb.open`, and wrap the environment if this platform requires it."""
    if system.LMDB_USES_SEMAPHORES:
        return _SemaphoreEnvironment(directory, options)
    if system.MAP_SETS_FILE_SIZE:
        return _FileSizedEnvironment(directory, options)
    return lmdb.open(directory, **options)


class _GuardedEnvironment(ABC):
    def __init__(self, directory: str, options: dict[str, Any]) -> None:
        self._directory = directory
        self._lmdb: Any = None
        self._pid = os.getpid()
        self._thread_lock = threading.RLock()
        # Closing any descriptor of the lock file drops LMDB's POSIX locks, so these are closed after the environment.
        self._resources = contextlib.ExitStack()
        try:
            self._descriptor = paths.open_lock_file(directory, paths.LMDB_LOCK_FILE)
            self._resources.callback(os.close, self._descriptor)
            self._guard = locks.FileLock(self._descriptor)
            self._guarded(lambda: self._open(options))
        except BaseException:
            self.close()
            raise

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lmdb, name)

    @abstractmethod
    def _open(self, options: dict[str, Any]) -> None:
        """Open the environment and set `_lmdb`. The caller holds the guard."""

    def _guarded(self, call: Callable[[], T]) -> T:
        with self._thread_lock:
            try:
                if not locking.poll(self._guard.try_acquire, time.monotonic() + WAIT_TIMEOUT_SECONDS):
                    reason = f"another process, which may be suspended, has locked {paths.LMDB_LOCK_FILE}"
                    raise JournalBusyError(self._directory, None, reason)
                result = call()
                self._guard.release()
            except BaseException:
                self._guard.release()
                raise
            return result

    def close(self) -> None:
        """Close with the lock file locked. The last process to close deletes mutexes that another may be opening."""
        if self._lmdb is not None:
            if self._pid == os.getpid():  # a forked child would release its parent's guard
                with contextlib.suppress(JournalBusyError):
                    self._guarded(self._lmdb.close)
            self._lmdb.close()
            self._pid = 0
        self._resources.close()


class _FileSizedEnvironment(_GuardedEnvironment):
    """Keeps the map and the data file the same size on Windows, where LMDB resizes the file to match the map.

    A writer with a smaller map would truncate the file. A reader with a larger one would read past its mapping.
    """

    def _open(self, options: dict[str, Any]) -> None:
        self._readonly = options["readonly"]
        self._lmdb = lmdb.open(self._directory, **options | {"map_size": self._fit(MAP_BYTES_MIN)})

    def set_mapsize(self, size: int) -> None:
        self._guarded(lambda: self._lmdb.set_mapsize(self._fit(size)))

    def _fit(self, size: int) -> int:
        file_bytes = os.path.getsize(os.path.join(self._directory, paths.DATA_FILE))
        return file_bytes if self._readonly else max(size, file_bytes)


class _SemaphoreEnvironment(_GuardedEnvironment):
    """Releases the semaphores that a killed process held.

    LMDB's reader semaphore is taken only under the guard, and its writer semaphore only under the writer lock. If a
    process has that file lock and finds the semaphore taken, the semaphore's holder is therefore dead.
    """

    def _open(self, options: dict[str, Any]) -> None:
        # Opening takes the reader semaphore. If no process has the journal open, it creates both semaphores first.
        with contextlib.suppress(FileNotFoundError, PermissionError), contextlib.closing(self._semaphore(0)) as readers:
            readers.try_acquire()
            readers.release()
        self._lmdb = lmdb.open(self._directory, **options)
        keep = self._resources.enter_context
        self._readers = keep(contextlib.closing(self._semaphore(0)))
        self._writer = keep(contextlib.closing(self._semaphore(1)))
        self._header = keep(mmap.mmap(self._descriptor, _LOCK_HEADER.size))

    def _semaphore(self, index: int) -> locks.Semaphore:
        header = files.read_at(self._descriptor, _LOCK_HEADER.size, 0).ljust(_LOCK_HEADER.size, b"\0")
        name = _LOCK_HEADER.unpack(header)[index].partition(b"\0")[0]
        if not name.startswith(b"/MDB"):
            raise FileNotFoundError(f"{paths.LMDB_LOCK_FILE} in {self._directory!r} does not name a semaphore")
        return locks.Semaphore(name)

    def begin(self, db: None = None, parent: None = None, write: bool = False) -> Any:
        if not write:
            return self._with_reader_table(self._lmdb.begin)
        if not self._writer.try_acquire():
            # The previous writer may have died after writing its meta page but before publishing its ID in the lock
            # file. Publish it now, or we would start from the state before that commit and overwrite it. See LMDB's
            # mdb_mutex_failed.
            self._lmdb.sync(True)
            memoryview(self._header).cast("Q")[_TXN_ID_WORD] = self._lmdb.info()["last_txnid"]
        self._writer.release()
        return self._lmdb.begin(db, parent, write)

    def reader_check(self) -> Any:
        return self._with_reader_table(self._lmdb.reader_check)

    def _with_reader_table(self, call: Callable[[], T]) -> T:
        def release_and_call() -> T:
            self._readers.try_acquire()
            self._readers.release()
            return call()

        return self._guarded(release_and_call)
