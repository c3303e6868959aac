"""Check both ways to go on after a failure: with the journal and its mirror, and with the mirror alone."""

from __future__ import annotations

import shutil
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import journal
from journal._backends.lmdb.endpoint import open_mirror_control
from journal._backends.lmdb.mirror.format import MirrorFiles
from journal._base.format.tables import MIRROR_KEY
from journal.errors import CorruptRecordError, JournalUnavailableError
from tests.faults.powerloss.checker import Expectations, missing_writes
from tests.support.lmdb_files import read_rows

JOURNAL: Final = "first/journal"
MIRROR: Final = "second/mirror"
DISKS: Final = ("first", "second")
"""The directories in which the two disks are mounted."""
MARK_KEY: Final = MIRROR_KEY + b"-mark"


def violations(root: Path, phase: str, expectations: Expectations) -> Iterator[str]:
    """Yield the violations in the directories under `root`, which this changes."""
    (root / MIRROR).mkdir(exist_ok=True)  # A power loss during the start can lose the new directory.
    # A mirror works only at its recorded path, so the second check cannot use the copy where it is.
    saved = shutil.copytree(root / MIRROR, root / "saved")
    yield from _labelled("with both disks", _restart(root, phase, expectations))
    shutil.rmtree(root / MIRROR)
    saved.rename(root / MIRROR)
    yield from _labelled("with the mirror alone", _replace_journal(root, phase, expectations))


def _labelled(label: str, found: Iterator[str]) -> Iterator[str]:
    try:
        yield from (f"{label}: {violation}" for violation in found)
    except (journal.JournalError, OSError) as error:
        yield f"{label}: {type(error).__name__}: {error}"


def _restart(root: Path, phase: str, expectations: Expectations) -> Iterator[str]:
    """Restart the service. If a command was interrupted and this fails, repeat the command."""
    path = root / JOURNAL
    try:
        yield from _continue(root, expectations)
    except JournalUnavailableError:
        if phase == "restore" and not path.exists():
            _restore(root, lossless=True)
        elif phase == "stop":
            with open_mirror_control(str(path)) as control:
                control.stop(forget=False)
        else:
            raise
        yield from _continue(root, expectations)


def _replace_journal(root: Path, phase: str, expectations: Expectations) -> Iterator[str]:
    """Restore the mirror. It may refuse only before it has started, or if it is stopped."""
    _lose_journal(root)
    try:
        _restore(root, lossless=True)
    except (CorruptRecordError, ValueError):
        if phase == "start":
            return
        if not _is_stopped(root):
            raise
        _restore(root, lossless=False)
        if phase != "stopped":
            yield from missing_writes(read_rows(root / JOURNAL), expectations)
    else:
        yield from _continue(root, expectations)


def _continue(root: Path, expectations: Expectations) -> Iterator[str]:
    """Open the journal and write to it. The mirror must then have the same rows, so that it survives the next loss."""
    with journal.open(root / JOURNAL, mirror=root / MIRROR, create=True) as j:
        j.append("notes", "after the failure", op_id="later")
    rows = read_rows(root / JOURNAL)
    yield from missing_writes(rows, expectations)
    del rows[MARK_KEY]
    if not _is_stopped(root) and _replay(root / MIRROR) != rows:
        yield "after the next commit, the mirror differs from the journal"


def _replay(directory: Path) -> dict[bytes, bytes]:
    """Return a mirror's rows, except for the mark, which a frame cannot contain."""
    rows = {}
    with MirrorFiles(str(directory)) as mirror:
        for frame in mirror.replay(*mirror.read_headers()):
            rows.update(frame.changes())
    return {key: value for key, value in rows.items() if value and key != MARK_KEY}


def _restore(root: Path, *, lossless: bool) -> None:
    with warnings.catch_warnings(action="ignore", category=RuntimeWarning):  # The last frame may be torn.
        journal.restore(root / MIRROR, root / JOURNAL, lossless=lossless)


def _lose_journal(root: Path) -> None:
    disk = (root / JOURNAL).parent
    shutil.rmtree(disk)
    disk.mkdir()


def _is_stopped(root: Path) -> bool:
    return (root / MIRROR / "mirror.stopped").exists()
