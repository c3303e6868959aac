"""Applies `forget_after` to an ID or key when it is used again, even if the periodic cleanup has not reached it."""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import partial
from typing import Any

from journal import _store as store
from journal._core import tombstones
from journal._core.removal.deletion import BATCH_ROWS_MAX, Deletion, SplitError
from journal._core.requests import Context, Read, Steps
from journal._core.rows import all_rows
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.needs import is_active
from journal._format.job_index import JOBS, parent_name, reused_name
from journal._format.records import CallRecord, JobRecord, TombstoneRecord
from journal._store import Conflict, Decision, Reader, Row, Write
from journal.app._engine.retention.expiry import Expiry, Scope

_Plan = Callable[[Scope, Reader], Decision | Write | None]


class Forgetting:
    """The `Forgetter` of an app. `forget_after` is in nanoseconds, and `Scope` documents the other arguments."""

    def __init__(self, ctx: Context, forget_after: int, handlers: Container[str], callees: Container[str]) -> None:
        self._ctx = ctx
        self._forget_after = forget_after
        self._new_scope = partial(Scope, ctx, handlers, callees)

    def forget_id(self, row: Row[Any], parent: JobRecord | None) -> Steps[bool]:
        """Also forget a finished child early, if `parent` is a new job with the ID of the one that submitted it.

        Raise `RuntimeError` if such a child has to stay, because its work would be skipped.
        """
        operation = tombstones.operation_of(row)
        name = reused_name(parent, operation.position) if parent else None
        if name is None and operation.record.at > self._ctx.now() - self._forget_after:
            return False
        return (yield from self._commit(partial(_plan_for_id, row, name)))

    def forget_key(self, call: CallRecord) -> Steps[None]:
        """Delete the key with the jobs and the direct call that have used it, if all of them are old enough."""
        while (yield from self._commit(partial(_plan_for_key, call))):
            pass

    def _commit(self, plan: _Plan) -> Steps[bool]:
        """Commit a plan. Return whether it or another process has changed something."""
        cutoff = self._ctx.now() - self._forget_after
        try:
            request = yield from Read(partial(plan, self._new_scope(cutoff, cutoff)))
        except SplitError:
            return True
        if request is None:
            return False
        result = yield from request
        return isinstance(result, Conflict) or bool(result.write.rewrites)


def _plan_for_id(row: Row[Any], parent: bytes | None, scope: Scope, reader: Reader) -> Decision | Write | None:
    if isinstance(row.record, TombstoneRecord):
        tombstone = tombstones.find(row)
        if tombstone.finished_at <= scope.forget_cutoff or tombstone.parent == parent:
            return tombstones.remove_key(row, scope.ctx.now())
        return None
    jobs = all_rows(reader, JOBS + store.pack_u64(row.position))
    if not jobs:
        (current,) = reader.get([row.key])
        if current is None or current.position != row.position:
            raise SplitError
        return None
    if parent_name(jobs[0].record) == parent:
        scope.cutoff, scope.reused = store.TIME_MAX, row.position  # It may have finished under a clock that was ahead.
    decision = _plan_for_jobs(jobs, scope, reader)
    if decision is None and scope.reused:
        raise RuntimeError(
            f"the ID {row.record.op_id!r} belongs to a child of an earlier job with this job's ID, which an open "
            "job, an open effect or a reader of its stream still needs; retry the job after that has ended, or "
            "give the child another ID"
        )
    return decision


def _plan_for_jobs(jobs: list[Row[Any]], scope: Scope, reader: Reader) -> Decision | None:
    if not all(_has_expired(job, scope) for job in jobs):
        return None
    deletion = Deletion(reader, scope.ctx.now(), is_smallest=True)
    if remaining := [job for job in jobs if not job.record.is_expired]:
        Expiry(scope, deletion).expire_jobs(remaining)
    else:
        Expiry(scope, deletion).expire_operations(jobs)
    return deletion.finish()


def _plan_for_key(call: CallRecord, scope: Scope, reader: Reader) -> Decision | Write | None:
    now = scope.ctx.now()
    state = next(filter(None, reader.get(reading.state_keys(call))), None)
    if state is None:
        return None
    if isinstance(state.record, TombstoneRecord):
        if tombstones.find(state).finished_at > scope.forget_cutoff:
            return None
        return tombstones.remove_key(state, now)
    if state.record.at > scope.cutoff:
        return None
    calls = []
    jobs: list[Row[JobRecord]] = []
    for caller in reading.read_callers(reader, call.kind, call.key):
        (job,) = reader.get([JOBS + caller.record.job])
        if caller.record.at > scope.cutoff or (job and not _has_expired(job, scope)):
            return None
        calls.append(caller)
        jobs += filter(None, [job])
    deletion = Deletion(reader, now, is_smallest=True)
    if jobs:
        Expiry(scope, deletion).expire_jobs(jobs[:BATCH_ROWS_MAX])
    else:
        Expiry(scope, deletion).expire_direct_calls(calls)
    return deletion.finish()


def _has_expired(job: Row[Any], scope: Scope) -> bool:
    return not is_active(job.record) and job.record.at <= scope.cutoff
