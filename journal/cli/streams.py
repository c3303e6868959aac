"""`journal streams`."""

from __future__ import annotations

from journal import CorruptRecordError
from journal.cli import common

_COLUMNS = ("stream", "epoch", "floor")


def streams(path: common.JournalPath, as_json: common.AsJson = False) -> None:
    """List streams with their epoch (1 plus the number of resets) and floor (the last compacted position)."""
    with common.open_journal(path) as j:
        rows = []
        problem: CorruptRecordError | None = None
        for name in j.streams():
            try:
                rows.append((name, j.epoch(name), int(j.floor(name))))
            except CorruptRecordError as error:
                problem = problem or error
        if as_json:
            for stream in rows:
                common.print_json(dict(zip(_COLUMNS, stream, strict=True)))
        else:
            common.print_rows(((common.format_key(name), *fields) for name, *fields in rows), _COLUMNS)
        if problem is not None:  # Report corruption after printing the readable streams.
            raise problem
