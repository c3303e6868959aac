"""The journal's directory, and the checks that run before LMDB opens it.

LMDB treats an empty data file as a new database, and reading a truncated one raises SIGBUS. The meta pages are
therefore checked with plain reads first.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

import lmdb

from journal._base.format.records import FORMAT_VERSION
from journal._base.support import files, system
from journal.errors import JournalFullError, JournalUsageError, UnsupportedFormatError

DATA_FILE: Final = "data.mdb"
LMDB_LOCK_FILE: Final = "lock.mdb"
WRITER_LOCK_FILE: Final = "writer.lock"
OWNERS_FILE: Final = "owners.lock"
NEW_DATA_FILE: Final = "data.mdb.new"
RENAME_MARK_FILE: Final = "data.mdb.new-lock"
"""Exists while the rename of a new data file may not be durable."""
COPY_DIRECTORY: Final = ".journal-copy"
DIRECTORY_MODE: Final = 0o700
_FILES: Final = (DATA_FILE, LMDB_LOCK_FILE, WRITER_LOCK_FILE, OWNERS_FILE, NEW_DATA_FILE, RENAME_MARK_FILE)

_NEARLY_FULL_BYTES: Final = 4 * 1024 * 1024
"""LMDB reports every short write as EIO. With less free space than this, the cause is taken to be a full disk."""

_LMDB_MAGIC: Final = 0xBEEFC0DE
_PAGE_SIZES: Final = frozenset(1 << bits for bits in range(9, 17))
_META: Final = struct.Struct("<16xII8xQI36xQ40xQQQ")


class Meta(NamedTuple):
    """The fields of LMDB 0.9's `MDB_meta` that the journal uses."""

    magic: int
    version: int
    map_bytes: int
    page_bytes: int
    free_root: int
    main_root: int
    last_page: int
    txn_id: int


def read_metas(path: str) -> list[Meta]:
    """Return both meta pages of a data file. Raise `UnsupportedFormatError` if either is invalid."""
    directory = os.path.dirname(path)
    metas: list[Meta] = []
    with open(path, "rb", buffering=0, opener=files.open_file) as file:
        for _ in range(2):
            data = file.read(_META.size)
            if len(data) < _META.size:
                size = os.path.getsize(path)
                raise unsupported(directory, f"a data file truncated to {size} bytes" if size else "an empty data file")
            meta = Meta(*_META.unpack(data))
            if meta.magic != _LMDB_MAGIC or meta.version != 1 or meta.page_bytes not in _PAGE_SIZES:
                raise unsupported(directory, "a data file that is not in the format of LMDB 0.9")
            metas.append(meta)
            file.seek(meta.page_bytes)
    return metas


def check_reader_access(directory: str) -> None:
    """Raise `PermissionError` if this process cannot register as a reader in LMDB's lock file.

    On a read-only mount, LMDB would read without registering, and a writer elsewhere would reuse the pages being read.
    """
    path = os.path.join(directory, LMDB_LOCK_FILE)
    if not os.path.exists(path):
        path = directory
    if not os.access(path, os.W_OK):
        message = f"readers also need write access to {LMDB_LOCK_FILE}. Grant it, or restore a copy elsewhere"
        raise PermissionError(errno.EACCES, message, directory)


def unsupported(directory: str, found: str) -> UnsupportedFormatError:
    """Return the error for a directory that contains something other than a journal."""
    return UnsupportedFormatError(directory, found, FORMAT_VERSION)


def missing_journal(directory: str) -> FileNotFoundError:
    """Return the error for a directory that is missing or empty."""
    message = (
        "no journal found. Check the path, the working directory, and that the journal's volume is mounted. "
        "If this service has never had a journal, create one with `journal init PATH`"
    )
    return FileNotFoundError(errno.ENOENT, message, directory)


def identity_of(path: str) -> tuple[int, int]:
    """Return a file's device and inode."""
    status = os.stat(path)
    return status.st_dev, status.st_ino


def has_journal(directory: str) -> bool:
    """Return whether a directory has a data file; false if it is missing, empty or still being initialized.

    Raises:
        UnsupportedFormatError: The directory has other contents, has lost its data file, or fails
            `check_regular_files`.
    """
    try:
        names = list_directory(directory)
    except FileNotFoundError:
        return False
    except NotADirectoryError:
        raise unsupported(directory, "a file, not a directory") from None
    check_regular_files(directory)
    if DATA_FILE in names:
        return True
    if names <= {WRITER_LOCK_FILE, NEW_DATA_FILE, RENAME_MARK_FILE}:
        return False
    if COPY_DIRECTORY in names:
        raise unsupported(directory, f"a backup or restore that is running or was interrupted ({COPY_DIRECTORY!r})")
    if OWNERS_FILE in names or LMDB_LOCK_FILE in names:
        raise unsupported(directory, f"the lock files of a journal whose {DATA_FILE} is missing")
    raise unsupported(directory, f"a directory of other files ({min(names)!r})")


def check_regular_files(directory: str) -> None:
    """Raise `UnsupportedFormatError` if one of the journal's files exists but is not a regular file.

    The directory may come from an untrusted archive. LMDB would overwrite the target of a symbolic link, and opening a
    named pipe would block.
    """
    for name in _FILES:
        try:
            mode = os.lstat(os.path.join(directory, name)).st_mode
        except FileNotFoundError:
            continue
        if not stat.S_ISREG(mode):
            kind = "a symbolic link" if stat.S_ISLNK(mode) else "a directory or special file"
            advice = "put the file itself there, or link the whole directory" if name == DATA_FILE else "delete it"
            raise UnsupportedFormatError(directory, f"{kind} in place of {name}", FORMAT_VERSION, advice)


def list_directory(directory: str) -> set[str]:
    """Return the names in a directory. Omit `lost+found`, unless it has files that could be a lost journal."""
    names = set(os.listdir(directory))
    try:
        if os.listdir(os.path.join(directory, "lost+found")):
            return names
    except NotADirectoryError:
        return names
    except (PermissionError, FileNotFoundError):
        pass
    return names - {"lost+found"}


def check_filesystem(directory: str) -> None:
    """Raise `JournalUsageError` for a network file system."""
    mount = files.mount_of(directory)
    if mount.is_network:
        reason = f"is on a network file system ({mount.kind}), where file locks are unreliable. Move it to a local disk"
        raise JournalUsageError(directory, reason)


def open_lock_file(directory: str, name: str) -> int:
    """Open a lock file, creating it if necessary."""
    path = os.path.join(directory, name)
    files.create_zeroed_file(path, 0, like=os.path.join(directory, DATA_FILE))
    return files.open_file(path, os.O_RDWR | os.O_CREAT)


def create_file(path: str) -> None:
    """Create an empty file that only this user can access."""
    os.close(files.open_file(path, os.O_RDWR | os.O_CREAT | os.O_EXCL))


def install_new_file(directory: str) -> None:
    """Rename the new data file into place, durably."""
    create_file(os.path.join(directory, RENAME_MARK_FILE))
    files.rename(os.path.join(directory, NEW_DATA_FILE), os.path.join(directory, DATA_FILE))
    clean_up(directory)


def clean_up(directory: str) -> None:
    """Remove the temporary files of a creation or replacement, after making its rename durable."""
    leftovers = {NEW_DATA_FILE, RENAME_MARK_FILE, COPY_DIRECTORY}.intersection(os.listdir(directory))
    if leftovers:
        files.flush(directory)
    for name in sorted(leftovers):
        with system.ignore_system_errors():
            (os.rmdir if name == COPY_DIRECTORY else os.unlink)(os.path.join(directory, name))


def error_code(error: BaseException) -> int | None:
    """Return the code of an LMDB or system error, or `None` for any other exception."""
    if isinstance(error, lmdb.Error):
        return system.errno_of(getattr(error, "code", None) or 0)
    return error.errno if isinstance(error, OSError) else None


def full_disk_reason(path: str, error: BaseException) -> str | None:
    """Describe a failed write to a file if it was caused by a lack of space."""
    with system.ignore_system_errors():
        free, limit = files.free_bytes(os.path.dirname(path)), files.file_size_limit()
        size = os.path.getsize(path) if os.path.exists(path) else 0
        if limit is not None and size + _NEARLY_FULL_BYTES > limit:
            return (
                f"cannot write to the disk ({error}); {free} bytes are free, and the file size limit is {limit} bytes"
            )
        if free < _NEARLY_FULL_BYTES or error_code(error) in files.NO_SPACE:
            return f"cannot write to the disk ({error}); {free} bytes are free"
    return None


def is_disk_full(directory: str) -> bool:
    """Return whether a directory's disk has almost no free space."""
    try:
        return files.free_bytes(directory) < _NEARLY_FULL_BYTES
    except OSError:  # The directory was moved while the journal is open.
        return False


def check_free_space(journal: str, directory: str, needed_bytes: int) -> None:
    """Raise `JournalFullError` if a copy would fill the disk."""
    free = files.free_bytes(directory)
    if free < needed_bytes:
        raise JournalFullError(journal, f"a copy needs {needed_bytes} bytes, and {free} are free")


@contextlib.contextmanager
def translate_errors(journal: str, path: str) -> Iterator[None]:
    """Convert errors from writing the file at `path` to `JournalFullError` or `OSError`."""
    try:
        yield
    except OSError as error:
        if error.errno not in files.NO_SPACE:
            raise
        raise JournalFullError(journal, f"cannot write to the disk ({error})") from error
    except lmdb.Error as error:
        if reason := full_disk_reason(path, error):
            raise JournalFullError(journal, reason) from error
        raise OSError(error_code(error), f"LMDB cannot write the data file ({error})", journal) from error
