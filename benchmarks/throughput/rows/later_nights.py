"""A script that gets the whole list every night, although only a few rows have changed."""

import time
from functools import partial
from pathlib import Path

import journal
from benchmarks.support import measure
from benchmarks.throughput.rows.job import new_rows

EDITS = 10


class StoredList:
    """A journal that has finished a list, and `EDITS` more rows that change every night."""

    def __init__(self, directory: Path, unchanged: int) -> None:
        self._path = directory / f"{unchanged}.journal"
        self._rows = new_rows(unchanged + EDITS)
        self._edited = list(self._rows)[:: len(self._rows) // EDITS][:EDITS]
        with journal.open(self._path, create=True) as j:
            # Effects for the first night would take minutes with the longer list.
            j.run_rows("crm", self._rows, intents=lambda _row: [], as_of=time.time())

    def run_night(self) -> float:
        """Open the journal, and return the seconds from passing all rows to knowing that the edits were sent."""
        for row_id in self._edited:
            self._rows[row_id]["cents"] += 1
        sent: list[str] = []

        def intents(row: journal.Row) -> list[journal.Intent]:
            return [journal.Intent(("push", row.id, row.version), partial(sent.append, row.id))]

        with measure.info_lines(self._path.with_suffix(".log")), journal.open(self._path) as j:
            start = time.perf_counter()
            left = j.run_rows("crm", self._rows, intents=intents, as_of=time.time(), remove_missing=EDITS).left
            seconds = time.perf_counter() - start
        if left or sorted(sent) != sorted(self._edited):
            raise RuntimeError(f"the edited rows were {self._edited}, but {sent} were sent and {len(left)} are left")
        return seconds
