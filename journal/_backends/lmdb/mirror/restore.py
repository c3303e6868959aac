"""Verifies a mirror, and rebuilds a journal from it."""

from __future__ import annotations

import contextlib
import os
import warnings
from collections.abc import Callable, Iterator
from functools import partial
from typing import BinaryIO, Final, NamedTuple

from journal._backends import upgrade
from journal._backends.lmdb import owners
from journal._backends.lmdb.environment import open_private
from journal._backends.lmdb.mirror import control, setting, writer
from journal._backends.lmdb.mirror.format import Changes, Frame, Mark, MirrorFiles, corrupt, is_stopped
from journal._backends.lmdb.reader import Snapshot
from journal._base import storage
from journal.errors import CorruptRecordError, JournalBusyError
from journal.values import Finding

_TRANSACTION_ROWS: Final = 2_048
"""Each row can change another page, and LMDB keeps the changed pages of a transaction in memory."""


def verify(directory: str) -> Iterator[Finding]:
    """Check every frame that a restore needs."""
    job_rows: Changes = {}
    try:
        with MirrorFiles(directory) as mirror:
            older, last = mirror.read_headers()
            torn = _describe_torn_frame(mirror, last)
            for frame in _replay(mirror, older, last):
                job_rows |= {key: value for key, value in frame.changes().items() if upgrade.is_job_row(key)}
    except CorruptRecordError as error:
        yield Finding("file", None, f"{error.reason}; {error.advice}")
    else:
        if any(job_rows.values()):
            raise upgrade.jobs_error(directory)
        if torn:
            yield Finding("file", None, torn)


class RestoreSteps(NamedTuple):
    """The two steps of a restore. `fill` writes a data file, and `take_over` makes that the mirror's journal."""

    fill: Callable[[BinaryIO], None]
    take_over: Callable[[Snapshot], None]


@contextlib.contextmanager
def open_source(directory: str, path: str, *, lossless: bool) -> Iterator[RestoreSteps]:
    """Open a mirror for a restore to `path`. Unless that is `lossless`, the mirror can only be read."""
    with MirrorFiles(directory, writable=lossless) as mirror:
        if lossless:
            control.check_paths(path, directory)
            mirror.lock(path)
            if is_stopped(directory):
                problem = f"the mirror {directory!r} was stopped, so the journal may have later writes"
                raise ValueError(
                    f"{problem}. Restore it as a backup, with {setting.command('restore', directory, path)}"
                )
        older, last = mirror.read_headers()
        if torn := _describe_torn_frame(mirror, last):
            warnings.warn(torn, RuntimeWarning, stacklevel=5)  # the caller of `journal.restore`
        fill = partial(_fill, _replay(mirror, older, last))
        yield RestoreSteps(fill, partial(_take_over, mirror, last, path))


def _describe_torn_frame(mirror: MirrorFiles, last: Mark) -> str | None:
    if not last.number or mirror.read_frame(last):
        return None
    return (
        f"the mirror's last commit, from {last.time}, is incomplete, and a restore leaves it out. After a power cut "
        "that is harmless, because it was not acknowledged. Otherwise check the work of that moment"
    )


def _replay(mirror: MirrorFiles, older: Mark, last: Mark) -> Iterator[Frame]:
    """Act like `MirrorFiles.replay`, but do not take the work of a running service for corruption."""
    try:
        yield from mirror.replay(older, last)
    except CorruptRecordError:
        older_now, last_now = mirror.read_headers()
        may_be_reused = older_now != older or last_now.has_base != last.has_base
        if may_be_reused:
            raise JournalBusyError(mirror.directory, None, "the mirror has switched files meanwhile", "retry") from None
        raise


def _fill(frames: Iterator[Frame], file: BinaryIO) -> None:
    with open_private(file.name) as copy:
        for changes, mark in _merge(frames):
            keys = sorted(changes)
            for start in range(0, len(keys), _TRANSACTION_ROWS):
                rows = {key: changes[key] for key in keys[start : start + _TRANSACTION_ROWS]}
                copy.write(setting.redo, rows, mark)


def _merge(frames: Iterator[Frame]) -> Iterator[tuple[Changes, Mark]]:
    """Yield the combined changes of several frames at a time, with the mark of the last one."""
    changes: Changes = {}
    size = 0
    for frame in frames:
        changes.update(frame.changes())
        size += len(frame.body)
        if size >= storage.PAGE_BYTES_MAX:
            yield changes, frame.mark
            changes, size = {}, 0
    if size:
        yield changes, frame.mark


def _take_over(mirror: MirrorFiles, last: Mark, path: str, snapshot: Snapshot) -> None:
    """Make a verified copy the mirror's journal. If the copy is then lost, the restore can be repeated."""
    row = setting.read(snapshot)
    if row is None:
        raise corrupt("the setting is missing")
    row = setting.relocate(row, journal=path, directory=mirror.directory)
    # Some mounts don't share locks between hosts, so the original service may have committed while we were copying. Our
    # copy lacks those commits, and taking over would overwrite them in the mirror.
    if mirror.read_headers()[-1] != last:
        raise JournalBusyError(path, None, "its mirror is being written to", "stop the service, then retry")
    own = setting.read_mark(snapshot)
    if last.file != own.file:  # Withdraw a torn frame that the next one would not replace.
        mirror.write_header(last.file, own)
    snapshot.changes = {}
    owners.forget_all(snapshot)
    # The original journal may come back after this restore. A new timeline makes its next commit fail. Otherwise it
    # could take our frame for its own, and two journals would write to one mirror.
    writer.take_over(snapshot, mirror, row, own._replace(timeline=os.urandom(8)))
