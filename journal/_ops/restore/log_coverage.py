"""Finds the positions that the old logs should have, but lack."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import chain, starmap
from typing import Final, NamedTuple

from journal._base.format.tables import GAPS
from journal._base.storage import Store, checked, scan_all
from journal._base.support.imports import late_import
from journal._ops.audit.log_reader import Line, shows_info_level

_JUMP_MIN: Final = 10**8
"""More missing positions than this are taken for the jump of an earlier restore, which is a million for each second."""
_MISSING: Final = """
    SELECT previous + 1, position - 1
    FROM (SELECT position, lag(position, 1, start) OVER (PARTITION BY start ORDER BY position) AS previous FROM logged)
    WHERE position - previous BETWEEN 2 AND ?
"""


class LostPositions:
    """The positions that any restore has lost. A second restore or failover must not hide the losses of the first.

    Attributes:
        backup_head: The last record before the last restore, not counting gaps.
        has_earlier_logs: Whether a confirmation of that restore has read logs. Their positions are not stored.
    """

    def __init__(self, store: Store) -> None:
        restore = store.latest_restore()
        self._head = store.head()
        # Once the last restore has its gap, a position after the head is one that a running service has written since.
        self._lacks_gap = restore is not None and restore.lacks_gap(self._head)
        self._backup_heads: dict[int, int] = {
            gap.position: gap.record.backup_head for gap in checked(scan_all(store, GAPS))
        }
        self.has_earlier_logs = restore is not None and restore.log_readings > 0
        self.backup_head = restore.head if restore else 0
        for gap_end, backup_head in reversed(self._backup_heads.items()):
            if gap_end == self.backup_head:
                self.backup_head = backup_head

    def __contains__(self, position: int) -> bool:
        return self.survivor_before(position) is not None

    def survivor_before(self, position: int) -> int | None:
        """Return the last surviving position before a lost one, or `None` if the position is not lost."""
        if position > self._head:
            return self._head if self._lacks_gap else None
        for gap_end, backup_head in self._backup_heads.items():
            if backup_head < position < gap_end:
                return backup_head
        return None

    def gap_before(self, position: int) -> int:
        """Return the position of the last gap before `position`, or 0."""
        return max((gap_end for gap_end in self._backup_heads if gap_end < position), default=0)

    def may_lack_action(self, head: int) -> bool:
        """Return whether a restore may have lost an action that appended no record, given the head at that time."""
        ends_backup = head == self.backup_head or head in self._backup_heads.values()
        return ends_backup or head in self


class _MissingRange(NamedTuple):
    first: int
    last: int
    problem: str


def check_coverage(
    store: Store, lines: Iterable[Line], warn: Callable[..., None], max_missing: int | None = None
) -> Iterator[Line]:
    """Yield the lines. Then call `warn` with a message, `first` and `last` for each range that they lack.

    Raises:
        ValueError: No info line is from before the last restore, or more than `max_missing` records have no line.
    """
    lost = LostPositions(store)
    end = 0  # The last logged position, apart from those after the jump of a restore since the backup.
    has_info = False
    missing = 0
    with late_import():
        import sqlite3  # noqa: PLC0415
    with closing(sqlite3.connect("", check_same_thread=False)) as database:
        database.execute("CREATE TABLE logged (position INTEGER PRIMARY KEY, start)")
        for line in lines:
            start = lost.survivor_before(line.position)
            is_before_restore = start is not None or line.position <= lost.backup_head
            if line.event and is_before_restore:
                has_info = has_info or shows_info_level(line)
                if start is not None:
                    database.execute("INSERT OR IGNORE INTO logged VALUES (?, ?)", [line.position, start])
                if line.position <= lost.backup_head + _JUMP_MIN:
                    end = max(end, line.position)
            yield line
        if not has_info:
            raise ValueError(
                f"the logs have no info lines for the records of journal {store.journal_id} from before the restore, "
                "so they cannot show which effects ran. Pass all the logs from the backup's last record until the "
                "restore, at level info. If they are lost, you can confirm without logs, but effects may run again."
            )
        between_lines = starmap(_missing_between_lines, database.execute(_MISSING, [_JUMP_MIN]))
        for first, last, problem in chain(between_lines, _missing_at_backup(lost, end)):
            missing += last - first + 1
            text = f"{problem}; an effect that has no line may run again"
            if lost.has_earlier_logs:
                text = (
                    f"positions {first} to {last} are not in these files, but may be in those that you passed before; "
                    "to check for gaps, pass all the files together"
                )
            warn(text, first=first, last=last)
    if max_missing is not None and missing > max_missing:
        raise ValueError(
            f"the restore is not confirmed: {problem} (records without a line: at least {missing} in all). "
            "Add the rotated files and those of every process. A kill or a failover can also lose lines. If there "
            f"are no more files, pass --max-missing {missing} or max_missing={missing}, but effects may run again."
        )


def _missing_between_lines(first: int, last: int) -> _MissingRange:
    return _MissingRange(first, last, f"the logs lack positions {first} to {last}")


def _missing_at_backup(lost: LostPositions, end: int) -> Iterator[_MissingRange]:
    """Yield a range unless the logs reach the backup's last record. How many records followed that one is unknown."""
    head = lost.backup_head
    if not end:
        problem = f"the logs begin after an earlier restore, but the backup ends at position {head}"
        yield _MissingRange(head + 1, head + 1, problem)
    elif end < head:
        first = max(end, lost.gap_before(head)) + 1  # The positions that a gap takes up are not records.
        yield _MissingRange(first, head, f"the logs end at position {end}, before the backup does at {head}")
