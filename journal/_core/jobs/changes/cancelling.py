"""Cancelling the descendants of a job.

The job is marked in the commit that cancels it, and the mark is removed when all descendants are cancelled. If the caller
dies in between, a worker sees the mark and continues. A cancelled job cannot submit, so its children are then final.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from journal import _store as store
from journal._core.jobs.changes.endings import finish
from journal._core.jobs.limits.pauses import replace_pause
from journal._core.jobs.model import reading, topics
from journal._core.jobs.model.states import TRANSITIONS, appended, change, combine, supersede
from journal._core.requests import Context, Read, Steps
from journal._format import job_index as keys, records
from journal._format.job_index import JOBS, key_of
from journal._format.records import UNFINISHED, JobRecord
from journal._store import WATCHED, Decision, Reader, Row, SpaceClass, Write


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


def cancellation(reader: Reader, row: Row[JobRecord], at: int, **fields: Any) -> list[Write]:
    """Return the writes that cancel an unfinished job. A running execution keeps its claim until it ends."""
    job = row.record
    key = key_of(job)
    if job.owner:
        kept = {name: getattr(job, name) for name in ("owner", "worker", "counts", "permit", "is_isolated")}
        writes = [change(row, "cancel", at, claim=row.position, **kept, **fields)]
    else:
        writes = finish(reader, row, "cancel", at, awaited_limits=(), **fields)
    if reader.get([WATCHED + key])[0]:
        writes += topics.wake_watchers(reader, job, at)
    # A full journal cannot be compacted past an unfinished job.
    return [*writes, Write(space_class=SpaceClass.CLEANUP)]


def cancel(ctx: Context, find: reading.Find, reason: str, *, actor: str | None = None) -> Steps[bool]:
    """Cancel a job, and return whether it was unfinished. See `Job.cancel`."""
    at = ctx.now()
    receipt = yield Decision(lambda reader, _: cancel_write(reader, find(reader), at, reason, actor))
    return bool(receipt.write.records)


def cancel_write(reader: Reader, row: Row[JobRecord], at: int, reason: str, actor: str | None) -> Write:
    """Return the write that cancels a job. It is empty if the job has finished."""
    if row.record.status not in TRANSITIONS["cancel"]:
        return Write()
    return combine(cancellation(reader, row, at, reason=reason, actor=actor))


def retire(ctx: Context, handler: str, reason: str, actor: str) -> Steps[int]:
    """Cancel a handler's unfinished jobs and remove the handler. See `Admin.retire`.

    New claims and submissions are refused first. Every job then gets a record, so that it stays cancelled if the
    handler returns.
    """
    yield Read(partial(reading.find_handler, name=handler))
    workers = yield Read(reading.read_workers)
    for worker in workers.values():
        if handler in worker.handlers:
            raise ValueError(
                f"handler {handler!r} is used by process {worker.pid} on {worker.host}; deploy code without it first"
            )
    retirement = records.PauseRecord("handler", handler, ctx.now(), state="retired", actor=actor, note=reason)
    yield Decision(lambda reader, _: replace_pause(reader.get([keys.pause_key("handler", handler)])[0], retirement))

    def unfinished(reader: Reader) -> list[reading.JobName]:
        jobs = (row.record for row in reading.list_jobs(reader, handler, records.UNFINISHED))
        return [reading.JobName(handler, job.op_id, job.epoch, job.stream) for job in jobs]

    count = 0
    for name in (yield Read(unfinished)):
        count += yield from cancel(ctx, partial(reading.find_job, name=name), reason, actor=actor)
    removed = [(store.HANDLERS + handler.encode(), None), (reading.handler_cursor_key(handler), None)]
    yield Write(rows=removed, space_class=SpaceClass.CLEANUP)
    return count
