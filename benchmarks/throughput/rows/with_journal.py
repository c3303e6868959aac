"""One call of `run_rows`, which stores the rows and performs their effects in the caller's thread."""

import time
from functools import partial
from pathlib import Path

import journal
from benchmarks.support import measure
from benchmarks.throughput.rows.job import DeferredError, Job


def run_night(directory: Path, job: Job) -> float:
    """Create the journal, and return the seconds from passing the rows to knowing what is left."""

    def intents(row: journal.Row) -> list[journal.Intent]:
        return [
            journal.Intent(("pay", row.id), partial(job.pay, row.id, row.data), not_performed=DeferredError),
            journal.Intent(("mail", row.id), partial(job.mail, row.id, row.data)),
        ]

    with measure.info_lines(directory / "rows.log"), journal.open(directory / "rows.journal", create=True) as j:
        start = time.perf_counter()
        left = j.run_rows("payouts", job.rows, intents=intents).left
        seconds = time.perf_counter() - start
    job.check({row.id for row in left})
    return seconds
