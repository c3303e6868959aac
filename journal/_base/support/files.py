"""Creating, flushing and measuring files, in the same way on each operating system."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import stat
import sys
import time
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Final, NamedTuple

from journal._base.support import system
from journal._base.support.generics import T

if sys.platform != "win32":
    import resource
if sys.platform == "darwin":
    import fcntl

    import psutil


FILE_MODE: Final = 0o600
NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
_SHARING_SECONDS: Final = 2.0
"""How long to wait on Windows for another program, such as a virus scanner, to close a file."""
_UNSUPPORTED: Final = frozenset({errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL, errno.EISDIR})
_ZERO_FILL_BYTES: Final = 65_536
_NETWORK_FILESYSTEMS: Final = (
    *("nfs", "cifs", "smb", "ncpfs", "afs", "ceph", "glusterfs", "lustre", "gpfs", "9p", "beegfs", "afpfs", "webdav"),
    *("fuse.sshfs", "fuse.glusterfs", "fuse.ceph", "fuse.s3fs", "fuse.rclone", "fuse.gcsfuse"),
)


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
        return _parse_mounts(system.read_proc("self/mountinfo"))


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


def write_all(descriptor: int, data: bytes, offset: int) -> None:
    """Act like `write_at`, but continue after a short write."""
    written = 0
    while written < len(data):
        written += write_at(descriptor, data[written:], offset + written)


def flush_data(descriptor: int) -> None:
    """Make an open file's content and size durable."""
    if sys.platform == "darwin":
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    elif sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        os.fsync(descriptor)


def flush(path: str) -> None:
    """Make a file's content or a directory's entries durable."""
    with contextlib.ExitStack() as stack:
        if sys.platform == "win32":
            if os.path.isdir(path):  # this needs write access to the directory, and not every file system supports it
                stack.enter_context(system.ignore_system_errors())
            handle = system.create_file(
                path, system.GENERIC_WRITE, system.SHARE_ALL, None, system.OPEN_EXISTING, system.BACKUP_SEMANTICS, None
            )
            stack.callback(system.close_handle, handle)
            system.flush_file(handle)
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
            write_zeros(descriptor, 0, size)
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
        with system.ignore_system_errors():
            status = os.stat(source)
            mode = stat.S_IMODE(status.st_mode) | extra_mode
            with system.ignore_system_errors():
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
    write_zeros(descriptor, os.fstat(descriptor).st_size, end)


def write_zeros(descriptor: int, start: int, end: int) -> None:
    """Fill a range of a file with zeros."""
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
