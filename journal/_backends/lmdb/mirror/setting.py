"""The journal's two rows about its mirror: the *setting*, and the mark of the last frame that it has committed.

The journal's header shows whether these rows exist, so that a corrupt key can't hide them.
"""

from __future__ import annotations

import os
from typing import Final

from msgspec.structs import replace

from journal._backends.lmdb import levels, paths
from journal._backends.lmdb.format import CONTENT, is_valid
from journal._backends.lmdb.mirror.format import FILE_NAMES, Changes, Mark, is_stopped
from journal._backends.lmdb.reader import Snapshot
from journal._base import storage
from journal._base.codec.text import shell_text
from journal._base.format import packing, tables
from journal._base.format.records import MIRROR_LEVEL, TIMERS_LEVEL, Header, MirrorRow
from journal.errors import CorruptRecordError, JournalUnavailableError

_MARK_KEY: Final = tables.MIRROR_KEY + b"-mark"
_NO_POSITION: Final = packing.pack_u64(0)


def exists(snapshot: Snapshot) -> bool:
    """Return whether the journal has a running or stopped mirror. A corrupt key never turns the mirror off."""
    if snapshot.txn.get(tables.MIRROR_KEY) is not None:
        return True
    header = levels.read_header(snapshot)
    if header.level == TIMERS_LEVEL:
        # This level says nothing about a mirror. Unlike `get`, a search raises if corruption may be hiding a row.
        return bool(snapshot.search([tables.MIRROR_KEY, _MARK_KEY]))
    return may_exist(header)


def may_exist(header: Header) -> bool:
    """Return whether a journal with this header may have a running or stopped mirror."""
    return header.has_mirror or header.level in (MIRROR_LEVEL, TIMERS_LEVEL)


def read(snapshot: Snapshot) -> MirrorRow | None:
    """Return the setting, or `None` if the journal has neither a running nor a stopped mirror."""
    if not exists(snapshot):
        return None
    row = storage.StoredRow(tables.MIRROR_KEY, 0, value=_read_content(snapshot, tables.MIRROR_KEY))
    setting = storage.decode_row(row, MirrorRow)
    if "\0" in setting.directory or "\0" in setting.journal:
        raise CorruptRecordError(None, "the journal's mirror setting has an invalid path")
    return setting


def read_mark(snapshot: Snapshot) -> Mark:
    """Return the mark of the last frame that the journal has committed."""
    return Mark.unpack(_read_content(snapshot, _MARK_KEY))


def _read_content(snapshot: Snapshot, key: bytes) -> bytes:
    value: bytes = snapshot.txn.get(key, b"")
    if not is_valid(key, value):
        advice = "move the journal aside, and restore it from its mirror or a backup"
        raise CorruptRecordError(None, "the journal's mirror setting is invalid", advice=advice)
    return value[CONTENT]


def save(snapshot: Snapshot, row: MirrorRow) -> None:
    """Store the setting."""
    snapshot.put(tables.MIRROR_KEY, _NO_POSITION + packing.encode(row))


def save_mark(snapshot: Snapshot, mark: Mark) -> None:
    """Store the mark of this transaction's frame. The frame cannot contain this row, which has its checksum."""
    snapshot.put(_MARK_KEY, _NO_POSITION + mark.pack())


def redo(snapshot: Snapshot, changes: Changes, mark: Mark) -> None:
    """Apply the changes of one or more frames, the last of which has `mark`."""
    snapshot.put_rows(sorted(changes.items()))
    save_mark(snapshot, mark)


def forget(snapshot: Snapshot) -> None:
    """Delete both rows, if they exist, and remove the mirror from the journal's header."""
    snapshot.delete(tables.MIRROR_KEY)
    snapshot.delete(_MARK_KEY)
    header = levels.read_header(snapshot)
    if header.level == MIRROR_LEVEL:
        levels.save(snapshot, 0, has_mirror=False)
    elif header.has_mirror:
        levels.save(snapshot, header.level, has_mirror=False)


def relocate(row: MirrorRow, *, journal: str, directory: str) -> MirrorRow:
    """Return the setting with new paths. Raise while an old path has its files, because the new one is then a copy."""
    for old, new, name in (row.journal, journal, paths.DATA_FILE), (row.directory, directory, FILE_NAMES[0]):
        if not is_same_path(old, new) and os.path.exists(os.path.join(old, name)):
            advice = f"only if {new!r} is to replace it permanently, rename or unmount it, then retry"
            raise JournalUnavailableError(journal, f"the original {old!r} still exists", advice=advice)
    return replace(row, directory=os.path.realpath(directory), journal=os.path.realpath(journal))


def is_same_path(one: str, other: str) -> bool:
    """Return whether two paths lead to the same directory, which need not exist."""
    return os.path.realpath(one) == os.path.realpath(other)


def command(*words: str) -> str:
    """Return a `journal store` command for a message."""
    return f"`journal store {' '.join(map(shell_text, words))}`"


def copy_advice(journal: str) -> str:
    """Return the advice for a journal that cannot use its mirror because it may not be the original."""
    return f"If this journal is a copy or comes from a snapshot, run {command('restore', '--mark', journal)}"


def restore_advice(directory: str, journal: str, last: Mark) -> str:
    """Return how to restore from a mirror. Only the operator can know whether it is up to date."""
    restore = command("restore", directory, journal)
    if is_stopped(directory):
        return f"run {restore}, unless you have a backup or mirror from after {last.time}"
    return f"run {restore}, and add --lossless only if the service wrote nothing after {last.time}"
