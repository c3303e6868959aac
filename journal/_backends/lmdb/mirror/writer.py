"""Writes each commit to the mirror, before LMDB commits it.

The journal stores the mark of its last frame, and each commit compares that with the mirror's headers. The mirror is
one frame ahead if a writer has died between the two flushes. That frame is then redone and never discarded, because a
disk snapshot that lacks one acknowledged commit looks the same.

There is no separate base copy. After a switch to the other file, each frame also carries some unchanged rows, in key
order, until that file has all of them. Only then can the previous file be reused.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Iterable
from typing import Final

import lmdb
from msgspec.structs import replace

from journal._backends.lmdb import paths
from journal._backends.lmdb.environment import Environment
from journal._backends.lmdb.format import LOG_END
from journal._backends.lmdb.mirror import setting
from journal._backends.lmdb.mirror.format import (
    FILE_NAMES,
    FRAME_BYTES_MAX,
    MARK_BYTES,
    STOPPED_FILE,
    Changes,
    Frame,
    Mark,
    MirrorFiles,
    MirrorFullError,
    corrupt,
)
from journal._backends.lmdb.reader import Snapshot
from journal._base.format import packing, tables
from journal._base.format.records import MirrorRow
from journal._base.storage import SpaceClass
from journal._base.support import processes
from journal.errors import CorruptRecordError, JournalUnavailableError

RESERVE_BYTES: Final = 1024 * 1024
"""Allocated space that new work must leave for the outcomes of effects in flight, and for cleanup."""
_REQUIRED_BYTES: Final = {
    SpaceClass.NEW_WORK: RESERVE_BYTES,
    SpaceClass.CLEANUP: RESERVE_BYTES * 3 // 4,  # Cleanup frees nothing here, so it must not use up the reserve.
    SpaceClass.OUTCOME: 0,
}
SLACK_BYTES: Final = 1024 * 1024
"""The files are switched when one exceeds 1.5 times the journal's pages by this much, so small ones rarely switch."""
COPY_STEP_BYTES: Final = 1024 * 1024
"""How much a start or a vacuum copies in one commit. Other processes can write between two such commits."""
_COPY_RATIO: Final = 4
"""Bytes of unchanged rows for each byte of a commit. The copy must advance faster than the journal can grow."""
_COPY_ROWS: Final = 16
"""Rows per read of the base copy. A small commit carries about this many."""
_CLOSE_SECONDS: Final = 1.0
"""How long all writers wait for a file to close. A working file system needs far less, because the file is flushed."""


class MirrorWriter:
    """One handle's access to the mirror. Callers hold the writer lock, and pass a write transaction.

    Attributes:
        row: The setting, as of the last call of `begin`.
        mark: The journal's mark, as of the last call of `begin`.
        files: The open files. The environment owns their descriptors, and also closes them after a fork.
    """

    row: MirrorRow
    mark: Mark
    files: MirrorFiles

    def __init__(self, environment: Environment) -> None:
        self._environment = environment
        self._journal = environment.directory
        self._own_path = ""  # the last path in the setting that was found to be this journal's
        self._identity: object = None  # identifies `files`, if they are usable
        self._uncommitted: Mark | None = None  # the frame that the current transaction has put in a header

    def begin(self, snapshot: Snapshot) -> bool:
        """Compare the journal with its mirror, if it has a running one, and make `snapshot` record its changes.

        Return false if a frame was redone instead. The caller must then commit and begin again, so that the mirror is
        never two frames ahead.
        """
        self._uncommitted = None
        row = setting.read(snapshot)
        if row is None or row.is_stopped:
            self._close()  # Open files would keep their disk from being unmounted.
            return True
        self.row, self.mark = row, setting.read_mark(snapshot)
        if row.journal != self._own_path:
            check_original(self._journal, row)
            self._own_path = row.journal
        try:
            # Unlike a `stat` of the files, a listing does not slow their next flush.
            with os.scandir(row.directory) as entries:
                inodes = {entry.name: entry.inode() for entry in entries}
            device = os.stat(row.directory).st_dev  # The files on a replacement disk can have the same inode numbers.
            identity = (self.mark.timeline, device, *map(inodes.get, FILE_NAMES))
            if identity != self._identity:
                self._open(row.directory)
                self._identity = identity
            if catch_up(snapshot, self.files, row, self.mark, is_stopped=STOPPED_FILE in inodes):
                return False
        except (OSError, CorruptRecordError) as error:
            raise self._outage(error) from error
        snapshot.changes = {}
        return True

    def append(self, snapshot: Snapshot, space_classes: Iterable[SpaceClass]) -> None:
        """Write and flush the changes that `snapshot` has recorded, for writes of some space classes.

        Raises:
            MirrorFullError: The writes would leave too little space.
            JournalUnavailableError: The mirror has failed.
        """
        frame = Frame.after(self.mark, snapshot.changes or {}, has_base=not self.row.next_key)
        switches = self.mark.has_base and self.mark.end > live_bytes(snapshot) * 3 // 2 + SLACK_BYTES
        if switches or self.row.next_key:
            copy_bytes = min(_COPY_RATIO * len(frame.body), FRAME_BYTES_MAX // _COPY_RATIO)
            try:
                self._append_with_base(snapshot, copy_bytes, switches=switches)
                return
            except MirrorFullError:
                setting.save(snapshot, self.row)  # The reserve is not for the base copy, which has to wait.
        self._write(snapshot, frame, max(_REQUIRED_BYTES[space_class] for space_class in space_classes))

    def withdraw(self) -> None:
        """Take back the frame, if any, of a transaction that has failed. The next writer would redo it."""
        uncommitted, self._uncommitted = self._uncommitted, None
        if uncommitted is None:
            return
        if reason := self._environment.closed_reason:  # The journal may have the commit, so the frame must stay.
            advice = "check the disk and open the journal again"
            raise JournalUnavailableError(self._journal, reason, may_have_committed=True, advice=advice)
        try:
            self.files.write_header(uncommitted.file, self.mark)
        except OSError as error:
            raise self._outage(error, may_have_committed=True) from error

    def copy_step(self, snapshot: Snapshot, *, switches: bool = False) -> None:
        """After `begin`, write a frame that only continues the base copy, or that starts one in the other file."""
        if is_copy_stuck(snapshot, self.row):
            raise CorruptRecordError(None, "an entry in the journal cannot be copied to the mirror")
        self._append_with_base(snapshot, COPY_STEP_BYTES, switches=switches)

    def vacuum(self) -> None:
        """Rewrite a running mirror, so that it has no earlier value of any row. No other handle may be open."""

        def advance(snapshot: Snapshot, then_switch: bool) -> bool:
            if not self.begin(snapshot):
                return False
            if then_switch or not self.mark.has_base:
                self.copy_step(snapshot, switches=self.mark.has_base)
            return self.mark.has_base

        # A copy that has already begun can contain earlier values, so it is finished and followed by a new one.
        for then_switch in (True, False):
            while not self._environment.write(advance, then_switch):
                pass
        try:
            self.files.truncate(1 - self.mark.file, MARK_BYTES)
            self.files.truncate(self.mark.file, self.mark.end)
            self.files.allocate(self.mark.file, self.mark.end + RESERVE_BYTES)
        except OSError as error:
            raise self._outage(error) from error

    def lock(self, mirror: MirrorFiles) -> None:
        """Lock a mirror's files for all processes that share this handle's writer lock."""
        boot_id, _ = processes.process_scope()
        lock_file = os.fstat(self._environment.descriptors[paths.WRITER_LOCK_FILE])
        group = f"{boot_id} {lock_file.st_dev} {lock_file.st_ino}"
        mirror.lock(self._journal, packing.digest(group.encode()))

    def _append_with_base(self, snapshot: Snapshot, copy_bytes: int, *, switches: bool) -> None:
        first_key = tables.META if switches else self.row.next_key
        rows, next_key = _read_base(snapshot, first_key, copy_bytes)
        setting.save(snapshot, replace(self.row, next_key=next_key))
        rows.update(snapshot.changes or {})
        self._write(snapshot, Frame.after(self.mark, rows, has_base=not first_key, switches=switches), RESERVE_BYTES)

    def _write(self, snapshot: Snapshot, frame: Frame, required_bytes: int) -> None:
        mark = frame.mark
        if mark.end - mark.start > FRAME_BYTES_MAX:
            raise lmdb.BadValsizeError(f"with a mirror, a commit can have at most {FRAME_BYTES_MAX} bytes")
        setting.save_mark(snapshot, mark)
        try:
            self.files.allocate(mark.file, mark.end + required_bytes)
            self.files.write_frame(frame)
            self._uncommitted = mark
            self.files.write_header(mark.file, mark)
        except MirrorFullError:
            raise
        except OSError as error:
            raise self._outage(error) from error

    def _open(self, directory: str) -> None:
        """Open the files again. Any old ones stay locked until that has succeeded, because effects may be running."""
        with contextlib.ExitStack() as on_error:
            mirror = on_error.enter_context(MirrorFiles(directory, writable=True))
            self.lock(mirror)
            self._close()
            on_error.pop_all()
        self._environment.descriptors.update(zip(FILE_NAMES, mirror.descriptors, strict=True))
        self.files = mirror

    def _close(self) -> None:
        self._identity = None
        for name in self._environment.descriptors.keys() & FILE_NAMES:
            _close_with_timeout(self._environment.descriptors.pop(name))

    def _outage(self, error: Exception, *, may_have_committed: bool = False) -> JournalUnavailableError:
        """Return the error for a mirror that has failed, and make the next commit open its files again."""
        self._identity = None
        return outage_error(self._journal, self.row.directory, error, may_have_committed=may_have_committed)


def catch_up(snapshot: Snapshot, mirror: MirrorFiles, row: MirrorRow, own: Mark, *, is_stopped: bool) -> bool:
    """Redo or withdraw a frame that follows the journal's mark `own`. Return whether one was redone."""
    _, last = mirror.read_headers()
    check_marks(row, own, last)
    mirror.check_size(last)
    if is_stopped:
        raise corrupt(f"the file {STOPPED_FILE} shows that it was stopped")
    if last == own:
        return False
    frame = mirror.read_frame(last)
    if frame is None:
        mirror.write_header(last.file, own)
        return False
    # The frame's writer may have died before flushing it. If we committed the frame and the power then failed, the
    # mirror would be behind the journal. Write it again first, because after a failed flush, another flush alone would
    # write nothing.
    mirror.write_frame(frame)
    mirror.write_header(last.file, last)
    setting.redo(snapshot, frame.changes(), last)
    return True


def take_over(snapshot: Snapshot, mirror: MirrorFiles, row: MirrorRow, last: Mark) -> None:
    """Store a new setting, and append the changes of `snapshot` after `last`. The caller alone has locked `mirror`."""
    setting.save(snapshot, row)
    frame = Frame.after(last, snapshot.changes or {}, has_base=not row.next_key)
    setting.save_mark(snapshot, frame.mark)
    mirror.allocate(last.file, frame.mark.end)
    mirror.write_frame(frame)
    mirror.write_header(last.file, frame.mark)


def check_original(journal: str, row: MirrorRow) -> None:
    """Raise `JournalUnavailableError` unless a journal is at the path in its setting."""
    if not setting.is_same_path(row.journal, journal):
        record_move = setting.command("start-mirror", journal, row.directory)
        advice = f"open it by that path. {setting.copy_advice(journal)}. If you have moved it, run {record_move}"
        raise JournalUnavailableError(journal, f"its mirror belongs to the journal at {row.journal!r}", advice=advice)


def check_marks(row: MirrorRow, own: Mark, last: Mark) -> None:
    """Check that the mirror's `last` frame is the journal's `own`, or the next one.

    Raises:
        JournalUnavailableError: The mirror has commits that the journal lacks.
        CorruptRecordError: The journal has commits that the mirror lacks.
    """
    has_diverged = last.number == own.number and last != own
    if last.timeline != own.timeline or has_diverged:  # The numbers of two histories do not show which is newer.
        reason = (
            f"its mirror {row.directory!r} has another history, which ends at {last.time}, "
            f"while the journal's ends at {own.time}"
        )
        advice = (
            "if a restore has replaced this journal, use the restored one, or repeat the restore. If this journal is "
            f"the right one, move the mirror's files elsewhere and run {setting.command('stop-mirror', row.journal)}"
        )
        raise JournalUnavailableError(row.journal, reason, advice=advice)
    if last.number > own.number + 1:
        reason = (
            f"it ends at {own.time} and lacks {last.number - own.number} commits of its mirror, as after a rollback"
        )
        advice = (
            f"to get them back, move the journal aside, {setting.restore_advice(row.directory, row.journal, last)}. "
            f"To discard them, run {setting.command('restore', '--mark', row.journal)}"
        )
        raise JournalUnavailableError(row.journal, reason, advice=advice)
    if last.number < own.number:
        raise corrupt(f"the commits after {last.time} are missing, and the journal's last one is from {own.time}")


def outage_error(
    journal: str, directory: str, cause: Exception, *, may_have_committed: bool = False
) -> JournalUnavailableError:
    """Return the error for a mirror that is missing, failing or damaged."""
    problem = cause.reason if isinstance(cause, CorruptRecordError) else cause
    advice = (
        f"mount or repair it. {setting.copy_advice(journal)}. "
        f"Otherwise, to continue without the mirror, run {setting.command('stop-mirror', journal)}"
    )
    reason = f"its mirror {directory!r} cannot be used ({problem})"
    return JournalUnavailableError(journal, reason, may_have_committed, advice, directory)


def live_bytes(snapshot: Snapshot) -> int:
    """Return the size of the pages that hold rows, which is an upper bound for the size of a base copy."""
    pages: dict[str, int] = snapshot.txn.stat()
    return (pages["leaf_pages"] + pages["overflow_pages"]) * pages["psize"]


def is_copy_stuck(snapshot: Snapshot, row: MirrorRow) -> bool:
    """Return whether the base copy has reached a corrupt row."""
    rows, next_key = _read_base(snapshot, row.next_key, 1)
    return bool(next_key) and not rows


def _close_with_timeout(descriptor: int) -> None:
    """Close a file in another thread, because that call never returns if the file's NFS server is gone."""

    def close() -> None:
        with contextlib.suppress(OSError):  # NFS reports an earlier failed write again, but does close the file.
            os.close(descriptor)

    thread = threading.Thread(target=close, name="journal-mirror-close", daemon=True)
    try:
        thread.start()
    except RuntimeError:  # The process is exiting or has too many threads, but may still have an outcome to commit.
        close()
    else:
        thread.join(_CLOSE_SECONDS)


def _read_base(snapshot: Snapshot, next_key: bytes, size: int) -> tuple[Changes, bytes]:
    """Return about `size` bytes of rows from `next_key`, and the key at which to continue, which is empty at the end.

    The copy never passes a corrupt row, so the other file, which has that row intact, is not reused.
    """
    rows: Changes = {}
    with contextlib.suppress(CorruptRecordError):
        while next_key and (page := snapshot.rows(next_key, LOG_END, _COPY_ROWS)):
            for key, value in page:
                if not value or size <= 0:
                    return rows, next_key
                rows[key] = value
                next_key = key + b"\x00"
                size -= len(key) + len(value)
        next_key = b""
    return rows, next_key
