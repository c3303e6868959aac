"""Backup and restore.

A copy is written to a hidden staging directory, marked as restored, verified, flushed and then renamed. If the target
is an existing empty directory, which may be a mount point, the staging directory is inside it and only the file is
renamed.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable
from functools import partial
from pathlib import PurePath
from typing import BinaryIO, Final

from journal._backends import upgrade
from journal._backends.lmdb import owners, pages, paths, verify
from journal._backends.lmdb.environment import open_private
from journal._backends.lmdb.format import decode_header
from journal._backends.lmdb.mirror import restore as mirror_restore, setting as mirror_setting
from journal._backends.lmdb.reader import Snapshot
from journal._backends.transfer import check_complete
from journal._base import storage
from journal._base.format import packing, tables
from journal._base.format.records import MoveRow, RestoredRow
from journal._base.support import files, locks, system
from journal.errors import CorruptRecordError, JournalBusyError

_COPY_ATTEMPTS: Final = 3
"""How often a restore tries to copy its source. A commit to the source during a copy makes that copy unusable."""
_NAME_BYTES_MAX: Final = 255 - len("." + paths.COPY_DIRECTORY)


def restore(backup: str, path: str, clock: Callable[[], int]) -> int:
    """Create a journal from a backup or an idle journal, and return its head."""
    if not paths.has_journal(backup):
        raise FileNotFoundError(errno.ENOENT, "cannot restore: no journal found", backup)
    source = os.path.join(backup, paths.DATA_FILE)
    paths.check_filesystem(path)
    pages.check_data_file(source)
    fill = partial(_copy_idle_file, source)
    return make_copy(backup, path, fill, partial(mark_copy, at=clock()), size=os.path.getsize(source))


def restore_mirror(directory: str, path: str, at: int, *, lossless: bool) -> int:
    """Create a journal from a mirror, and return its head. Unless `lossless`, mark it as restored at the time `at`."""
    paths.check_filesystem(path)
    with mirror_restore.open_source(directory, path, lossless=lossless) as source:
        finish = source.take_over if lossless else partial(mark_copy, at=at)
        return make_copy(directory, path, source.fill, finish, size=0)


def make_copy(
    source: str, target: str, fill: Callable[[BinaryIO], None], finish: Callable[[Snapshot], None], *, size: int
) -> int:
    """Create a journal in `target`, and return its last position.

    `fill` writes the data file, for which `size` bytes must be free. If it copies pages instead of rows, it must call
    `require_valid_pages`. Once the rows are verified, `finish` changes them in one transaction, as `mark_copy` does.
    `source` is the original's directory, or empty.
    """
    source, target = source and os.path.realpath(source), os.path.realpath(target)
    if source and PurePath(target).is_relative_to(source):
        raise ValueError(f"cannot copy journal {source!r} into itself ({target!r}). Choose a directory outside it")
    _check_target(target)
    name = os.fsencode(os.path.basename(target))[:_NAME_BYTES_MAX].decode(errors="ignore")
    staging = _Staging(os.path.dirname(target), f".{name}{paths.COPY_DIRECTORY}")
    if os.path.isdir(target):
        staging.remove()  # from a copy that was killed before the target existed
        staging = _Staging(target, paths.COPY_DIRECTORY)
    try:
        with paths.translate_errors(target, staging.file):
            staging.claim()
            paths.check_free_space(target, staging.parent, size)
            head = _write(source, staging.file, fill, finish)
            files.flush(staging.directory)
            _check_target(target)
            if staging.parent == target:
                files.rename(staging.file, os.path.join(target, paths.DATA_FILE))
            else:
                files.rename(staging.directory, target)
            files.flush(staging.parent)
        staging.remove()
    except BaseException:
        staging.remove()
        raise
    return head


def _write(source: str, path: str, fill: Callable[[BinaryIO], None], finish: Callable[[Snapshot], None]) -> int:
    paths.create_file(path)
    with open(path, "r+b", buffering=0) as file:
        fill(file)
    with open_private(path) as copy:
        decode_header(source, copy.run(Snapshot.header))  # Raises an error for another format.
        copy.run(upgrade.check_jobs, source)
        check_complete(source, copy.run(storage.read_value, tables.MOVE_KEY, MoveRow))
        verify.require_valid(copy.run)
        copy.run(finish, write=True)
        head = copy.run(Snapshot.head)
    files.flush(path)
    return head


def require_valid_pages(path: str) -> None:
    """Raise `CorruptRecordError` if a data file has an invalid page, which could crash LMDB."""
    for finding in pages.check_pages(path):
        raise CorruptRecordError(None, f"a page of the data file is invalid ({finding.problem})")


def mark_copy(snapshot: Snapshot, at: int) -> None:
    """Act like `mark_restored` for a journal at a new location."""
    snapshot.delete(tables.MOVE_KEY)
    mark_restored(snapshot, at)


def mark_restored(snapshot: Snapshot, at: int) -> None:
    """Record an unconfirmed restore at the time `at`."""
    owners.forget_all(snapshot)
    mirror_setting.forget(snapshot)
    head = snapshot.head()
    snapshot.put(
        tables.RESTORED_KEY,
        packing.pack_u64(head) + packing.encode(RestoredRow(os.urandom(16).hex(), head, at)),
    )


def _copy_idle_file(path: str, file: BinaryIO) -> None:
    """Copy a data file without LMDB, which would create a lock file. The copy is consistent if no commit intervened."""
    for _ in range(_COPY_ATTEMPTS):
        before = paths.identity_of(path), paths.read_metas(path)
        with open(path, "rb") as source, open(file.fileno(), "wb", closefd=False) as copy:
            copy.seek(0)
            copy.writelines(iter(partial(source.read, storage.PAGE_BYTES_MAX), b""))
            copy.truncate()
        if (paths.identity_of(path), paths.read_metas(path)) == before:
            require_valid_pages(file.name)
            return
    raise JournalBusyError(
        os.path.dirname(path), None, "it is being written to", "close it, or call j.store.backup() instead"
    )


def _check_target(target: str) -> None:
    parent, advice = os.path.dirname(target), "Choose a new or empty directory"
    if not os.path.lexists(parent):
        raise FileNotFoundError(errno.ENOENT, "cannot create the copy: parent directory does not exist", parent)
    if not os.path.isdir(parent):
        raise NotADirectoryError(errno.ENOTDIR, "cannot create the copy: its parent is not a directory", parent)
    if os.path.isdir(target):
        if names := paths.list_directory(target) - {paths.COPY_DIRECTORY}:
            found = "a journal" if paths.DATA_FILE in names else f"other files ({min(names)!r})"
            raise FileExistsError(errno.EEXIST, f"the target contains {found}. {advice}", target)
    elif os.path.lexists(target):
        raise FileExistsError(errno.EEXIST, f"the target is a file. {advice}", target)


class _Staging:
    """A directory that is locked while a copy is written to it."""

    def __init__(self, parent: str, name: str) -> None:
        self.parent = parent
        self.directory = os.path.join(parent, name)
        self.file = os.path.join(self.directory, paths.DATA_FILE)
        self._lock: locks.DirectoryLock | None = None

    def claim(self) -> None:
        """Create the directory, or take over the one that a killed process left."""
        while True:
            with contextlib.suppress(FileExistsError):
                os.mkdir(self.directory, paths.DIRECTORY_MODE)
            with contextlib.suppress(FileNotFoundError):
                if self._lock_and_empty():
                    return
            self._unlock()

    def remove(self) -> None:
        """Remove the directory, unless it was renamed or another copy is using it."""
        with system.ignore_system_errors(), contextlib.suppress(JournalBusyError):
            if os.path.isdir(self.directory) and not os.path.lexists(self.file):
                # A copy may have renamed its file out of this directory and died before flushing. The empty directory
                # is the only sign of that, so flush before removing it. Otherwise a power cut could undo the rename
                # after a service has committed to the file.
                files.flush(self.parent)
            if self._lock_and_empty():
                os.rmdir(self.directory)
        self._unlock()

    def _lock_and_empty(self) -> bool:
        """Lock the directory and delete its data file. Return false if the directory was renamed meanwhile."""
        if self._lock is None:
            self._lock = locks.DirectoryLock(self.directory)
        if not self._lock.try_acquire():
            pid, reason = locks.lock_holder(self._lock.status), "another copy to the same target is being made"
            raise JournalBusyError(self.directory, pid, reason, "retry when it has finished")
        if not os.path.samestat(self._lock.status, os.stat(self.directory)):
            return False
        if others := set(os.listdir(self.directory)) - {paths.DATA_FILE}:
            message = f"the staging directory contains other files ({min(others)!r}). Move them, then retry"
            raise FileExistsError(errno.EEXIST, message, self.directory)
        if os.path.lexists(self.file):
            os.unlink(self.file)
        return True

    def _unlock(self) -> None:
        if self._lock is not None:
            self._lock.release()
            lock, self._lock = self._lock, None
            lock.close()
