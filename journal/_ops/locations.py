"""Operations on journals that need not be open: init, restore, verify, move and migrate."""

from __future__ import annotations

import contextlib
import errno
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from journal._backends import transfer
from journal._backends.lmdb import backup as lmdb_backup
from journal._backends.lmdb.endpoint import LmdbEndpoint, raise_level, write_backup
from journal._backends.lmdb.mirror import restore as mirror_restore
from journal._backends.lmdb.mirror.format import has_mirror
from journal._backends.lmdb.pages import verify_directory
from journal._backends.lmdb.paths import has_journal
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.records import LEVEL
from journal._base.primitives.validation import check_bool
from journal._base.support.imports import late_import
from journal._engine.log import outbox
from journal._engine.runtime.iterators import FiniteItems
from journal._engine.runtime.options import checked_clock
from journal._engine.runtime.paths import check_directory, is_postgres_url, requiring_postgres
from journal.values import Cursor, Finding


def init(path: str | os.PathLike[str]) -> None:
    """Create an empty journal. Raise `FileExistsError` if there already is one, or another process creates it first."""
    if is_postgres_url(path):
        with requiring_postgres(), late_import():
            from journal._backends.postgres import migration, url  # noqa: PLC0415
        location = url.parse_url(path).location
        is_created = migration.init(path)
    else:
        location = check_directory(path)
        is_created = _init_directory(location)
    if not is_created:
        message = (
            "a journal already exists, and was left unchanged. Run `journal init` only once, when you set up a "
            "service. Don't put it in a start script, where it would replace a missing journal with an empty one"
        )
        raise FileExistsError(errno.EEXIST, message, location)


def _init_directory(directory: str) -> bool:
    if has_mirror(directory):
        message = (
            "this is the mirror of a journal. For a new journal, choose another directory. "
            "If the mirror's journal is lost, rebuild it with `journal store restore`"
        )
        raise FileExistsError(errno.EEXIST, message, directory)
    if has_journal(directory):
        return False
    with contextlib.closing(LmdbStore(directory, create=True)) as store:
        return store.is_new


def restore(
    backup: str | os.PathLike[str],
    path: str | os.PathLike[str],
    *,
    lossless: bool = False,
    clock: Callable[[], int] = time.time_ns,
) -> Cursor:
    """Create a journal at `path` from a backup or a mirror, and return the number of its last record.

    The new journal doesn't know which effects happened after the backup. To avoid repeating them, it won't run any
    effects until you call `Admin.confirm_restored`, unless the restore is `lossless`. You can only open the journal
    once it's complete, verified and flushed to disk. This function is provisional.

    If the last commit in a mirror is incomplete, as after a power cut, it is left out with a `RuntimeWarning`.

    Args:
        backup: A directory that `j.store.backup` wrote, a mirror, or any journal that is not being written. It is
            changed only by a lossless restore.
        path: A missing or empty directory whose parent exists, or the URL of a missing or empty PostgreSQL journal. For
            a URL, connect as the role that owns the schema, and leave space for a copy in the temporary directory.
        lossless: Your promise that `backup` is the mirror that the lost journal used until its end. The new journal
            then takes the mirror over, and needs no confirmation. With an older copy of the mirror, this loses writes
            and repeats effects.
        clock: A function that returns the time in nanoseconds since the Unix epoch. It sets the time at which the copy
            is recorded as made.

    Raises:
        FileNotFoundError: `backup` holds no journal, or the parent of `path` does not exist.
        FileExistsError: `path` is not empty.
        ValueError: `path` is inside `backup`. With `lossless`, it's also raised if `backup` isn't a mirror, if that
            mirror was stopped, or if `path` is a URL.
        JournalUnavailableError: With `lossless`, the original journal or mirror still exists at another path.
        UnsupportedFormatError: `backup` has another format or a corrupt data file.
        JournalUsageError: `path` is on a network file system.
        CorruptRecordError: A record is corrupt.
        JournalBusyError: Another process is writing to `backup` or `path`.
        JournalFullError: The disk is full.
    """
    check_bool(lossless, "lossless")
    if is_mirror(backup) and not is_postgres_url(path):
        at = checked_clock(clock)()
        return Cursor(lmdb_backup.restore_mirror(check_directory(backup), check_directory(path), at, lossless=lossless))
    if lossless:
        raise ValueError("a lossless restore needs a mirror as its source and a directory as its target. Check both.")
    if is_postgres_url(path):
        # Reading the backup in place would create lock files in it, and a corrupt page could crash the process.
        with tempfile.TemporaryDirectory(prefix="journal-restore-") as directory:
            restore(backup, directory, clock=clock)
            return move(directory, path)
    if is_postgres_url(backup):
        with _endpoint(backup, readonly=True) as source, source.read() as snapshot:
            header = replace(source.read_header(), level=snapshot.level())
            transfer.check_complete(source.location, source.read_mark())
            return Cursor(write_backup(snapshot, header, check_directory(path), checked_clock(clock)()))
    return Cursor(lmdb_backup.restore(check_directory(backup), check_directory(path), checked_clock(clock)))


def verify(path: str | os.PathLike[str]) -> Iterator[Finding]:
    """Check the journal at `path` for corruption, and yield a `Finding` for each problem.

    Unlike `j.store.verify`, this works even if the journal is too damaged to open. `path` is a directory or a
    PostgreSQL URL. Nothing is changed. A directory is checked in a subprocess, because a corrupt file can crash the
    process that reads it. If `path` is a mirror, all commits that a restore would need are checked.

    Raises:
        FileNotFoundError: There is no data file.
        PermissionError: The journal's file `lock.mdb` is not writable.
        JournalFullError: That file is missing, as in a backup, and the disk is full.
        UnsupportedFormatError: The journal has another format, or one of its files is not a regular file.
        ChildProcessError: No Python interpreter can be started, as in a frozen application.
        JournalBusyError: Another process kept replacing the data file for 30 seconds.
    """
    return FiniteItems(_findings_at(path))


def _findings_at(path: str | os.PathLike[str]) -> Iterator[Finding]:
    if is_postgres_url(path):
        with _endpoint(path, readonly=True) as endpoint:
            findings = list(endpoint.verify())
            with endpoint.read() as reader:
                return iter([*findings, *outbox.find_malformed(reader)])
    if is_mirror(path):
        return mirror_restore.verify(check_directory(path))
    return verify_directory(check_directory(path))


def is_mirror(path: str | os.PathLike[str]) -> bool:
    """Return whether a location is the directory of a mirror."""
    return not is_postgres_url(path) and has_mirror(check_directory(path))


def _hide_progress(*_: object) -> contextlib.AbstractContextManager[Callable[[int], None]]:
    return contextlib.nullcontext(lambda _: None)


def move(
    source: str | os.PathLike[str],
    destination: str | os.PathLike[str],
    progress: transfer.Progress = _hide_progress,
) -> Cursor:
    """Move a journal to another location, and return the last position that was moved."""
    with _endpoint(source) as old, _endpoint(destination) as new:
        if new.location.startswith(old.location + os.sep):
            raise ValueError(f"cannot move journal {old.location!r} into itself. Choose a directory outside it.")
        return Cursor(transfer.move(old, new, progress))


def migrate(path: str | os.PathLike[str]) -> bool:
    """Check the format of an existing journal, and upgrade it if it's old. Return whether it was."""
    if is_postgres_url(path):
        with requiring_postgres(), late_import():
            from journal._backends.postgres import migration  # noqa: PLC0415
        return migration.migrate(path)
    directory = check_directory(path)
    with contextlib.closing(LmdbStore(directory, readonly=True)) as store:
        level = store.header.level
    if level < LEVEL:
        raise_level(directory)
    return level < LEVEL


def _endpoint(path: str | os.PathLike[str], *, readonly: bool = False) -> contextlib.closing[Any]:
    if is_postgres_url(path):
        with requiring_postgres(), late_import():
            from journal._backends.postgres.endpoint import PostgresEndpoint  # noqa: PLC0415
        return contextlib.closing(PostgresEndpoint(path, readonly=readonly))
    return contextlib.closing(LmdbEndpoint(check_directory(path)))
