"""Every call that depends on the operating system: 64-bit Linux, macOS or Windows.

Byte locks belong to an open file: they end when the process dies, and survive the closing of another descriptor of the
same file. Linux and macOS call them open file description locks (see fcntl(2)); Windows has `LockFileEx`.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import faulthandler
import mmap
import os
import select
import shutil
import signal
import stat
import struct
import sys
import time
import warnings
from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from typing import Any, Final, NamedTuple, NoReturn, TypeVar

T = TypeVar("T")

if sys.platform == "win32":
    import msvcrt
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

    _close_handle = _bind("CloseHandle", BOOL, HANDLE)
    _create_file = _bind("CreateFileW", HANDLE, LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE)
    _create_mutex = _bind("CreateMutexW", HANDLE, LPVOID, BOOL, LPCWSTR)
    _flush_file = _bind("FlushFileBuffers", BOOL, HANDLE)
    _lock_file = _bind("LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)
    _reopen_file = _bind("ReOpenFile", HANDLE, HANDLE, DWORD, DWORD, DWORD)
    _unlock_file = _bind("UnlockFile", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD)
    _GENERIC_READ, _GENERIC_WRITE, _SHARE_ALL, _OPEN_EXISTING, _BACKUP_SEMANTICS = 1 << 31, 1 << 30, 7, 3, 1 << 25
    _ERROR_LOCK_VIOLATION, _ERROR_NOT_LOCKED, _ERROR_ALREADY_EXISTS = 33, 158, 183
    SHARED, EXCLUSIVE, UNLOCKED = 1, 3, 0  # flags of LockFileEx, with LOCKFILE_FAIL_IMMEDIATELY
else:
    import fcntl
    import resource

    SHARED, EXCLUSIVE, UNLOCKED = fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_UNLCK

if sys.platform == "darwin":
    import psutil

    _OFD_SETLK, _OFD_GETLK = 90, 92  # from <sys/fcntl.h>; a Python built with an older SDK lacks the names
    _FLOCK: Final = struct.Struct("qqihh")  # struct flock: start, length, pid, type, whence
elif sys.platform != "win32":
    _OFD_SETLK, _OFD_GETLK = fcntl.F_OFD_SETLK, fcntl.F_OFD_GETLK
    _FLOCK: Final = struct.Struct("hhqqi4x")  # struct flock: type, whence, start, length, pid

HAS_FORK: Final[bool] = sys.platform != "win32"
HAS_PROC: Final[bool] = sys.platform == "linux"
"""Whether /proc shows the holders of locks and the start times of processes."""
LMDB_USES_SEMAPHORES: Final[bool] = sys.platform == "darwin"
"""Whether LMDB's mutexes are POSIX semaphores, which stay taken if their holder dies."""
LMDB_LOCKS_READER_PIDS: Final[bool] = sys.platform != "win32"
"""Whether each reading process locks the byte at its PID in LMDB's lock file."""
MAP_SETS_FILE_SIZE: Final[bool] = sys.platform == "win32"
"""Whether LMDB makes the data file a sparse file of the map's size."""
COMMIT_NEEDS_FLUSH: Final[bool] = sys.platform == "win32"
"""Whether LMDB ends a commit with a write-through request, which can remain in a drive's cache."""

FILE_MODE: Final = 0o600
NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})

_FILE_LOCK_OFFSET: Final = 1 << 61
_SHARING_SECONDS: Final = 2.0
"""How long to wait on Windows for another program, such as a virus scanner, to close a file."""
_UNSUPPORTED: Final = frozenset({errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL, errno.EISDIR})
_ZERO_FILL_BYTES: Final = 65_536
_NETWORK_FILESYSTEMS: Final = (
    *("nfs", "cifs", "smb", "ncpfs", "afs", "ceph", "glusterfs", "lustre", "gpfs", "9p", "beegfs", "afpfs", "webdav"),
    *("fuse.sshfs", "fuse.glusterfs", "fuse.ceph", "fuse.s3fs", "fuse.rclone", "fuse.gcsfuse"),
)


@contextlib.contextmanager
def ignore_system_errors() -> Iterator[None]:
    """Suppress failed system calls, but not an `OSError` such as `TimeoutError()` from a signal handler."""
    try:
        yield
    except OSError as error:
        if error.errno is None:
            raise


def errno_of(code: int) -> int:
    """Convert an error code from LMDB, which reports Win32 codes on Windows."""
    if sys.platform == "win32":
        code = (ctypes.WinError(code).errno or code) if code > 0 else code
    return code


# Locks

if sys.platform == "win32":

    def _lock_range(handle: int, mode: int, offset: int, count: int) -> bool:
        try:
            if mode == UNLOCKED:
                _unlock_file(handle, offset & 0xFFFFFFFF, offset >> 32, count & 0xFFFFFFFF, count >> 32)
            else:
                overlapped = (ctypes.c_uint64 * 4)(0, 0, offset, 0)
                _lock_file(handle, mode, 0, count & 0xFFFFFFFF, count >> 32, overlapped)
        except OSError as error:
            if error.winerror not in (_ERROR_LOCK_VIOLATION, _ERROR_NOT_LOCKED):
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
        # The only test is to take a lock. A shared one does not disturb other tests, and a separate handle cannot
        # release a lock of the caller.
        count = count or (1 << 63) - 1 - offset
        handle = _reopen_file(msvcrt.get_osfhandle(descriptor), _GENERIC_READ, _SHARE_ALL, 0)
        try:
            return not (_lock_range(handle, SHARED, offset, count) and _lock_range(handle, UNLOCKED, offset, count))
        finally:
            _close_handle(handle)
    else:
        return _lock_command(descriptor, _OFD_GETLK, EXCLUSIVE, offset, count) != UNLOCKED


class FileLock:
    """An exclusive lock on a writable file, independent of byte locks.

    `acquire()` raises `BlockingIOError` if the lock is held. `probe_first_byte()` returns `FIRST_BYTE_FREE` unless
    another open file has a lock on that byte.
    """

    FIRST_BYTE_FREE: object = False
    if sys.platform == "linux":
        FIRST_BYTE_FREE = _FLOCK.pack(UNLOCKED, os.SEEK_SET, 0, 1, 0)

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.acquire: Callable[[], object]
        self.release: Callable[[], object]
        self.probe_first_byte: Callable[[], object]
        if sys.platform == "linux":
            # Every commit calls these, and partials are cheaper than methods.
            self.acquire = partial(fcntl.flock, descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self.release = partial(fcntl.flock, descriptor, fcntl.LOCK_UN)
            request = _FLOCK.pack(EXCLUSIVE, os.SEEK_SET, 0, 1, 0)
            self.probe_first_byte = partial(fcntl.fcntl, descriptor, _OFD_GETLK, request)
        else:
            # On macOS, `flock` conflicts with byte locks.
            def acquire() -> None:
                if not lock_byte(descriptor, _FILE_LOCK_OFFSET, EXCLUSIVE):
                    raise BlockingIOError(errno.EAGAIN, "the file is locked")

            self.acquire = acquire
            self.release = partial(lock_byte, descriptor, _FILE_LOCK_OFFSET, UNLOCKED)
            self.probe_first_byte = partial(is_locked, descriptor, 0)

    def try_acquire(self) -> bool:
        """Take the lock if it is free, and return whether it was."""
        try:
            self.acquire()
        except BlockingIOError:
            return False
        return True

    def holder(self) -> int | None:
        """Return the PID that holds the lock, if it is visible."""
        return lock_holder(os.fstat(self._descriptor))


class DirectoryLock:
    """An exclusive lock on a directory, which can be renamed or removed meanwhile. `status` identifies the directory."""

    def __init__(self, path: str) -> None:
        if sys.platform == "win32":
            # Directories cannot be locked. A named object exists until its last handle is closed.
            self.status = os.stat(path)
            self._handle = _create_mutex(None, False, f"Global\\journal-{self.status.st_dev}-{self.status.st_ino}")
            self._is_first = ctypes.get_last_error() != _ERROR_ALREADY_EXISTS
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
            _close_handle(self._handle)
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
    return next(iter(_lock_holders("FLOCK", "WRITE", f":{status.st_ino}")), None)


def first_byte_holder(path: str, mode: int) -> int | None:
    """Return another process that has a POSIX lock on a file's first byte, without opening the file."""
    if not HAS_PROC:
        return None
    with ignore_system_errors():
        file = f"{mount_of(path).device}:{os.stat(path).st_ino}"
        for pid in _lock_holders("POSIX", "READ" if mode == SHARED else "WRITE", file):
            if pid != os.getpid():
                return pid
    return None


def _lock_holders(kind: str, access: str, file: str) -> list[int]:
    return [
        int(fields[4])
        for fields in map(str.split, _read_proc("locks").splitlines())
        if (fields[1], fields[3], fields[6]) == (kind, access, "0") and fields[5].endswith(file) and fields[4] != "0"
    ]


# Files


class Mount(NamedTuple):
    """A file system."""

    device: str = ""
    kind: str = ""
    is_network: bool = False


def mount_of(path: str) -> Mount:
    """Return the file system that contains a path, or an empty `Mount` if it is unknown."""
    real = os.path.realpath(path) + os.sep
    if sys.platform == "win32":
        # `realpath` resolves a mapped drive to the UNC path of its share.
        is_share = real.startswith("\\\\") and (real[2] not in "?." or real[4:8].upper() == "UNC\\")
        return Mount(kind="smb", is_network=True) if is_share else Mount()
    else:
        longest, found = 0, Mount()
        for point, device, kind in _mounts():
            if real.startswith(point.rstrip("/") + "/") and len(point) >= longest:
                longest = len(point)
                found = Mount(device, kind, kind.startswith(_NETWORK_FILESYSTEMS))
        return found


def _mounts() -> list[tuple[str, str, str]]:
    """Return the mount point, device and type of each file system."""
    if sys.platform == "darwin":
        return [(mount.mountpoint, "", mount.fstype) for mount in psutil.disk_partitions(all=True)]
    else:
        return _parse_mounts(_read_proc("self/mountinfo"))


@lru_cache(1)  # Opening a journal reads the table three times, and it rarely changes.
def _parse_mounts(table: str) -> list[tuple[str, str, str]]:
    mounts = []
    for line in table.split("\n")[:-1]:
        fields, _, rest = line.partition(" - ")
        _, _, device, _, point, *_ = fields.split(" ")
        major, minor = map(int, device.split(":"))
        kind = rest.split()[0]
        mounts.append((point.replace("\\040", " "), f"{major:02x}:{minor:02x}", kind))
    return mounts


def open_file(path: str, flags: int) -> int:
    """Open a file in binary mode. In text mode, Windows removes a final Ctrl-Z byte from the file."""
    return retry_while_shared(partial(os.open, path, flags | getattr(os, "O_BINARY", 0), FILE_MODE))


def rename(source: str, target: str) -> None:
    """Rename a file or directory, replacing a file at `target`. On Windows, neither may be open."""
    retry_while_shared(partial(os.replace if sys.platform == "win32" else os.rename, source, target))


def retry_while_shared(call: Callable[[], T]) -> T:
    """Call a function. On Windows, retry it briefly while another process has its file open."""
    if sys.platform == "win32":
        deadline = time.monotonic() + _SHARING_SECONDS
        while time.monotonic() < deadline:
            with contextlib.suppress(PermissionError):
                return call()
            time.sleep(0.01)
    return call()


def read_at(descriptor: int, count: int, offset: int) -> bytes:
    """Read from an offset. No other thread may be using the descriptor."""
    if sys.platform == "win32":
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.read(descriptor, count)
    else:
        return os.pread(descriptor, count, offset)


def write_at(descriptor: int, data: bytes, offset: int) -> int:
    """Write at an offset, and return the number of bytes written. No other thread may be using the descriptor."""
    if sys.platform == "win32":
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.write(descriptor, data)
    else:
        return os.pwrite(descriptor, data, offset)


def flush(path: str) -> None:
    """Make a file's content or a directory's entries durable."""
    with contextlib.ExitStack() as stack:
        if sys.platform == "win32":
            if os.path.isdir(path):  # this needs write access to the directory, and not every file system supports it
                stack.enter_context(ignore_system_errors())
            handle = _create_file(path, _GENERIC_WRITE, _SHARE_ALL, None, _OPEN_EXISTING, _BACKUP_SEMANTICS, None)
            stack.callback(_close_handle, handle)
            _flush_file(handle)
        else:
            descriptor = os.open(path, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            if sys.platform == "darwin":
                fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # `fsync` leaves the data in the drive's cache
            else:
                os.fsync(descriptor)


def create_zeroed_file(path: str, size: int, *, like: str) -> None:
    """Create a file without holes, with the permissions of `like`, unless it exists.

    The file appears atomically. If the file system cannot do that, it is created empty.
    """
    if os.path.lexists(path):
        return
    unnamed = _open_unnamed_file(os.path.dirname(path))
    descriptor = open_file(path, os.O_RDWR | os.O_CREAT) if unnamed is None else unnamed
    try:
        copy_permissions(like, descriptor, extra_mode=FILE_MODE)
        if unnamed is not None:
            _write_zeros(descriptor, 0, size)
            with contextlib.suppress(FileExistsError, FileNotFoundError):  # the second means that /proc is not mounted
                # Python follows the symbolic link only if it is given a directory descriptor.
                os.link(f"/proc/self/fd/{descriptor}", path, src_dir_fd=descriptor)
    finally:
        os.close(descriptor)


def _open_unnamed_file(directory: str) -> int | None:
    if sys.platform == "linux":
        try:
            return os.open(directory, os.O_TMPFILE | os.O_RDWR, FILE_MODE)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    return None


def copy_permissions(source: str, target: int | str, *, extra_mode: int = 0) -> None:
    """Copy a file's owner, group and mode as far as permitted, so that root does not lock out the owner."""
    if sys.platform != "win32":  # there, a file inherits the permissions of its directory
        with ignore_system_errors():
            status = os.stat(source)
            mode = stat.S_IMODE(status.st_mode) | extra_mode
            with ignore_system_errors():
                os.chown(target, -1, status.st_gid)
            os.chmod(target, mode if os.stat(target).st_gid == status.st_gid else mode & ~stat.S_IRWXG)
            os.chown(target, status.st_uid, -1)


def has_holes(descriptor: int) -> bool:
    """Return whether a file is known to occupy less disk space than its size."""
    if sys.platform == "win32":
        return False
    else:
        status = os.fstat(descriptor)
        return status.st_blocks * 512 < status.st_size


def allocate(descriptor: int, start: int, end: int) -> None:
    """Allocate disk space for a range of a file, extending the file if necessary. There must be no other writer."""
    if sys.platform == "linux":
        try:
            os.posix_fallocate(descriptor, start, end - start)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:  # musl has no fallback of its own
                raise
    elif sys.platform == "win32":
        # Only a write fills a hole. The range can already contain pages of a large transaction.
        for offset in range(start, end, _ZERO_FILL_BYTES):
            write_at(descriptor, read_at(descriptor, min(_ZERO_FILL_BYTES, end - offset), offset), offset)
    _write_zeros(descriptor, os.fstat(descriptor).st_size, end)


def _write_zeros(descriptor: int, start: int, end: int) -> None:
    while start < end:
        start += write_at(descriptor, bytes(min(_ZERO_FILL_BYTES, end - start)), start)


def free_bytes(directory: str) -> int:
    """Return the disk space that is available to this user."""
    return shutil.disk_usage(directory).free


def file_size_limit() -> int | None:
    """Return the size in bytes of the largest file that this process may write, if there is a limit."""
    if sys.platform == "win32":
        return None
    else:
        limit = resource.getrlimit(resource.RLIMIT_FSIZE)[0]
        return None if limit == resource.RLIM_INFINITY else limit


# Processes


def has_address_space(size: int) -> bool:
    """Return whether this process can map `size` more bytes."""
    with ignore_system_errors(), contextlib.suppress(OverflowError):
        if sys.platform != "win32":  # which does not limit the address space
            mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, prot=0).close()
        return True
    return False


def python_programs() -> list[str]:
    """Return the usual paths of this installation's interpreter, for use if `sys.executable` is another program."""
    if sys.platform == "win32":
        return [os.path.join(sys.base_exec_prefix, "python.exe")]
    else:
        name = f"python{sys.version_info.major}.{sys.version_info.minor}{sys.abiflags}"
        return [os.path.join(prefix, "bin", name) for prefix in (sys.exec_prefix, sys.base_exec_prefix)]


def uptime_ns() -> int:
    """Return a monotonic time that includes the periods in which the machine was suspended."""
    if sys.platform == "win32":
        return time.perf_counter_ns()
    elif sys.platform == "darwin":
        return time.clock_gettime_ns(time.CLOCK_MONOTONIC)
    else:
        return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def wait_for_socket(descriptor: int, seconds: float, *, or_writable: bool) -> bool:
    """Wait until a socket is readable or has failed. Return false after a timeout."""
    if sys.platform == "win32":
        return any(select.select([descriptor], [descriptor] if or_writable else [], [descriptor], seconds))
    else:
        poll = select.poll()  # select() cannot take a descriptor above 1023
        poll.register(descriptor, select.POLLIN | (select.POLLOUT if or_writable else 0))
        return bool(poll.poll(seconds * 1_000))


def on_fork(*, before: Callable[[], object], in_parent: Callable[[], None], in_child: Callable[[], None]) -> None:
    """Register functions to call around every fork."""
    if sys.platform != "win32":
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)


def process_start(pid: int) -> int | None:
    """Return a process's start time in clock ticks since boot, 0 if it has certainly ended, or `None` if unknown.

    Without /proc, the start time of every process is 1, so a reused PID appears to be the same process.
    """
    if sys.platform != "win32":  # there, signal 0 is Ctrl-C
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            return 0
        except PermissionError:
            pass
    if not HAS_PROC:
        return 1
    with ignore_system_errors():
        # The command name is in parentheses and may contain any character.
        fields = _read_proc(f"{pid}/stat").rpartition(")")[2].split()
        # /proc may hide the process (hidepid), or belong to another PID namespace.
        if fields and os.readlink("/proc/self") == str(os.getpid()):
            # A zombie's other threads can still be in uninterruptible system calls.
            has_ended = fields[0] in "ZX" and len(os.listdir(f"/proc/{pid}/task")) == 1
            return 0 if has_ended else int(fields[19])
    return None


def process_scope() -> tuple[str, int]:
    """Return the boot ID and a namespace ID. PIDs and start times are comparable only if both are equal.

    An empty boot ID means that they are never comparable.
    """
    if not HAS_PROC:
        return "darwin" if sys.platform == "darwin" else "", 0
    namespace = 0
    for kind in ("pid", "time"):
        with ignore_system_errors():
            namespace = namespace << 30 ^ os.stat(f"/proc/self/ns/{kind}").st_ino
    return _read_proc("sys/kernel/random/boot_id").strip(), namespace


def _read_proc(name: str) -> str:
    content = b""
    if HAS_PROC:
        with ignore_system_errors(), open(f"/proc/{name}", "rb") as file:
            content = file.read()
    return os.fsdecode(content)


# Commands

POPEN_KILL_STATUS: Final[int] = 1 if sys.platform == "win32" else -9
"""The status of a process after `Popen.kill`."""


def set_sigpipe(handler: Any) -> Any:
    """Set the handler of SIGPIPE, if there is such a signal, and return the previous one."""
    if sys.platform != "win32":
        handler = signal.signal(signal.SIGPIPE, handler)
    return handler


def is_broken_pipe(error: OSError) -> bool:
    """Return whether a write failed because the reader closed the pipe."""
    return error.errno in (errno.EPIPE, errno.EINVAL if sys.platform == "win32" else errno.EPIPE)


def exit_on_broken_pipe() -> None:
    """Wait for the reader of stdout to close its pipe, and raise SIGPIPE. Only Linux detects that without a write."""
    if sys.platform == "linux":
        output = select.poll()
        output.register(sys.stdout, 0)  # errors and hangups are reported even with an empty event mask
        if any(events & (select.POLLERR | select.POLLHUP) for _, events in output.poll()):
            signal.raise_signal(signal.SIGPIPE)


# Process groups for journal.testing. Windows has none.

GROUP_KILL_STATUS: Final = -9
"""The status of a process after `kill_group`."""
_DUMP_SECONDS: Final = 5.0
_PR_SET_PDEATHSIG: Final = 1


def current_group() -> int:
    """Return the group of a process that `fork_group` started."""
    if sys.platform != "win32":
        return os.getpgrp()
    raise NotImplementedError("Windows has no process groups")


def kill_group(group: int) -> None:
    """Kill all processes of a group without letting them clean up."""
    if sys.platform != "win32":
        with contextlib.suppress(PermissionError, ProcessLookupError):  # macOS cannot signal a group of zombies
            os.killpg(group, signal.SIGKILL)


def fork_group(main: Callable[[], NoReturn], timeout: float, output: int) -> tuple[int, bool]:
    """Call a function in a forked process group, then kill the group. Return the status and whether it timed out.

    A child that times out writes its stacks to the descriptor `output`.
    """
    if sys.platform != "win32":
        dump_signal = signal.SIGVTALRM  # applications rarely use it
        with warnings.catch_warnings():
            # Python warns about forking with threads, but tests commonly run a fake server in one.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
        if pid == 0:
            try:
                os.setpgid(0, 0)
                if sys.platform == "linux":
                    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)  # exit if the parent is killed
                faulthandler.register(dump_signal, file=output, chain=True)
                main()
            finally:
                os._exit(1)
        status = None
        try:
            with contextlib.suppress(OSError):
                os.setpgid(pid, pid)  # the child does this too; either process may run first
            status = _wait_for_exit(pid, timeout)
            timed_out = status is None
            if timed_out:
                os.kill(pid, dump_signal)
                status = _wait_for_exit(pid, _DUMP_SECONDS)
        finally:
            kill_group(pid)  # the ID is not reused while the group has a member
            if status is None:
                status = os.waitpid(pid, 0)[1]
        return os.waitstatus_to_exitcode(status), timed_out
    raise NotImplementedError("Windows cannot fork")


if sys.platform != "win32":

    def _wait_for_exit(pid: int, seconds: float) -> int | None:
        """Return a child's wait status, or `None` if it does not exit in time. Only polling works on every system."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            time.sleep(0.001)
            exited, status = os.waitpid(pid, os.WNOHANG)
            if exited:
                return status
        return None
