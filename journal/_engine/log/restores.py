"""Decides which cursors a restore has lost."""

from __future__ import annotations

from journal._base.format.packing import pack_u64
from journal._base.format.records import GAP_END_MIN, GapRecord, RestoredRow
from journal._base.format.tables import GAPS
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.storage import Reader, prefix_end, read_restored, scan_valid
from journal.errors import InvalidCursorError


def surviving_cursor(reader: Reader, cursor: int, head: int) -> int:
    """Return `cursor`, or the end of the backup if a restore has lost it. Gaps after `head` may be ignored."""
    if cursor > head:  # A copy skips the lost positions only once it is opened for writing.
        restore = read_restored(reader)
        return restore.head if restore is not None and restore.lacks_gap(head) else cursor
    if head < GAP_END_MIN or not 0 < cursor < head:
        return cursor
    later_rows = scan_valid(reader, GAPS + pack_u64(cursor + 1), prefix_end(GAPS), page=1)
    gap: GapRecord | None = next((row.record for row in later_rows), None)
    return gap.backup_head if gap is not None and gap.first <= cursor else cursor


def check_not_lost(reader: Reader, cursor: int, head: int) -> None:
    """Raise `InvalidCursorError` if a restore has lost a cursor. Gaps after `head` may be ignored."""
    surviving = surviving_cursor(reader, cursor, head)
    if surviving != cursor:
        raise InvalidCursorError(int(cursor), reader.head(), surviving)


def last_restore(ctx: Context) -> Steps[RestoredRow | None]:
    """Return the journal's last restore. The store is read only if it is known to have had one."""
    if not ctx.store.is_restored:
        return None
    return (yield from Read(read_restored))


def unconfirmed_restore(ctx: Context) -> Steps[RestoredRow | None]:
    """Return the restore that awaits its confirmation, if there is one."""
    restore = yield from last_restore(ctx)
    if restore is None or restore.confirmed_at:
        return None
    return restore
