"""Releases the jobs whose worker has died, or has lost track of them."""

from __future__ import annotations

from collections.abc import Container, Mapping

from journal._core.requests import Read, Steps
from journal._core.rows import all_rows
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import claim_position
from journal._format import job_index as keys
from journal._format.records import PROCESS_DIED, JobRecord
from journal.app._engine.changes import endings
from journal.app._engine.model.declarations import AppContext, HandlerSpec
from recovery.retry import Retry


def rescue(
    app: AppContext, handlers: Mapping[str, HandlerSpec], executing: Mapping[int, Container[int]]
) -> Steps[None]:
    """Release or park the jobs that are claimed but no longer running.

    Their owner is dead or silent, or `executing` has that owner but not the position of the claim.
    """
    rows = yield from Read(lambda reader: all_rows(reader, keys.CLAIMS))
    dead = yield from Read(
        lambda _: reading.dead_among(app.ctx.store, {row.record.owner for row in rows} - executing.keys())
    )
    for row in rows:
        job: JobRecord = row.record
        if job.owner in executing:
            if claim_position(row) in executing[job.owner]:
                continue
            ending = endings.release(job)
        elif job.owner in dead and (job.handler in handlers or job.status == "cancelled"):
            retry = handlers[job.handler].retry if job.handler in handlers else Retry()
            ending = endings.death(job, retry, f"{PROCESS_DIED} again" if job.deaths else PROCESS_DIED)
        else:
            continue
        yield endings.end_execution(app, row, ending, app.ctx.now())
