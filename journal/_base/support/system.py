"""The facts and calls of the operating system that `locks`, `files` and `processes` share."""

from __future__ import annotations

import ctypes
import os
import sys
from typing import Any, Final

if sys.platform == "win32":
    from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPVOID

    def _bind(name: str, result: Any, *parameters: Any) -> Any:
        """Return a function of kernel32 that raises `OSError` if it fails."""

        def check(value: int | None, *_: object) -> int:
            if not value or value == HANDLE(-1).value:
                raise ctypes.WinError(ctypes.get_last_error())
            return value

        function: Any = ctypes.WinDLL("kernel32", use_last_error=True)[name]
        function.restype, function.argtypes, function.errcheck = result, parameters, check
        return function

    close_handle = _bind("CloseHandle", BOOL, HANDLE)
    create_file = _bind("CreateFileW", HANDLE, LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE)
    create_mutex = _bind("CreateMutexW", HANDLE, LPVOID, BOOL, LPCWSTR)
    flush_file = _bind("FlushFileBuffers", BOOL, HANDLE)
    lock_file = _bind("LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)
    reopen_file = _bind("ReOpenFile", HANDLE, HANDLE, DWORD, DWORD, DWORD)
    unlock_file = _bind("UnlockFile", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD)
    GENERIC_READ, GENERIC_WRITE, SHARE_ALL, OPEN_EXISTING, BACKUP_SEMANTICS = 1 << 31, 1 << 30, 7, 3, 1 << 25
    ERROR_LOCK_VIOLATION, ERROR_NOT_LOCKED, ERROR_ALREADY_EXISTS = 33, 158, 183
HAS_PROC: Final[bool] = sys.platform == "linux"
"""Whether /proc shows the holders of locks and the start times of processes."""
LMDB_USES_SEMAPHORES: Final[bool] = sys.platform == "darwin"
"""Whether LMDB's mutexes are POSIX semaphores, which stay taken if their holder dies."""
LMDB_LOCKS_READER_PIDS: Final[bool] = sys.platform != "win32"
"""Whether each reading process locks the byte at its PID in LMDB's lock file."""
SEES_SHARED_LOCKS: Final[bool] = sys.platform != "win32"
"""Whether a process can test for the shared locks of others, as the writers of a mirror must."""
MAP_SETS_FILE_SIZE: Final[bool] = sys.platform == "win32"
"""Whether LMDB makes the data file a sparse file of the map's size."""
COMMIT_NEEDS_FLUSH: Final[bool] = sys.platform == "win32"
"""Whether LMDB ends a commit with a write-through request, which can remain in a drive's cache."""


class ignore_system_errors:  # noqa: N801 - used like contextlib.suppress
    """Suppress failed system calls, but not an `OSError` such as `TimeoutError()` from a signal handler.

    This is not a generator, because in Python 3.12 and 3.13 a generator that suppresses an exception leaves a
    reference cycle. That would keep the callers' objects, such as a dropped store, alive until a garbage collection.
    """

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, OSError) and error.errno is not None


def errno_of(code: int) -> int:
    """Convert an error code from LMDB, which reports Win32 codes on Windows."""
    if sys.platform == "win32":
        code = (ctypes.WinError(code).errno or code) if code > 0 else code
    return code


def read_proc(name: str) -> str:
    """Return the content of a file in /proc, or an empty string if it cannot be read."""
    if HAS_PROC:
        with ignore_system_errors(), open(f"/proc/{name}", "rb") as file:
            return os.fsdecode(file.read())
    return ""
