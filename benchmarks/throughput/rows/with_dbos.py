"""Each row as a DBOS workflow of two steps, whose ID keeps it from running twice.

The workflows run in the caller, because a queue would add commits and polling, and SQLite only has one writer.
"""

import time
from pathlib import Path

from dbos import DBOS, SetWorkflowID

from benchmarks.support.peer_dbos import configure_on_sqlite
from benchmarks.throughput.rows.job import DeferredError, Job, Row


def run_night(directory: Path, job: Job, *, has_wal: bool) -> float:
    """Launch DBOS, and return the seconds from starting the first row to knowing what is left."""
    configure_on_sqlite(directory, has_wal=has_wal)

    @DBOS.step()
    def pay(row_id: str, row: Row) -> str:
        return job.pay(row_id, row)

    @DBOS.step()
    def mail(row_id: str, row: Row) -> str:
        return job.mail(row_id, row)

    @DBOS.workflow()
    def payout(row_id: str, row: Row) -> None:
        pay(row_id, row)
        mail(row_id, row)

    DBOS.launch()
    try:
        start, left = time.perf_counter(), set()
        for row_id, row in job.rows.items():
            try:
                with SetWorkflowID(row_id):
                    payout(row_id, row)
            except DeferredError:
                left.add(row_id)
        seconds = time.perf_counter() - start
    finally:
        DBOS.destroy(destroy_registry=True)
    job.check(left)
    return seconds
