"""Cancelling a job, its descendants, or the jobs of a retired handler.

A job is *marked* while its record has `cancels_children`.
The commit that cancels it sets the mark, which is removed when all descendants are cancelled. Until then a
worker that is about to claim a descendant cancels it instead. If the caller dies, a worker sees the mark and continues.

A job that cleans up only gets a `Cancellation`, and ends when its handler does. The jobs that it submits from then on
are part of its cleanup, so they are spared.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import Any

from msgspec.structs import replace

from journal import _store as store
from journal._core.log.streams import REACTION_PREFIX
from journal._core.requests import Context, Read, Steps
from journal._core.rows import all_rows, combine
from journal._core.stored_jobs import reading, topics
from journal._core.stored_jobs.states import appended, change, claim_position
from journal._format import job_index as keys, records
from journal._format.job_index import JOBS, WAITERS, Topic, key_of
from journal._format.records import UNFINISHED, Cancellation, JobRecord
from journal._store import WATCHED, Decision, Reader, Row, SpaceClass, Write
from journal.app._engine.changes import batches
from journal.app._engine.changes.batches import change_all
from journal.app._engine.changes.endings import finish
from journal.app._engine.limits.pauses import replace_pause


def cancel_with_children(
    ctx: Context, find: reading.Find, reason: str, actor: str | None, *, force: bool
) -> Steps[bool]:
    """Cancel a job and its descendants, and return whether any of them was unfinished. See `Job.cancel`."""
    at = ctx.now()

    def decide(reader: Reader, _: object) -> Write:
        row = find(reader)
        flags = {"cancels_children": True, "forces_children": force}
        if not can_cancel(row.record, force=force):
            return change(row, "mark", at, note=reason, **flags)
        return replace(cancel_write(reader, row, at, reason=reason, actor=actor, force=force, **flags), answer=True)

    receipt = yield Decision(decide)
    walk = CancellationWalk(ctx, appended(receipt)[0].record)
    while not walk.is_done:
        yield from walk.advance()
    return bool(receipt.write.answer or walk.count)


class CancellationWalk:
    """Cancels the descendants of a marked job, a batch at a time. It must not be used again after an error.

    A job can submit children until it is cancelled, so the walk is repeated until it finds nothing to cancel.
    """

    def __init__(self, ctx: Context, root: JobRecord) -> None:
        self.count = 0
        self.is_done = False
        self._ctx = ctx
        self._root = root
        self._jobs = reading.descendants_of(ctx.store, root)
        self._has_found = False

    def advance(self) -> Steps[None]:
        """Cancel the next batch, or remove the mark."""
        ctx, root = self._ctx, self._root
        jobs = yield from Read(lambda _: list(islice(self._jobs, batches.BATCH_JOBS)), is_long=True)
        targets = yield from Read(lambda reader: [job for job in jobs if _is_target(reader, root, job)], is_long=True)
        if targets:
            self._has_found = True
            self.count += yield from change_all(ctx, targets, partial(_cancel_below, root))
        elif not jobs and self._has_found:
            self._jobs, self._has_found = reading.descendants_of(ctx.store, root), False
        elif not jobs:
            yield Decision(partial(_unmark, key_of(root), ctx.now()))
            self.is_done = True


def cancel_if_below_mark(job: JobRecord, at: int, reader: Reader) -> Write:
    """Return the write that cancels a job if one of its ancestors is marked. It replaces the claim of a child."""
    marked = [key_of(row.record) for row in all_rows(reader, WAITERS + Topic.DESCENDANTS)]
    ancestor: JobRecord | None = job
    while marked and ancestor and ancestor.parent >= min(marked):  # Keys are in the order of submission.
        ancestor = reading.read_ancestor(reader, ancestor)
        if ancestor and ancestor.cancels_children and (row := reading.read_again(reader, job)):
            return _cancel_below(ancestor, reader, row, at)
    return Write()


def _is_target(reader: Reader, root: JobRecord, job: JobRecord) -> bool:
    """Return whether a descendant of the marked job `root` has yet to be cancelled."""
    if not can_cancel(job, force=root.forces_children):
        return False
    while not root.forces_children and job.event_position > root.event_position:
        parent = reading.read_ancestor(reader, job)
        if parent is None:
            break
        if parent.cancellation and job.event_position > parent.cancellation.after:
            return False
        job = parent
    return True


def _cancel_below(root: JobRecord, reader: Reader, row: Row[JobRecord], at: int) -> Write:
    if not _is_target(reader, root, row.record):
        return Write()
    source = root.cancellation or root
    reason = root.note if root.note is not None else source.reason
    return cancel_write(reader, row, at, reason=reason or "", actor=source.actor, force=root.forces_children)


def _unmark(key: bytes, at: int, reader: Reader, _: object) -> Write:
    (row,) = reader.get([JOBS + key])
    if row is None or not row.record.cancels_children:
        return Write()
    return replace(change(row, "unmark", at, cancels_children=False), space_class=SpaceClass.CLEANUP)


def can_cancel(job: JobRecord, *, force: bool) -> bool:
    """Return whether cancelling would change a job. Only `force` stops one that is cleaning up."""
    return job.status in UNFINISHED and (force or job.cancellation is None)


def cancel_write(
    reader: Reader, row: Row[JobRecord], at: int, *, reason: str, actor: str | None, force: bool, **fields: Any
) -> Write:
    """Return the write that cancels a job, or asks it to clean up.

    A running execution keeps its claim until it ends.
    """
    job = row.record
    if not can_cancel(job, force=force):
        return Write()
    if job.cleans_up and not force:
        # A decision is not repeated if only the head has moved, so a new child would pass for a part of the cleanup.
        children = keys.CHILDREN + key_of(job)
        reader.scan_back(children, store.prefix_end(children), 1)
        fields.update(cancellation=Cancellation(reason, actor, reader.head()), actor=actor, note=reason)
        return change(row, "interrupt" if job.owner else "wake", at, **fields)
    fields.update(reason=reason, actor=actor)
    if job.owner:
        kept = {name: getattr(job, name) for name in ("owner", "worker", "counts", "permit", "is_isolated")}
        writes = [change(row, "cancel", at, claim=claim_position(row), **kept, **fields)]
    else:
        writes = finish(reader, row, "cancel", at, awaited_limits=(), **fields)
    if reader.get([WATCHED + key_of(job)])[0]:
        writes += topics.wake_watchers(reader, job, at)
    # A full journal cannot be compacted past an unfinished job.
    return combine([*writes, Write(space_class=SpaceClass.CLEANUP)])


def retire(ctx: Context, handler: str, reason: str, actor: str) -> Steps[int]:
    """Cancel a handler's unfinished jobs and remove the handler. See `Admin.retire`.

    New claims and submissions are refused first. Every job then gets a record, so that it stays cancelled if the
    handler returns.
    """
    saved = yield from Read(partial(reading.find_handler, name=handler))
    workers = yield from Read(reading.read_workers)
    for worker in workers.values():
        if handler in worker.handlers:
            raise ValueError(
                f"handler {handler!r} is used by process {worker.pid} on {worker.host}; deploy code without it first"
            )
    retirement = records.PauseRecord("handler", handler, ctx.now(), state="retired", actor=actor, note=reason)
    yield Decision(lambda reader, _: replace_pause(reader.get([keys.pause_key("handler", handler)])[0], retirement))
    jobs = yield from Read(lambda reader: [row.record for row in reading.list_jobs(reader, handler, UNFINISHED)])
    count = yield from change_all(ctx, jobs, partial(cancel_write, reason=reason, actor=actor, force=True))
    removed = [(store.HANDLERS + handler.encode(), None), (reading.handler_cursor_key(handler), None)]
    if saved.stream == REACTION_PREFIX + handler:
        removed.append((store.CURSORS + saved.stream.encode(), None))
    yield Write(rows=removed, space_class=SpaceClass.CLEANUP)
    return count
