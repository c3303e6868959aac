"""Each row as an event in its own stream. One call of `recover` performs their effects, in the caller's thread."""

import time
from functools import partial
from pathlib import Path

import journal
from benchmarks.support import measure
from benchmarks.throughput.rows.job import DeferredError, Job, RejectedError


def run_night(directory: Path, job: Job) -> float:
    """Open the journal, and return the seconds from adding the rows to knowing what is left. Dismiss the rejections."""

    def intents(event: journal.Committed) -> list[journal.Intent]:
        row_id, row = event.stream, event.data
        pay, mail = partial(job.pay, row_id, row), partial(job.mail, row_id, row)
        return [
            journal.Intent(("pay", row_id), pay, not_performed=DeferredError, permanent=RejectedError),
            journal.Intent(("mail", row_id), mail),
        ]

    with measure.info_lines(directory / "rows.log"), journal.open(directory / "rows.journal", create=True) as j:
        start = time.perf_counter()
        j.append_across((row_id, "due", row) for row_id, row in job.rows.items())
        left = j.recover("payouts", intents=intents, keep_going=True).left
        seconds = time.perf_counter() - start
        job.check({item.stream for item in left})
        for item in left:
            if item.needs_operator:
                j.admin.dismiss_event("payouts", item.position, actor="benchmark", reason="the account is closed")
    return seconds
