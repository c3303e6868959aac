"""A script that gets a few new rows every day, long after its earlier ones have finished."""

import itertools
import time
import tracemalloc
from functools import partial
from pathlib import Path

import journal
from benchmarks.support import measure

NEW_ROWS = 10


class LongList:
    """A journal with finished rows. Their IDs have leading zeros, so they are all in the index of spellings."""

    def __init__(self, directory: Path, finished: int) -> None:
        self._path = directory / f"daily-{finished}.journal"
        self._numbers = itertools.count()
        with journal.open(self._path, create=True) as j:
            # Effects would take minutes with the longer list.
            j.run_rows("payouts", self._next_rows(finished), intents=lambda _row: [])

    def _next_rows(self, count: int) -> dict[str, dict[str, int]]:
        return {f"{number:08}": {"cents": number} for number in itertools.islice(self._numbers, count)}

    def run_day(self) -> float:
        """Open the journal, and return the seconds from passing the new rows to knowing that they were paid."""
        rows = self._next_rows(NEW_ROWS)
        paid: list[str] = []

        def intents(row: journal.Row) -> list[journal.Intent]:
            return [journal.Intent(("pay", row.id), partial(paid.append, row.id), request=row.data)]

        with measure.info_lines(self._path.with_suffix(".log")), journal.open(self._path) as j:
            start = time.perf_counter()
            left = j.run_rows("payouts", rows, intents=intents).left
            seconds = time.perf_counter() - start
        if left or paid != list(rows):
            raise RuntimeError(f"the new rows were {list(rows)}, but {paid} were paid and {len(left)} are left")
        return seconds

    def trace_day(self) -> float:
        """Return the most bytes that Python has allocated during `run_day`."""
        tracemalloc.start()
        try:
            self.run_day()
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
