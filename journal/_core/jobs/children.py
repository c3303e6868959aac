"""Cancelling the descendants of a job.

The job is marked in the commit that cancels it, and the mark is removed when all descendants are cancelled. If the caller
dies in between, a worker sees the mark and continues. A cancelled job cannot submit, so its children are then final.
"""

from __future__ import annotations

from functools import partial

from journal._core.jobs import reading
from journal._core.jobs.changes import cancellation
from journal._core.jobs.states import appended, combine, supersede
from journal._core.requests import Context, Read, Steps
from journal._job_keys import JOBS, key_of
from journal._records import UNFINISHED, JobRecord
from journal._store import Decision, Reader, Row, SpaceClass, Write


def cancel_with_children(ctx: Context, find: reading.Find, reason: str, *, actor: str | None = None) -> Steps[bool]:
    """Cancel a job and its descendants, and return whether any of them was unfinished. See `Job.cancel`."""
    at = ctx.now()

    def decide(reader: Reader, _: object) -> Write:
        row = find(reader)
        if row.record.status not in UNFINISHED:
            return supersede(row, at, cancels_children=True, note=reason)
        write = combine(cancellation(reader, row, at, reason=reason, actor=actor, cancels_children=True))
        write.answer = True
        return write

    receipt = yield Decision(decide)
    count = yield from cancel_descendants(ctx, appended(receipt)[0].record)
    return bool(receipt.write.answer or count)


def cancel_descendants(ctx: Context, root: JobRecord) -> Steps[int]:
    """Cancel the unfinished descendants of a marked job, remove the mark, and return their number."""
    reason = root.note if root.note is not None else root.reason
    count, parents = 0, [key_of(root)]
    while parents:
        for child in (yield Read(partial(_read_children, parent=parents.pop()), is_long=True)):
            if child.record.status in UNFINISHED:
                receipt = yield Decision(partial(_cancel, child, reason or "", root.actor, ctx.now()))
                count += bool(receipt.write.records)
            parents.append(key_of(child.record))
    yield Decision(partial(_unmark, key_of(root), ctx.now()))
    return count


def _read_children(reader: Reader, parent: bytes) -> list[Row[JobRecord]]:
    return list(reading.children_of(reader, parent))


def _cancel(child: Row[JobRecord], reason: str, actor: str | None, at: int, reader: Reader, _: object) -> Write:
    job = child.record
    (row,) = reading.find_jobs(reader, [reading.JobName(job.handler, job.op_id, job.epoch, job.stream)])
    if row is None or row.record.status not in UNFINISHED:
        return Write()
    return combine(cancellation(reader, row, at, reason=reason, actor=actor))


def _unmark(key: bytes, at: int, reader: Reader, _: object) -> Write:
    (row,) = reader.get([JOBS + key])
    if row is None or not row.record.cancels_children:
        return Write()
    write = supersede(row, at, cancels_children=False)
    write.space_class = SpaceClass.CLEANUP
    return write
