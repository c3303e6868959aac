"""Changing many jobs, a batch per commit, in an order in which no change lets another of these jobs start.

A job comes before those whose end would release it: the first job of its group, and the jobs that it waits for. So the
loop can be interrupted after any commit, and a job that cleans up can end at any time. The running jobs are last,
because their end frees their slots in limits. No order suits jobs that wait for each other in a circle, so their waits
are first replaced by timers.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterable
from functools import partial
from graphlib import CycleError, TopologicalSorter
from typing import Final

from journal._core.requests import Callback, Context, Steps, Together
from journal._core.stored_jobs import reading, states
from journal._core.stored_jobs.states import appended
from journal._format.job_index import Topic, key_of
from journal._format.records import JobRecord
from journal._store import TIME_MAX, Decision, Reader, Row, Write

BATCH_JOBS: Final = 64
"""Jobs per commit. This bounds how long other writers wait."""
_CIRCLE_NS: Final = 600_000_000_000
"""When a job of a circle resumes if the loop is interrupted. This is long enough to change a large selection."""

Change = Callable[[Reader, Row[JobRecord], int], Write]
"""Returns the write that changes a job at a time. It is empty if the change does not apply."""


def change_all(
    ctx: Context,
    jobs: Iterable[JobRecord],
    change: Change,
    *,
    through: float = math.inf,
    progress: Callable[[int], object] | None = None,
) -> Steps[int]:
    """Change jobs, and return how many. Skip those that someone else has changed after the position `through`."""
    own: set[int] = set()

    def decide(change: Change, job: JobRecord, at: int, reader: Reader, _: object) -> Write:
        row = reading.read_again(reader, job)
        if row is None or (row.position > through and row.position not in own):
            return Write()
        return change(reader, row, at)

    def commit(change: Change, batch: list[JobRecord]) -> Steps[int]:
        results = yield from Together([Decision(partial(decide, change, job, ctx.now())) for job in batch])
        changed = 0
        for result in results:
            if isinstance(result, BaseException):
                raise result
            own.update(row.position for row in appended(result))
            changed += bool(appended(result))
        return changed

    # A job that has no record yet may turn out to be behind the first job of any group.
    remaining = {
        key_of(job): job for job in sorted(jobs, key=lambda job: (_is_first_of_group(job), job.event_position))
    }
    ordered = [remaining.pop(key) for key in _waiters_first(remaining)]
    in_circles = list(remaining.values())
    for batch in _batches(in_circles):
        yield from commit(partial(_stop_waiting, change), batch)
    count = 0
    for batch in _batches(sorted(ordered + in_circles, key=lambda job: bool(job.owner))):
        count += yield from commit(change, batch)
        if progress is not None:
            yield Callback(progress, (count,))
    return count


def _batches(jobs: list[JobRecord]) -> list[list[JobRecord]]:
    return [jobs[start : start + BATCH_JOBS] for start in range(0, len(jobs), BATCH_JOBS)]


def _stop_waiting(change: Change, reader: Reader, row: Row[JobRecord], at: int) -> Write:
    """Return the write after which only a timer wakes a waiting job, if `change` applies to that job."""
    job = row.record
    if job.status != "waiting" or job.place != "suspended" or not change(reader, row, at).records:
        return Write()
    return states.change(row, "watch", at, topics=(), due_at=min(job.due_at or TIME_MAX, at + _CIRCLE_NS))


def _waiters_first(jobs: dict[bytes, JobRecord]) -> list[bytes]:
    """Sort the keys of jobs so that each is before those that it waits for. Omit circles, and what they wait for."""
    firsts = {(job.handler, job.order): key for key, job in jobs.items() if _is_first_of_group(job)}
    sorter = TopologicalSorter[bytes](dict.fromkeys(jobs, ()))
    for key, job in jobs.items():
        awaited = [topic[1:] for topic in job.topics if topic.startswith(Topic.JOB)]
        if job.place == "behind":
            awaited.append(firsts.get((job.handler, job.order), b""))
        for other in filter(jobs.__contains__, awaited):
            sorter.add(other, key)
    with contextlib.suppress(CycleError):
        sorter.prepare()
    keys: list[bytes] = []
    while ready := sorter.get_ready():
        keys += ready
        sorter.done(*ready)
    return keys


def _is_first_of_group(job: JobRecord) -> bool:
    return bool(job.order) and job.place != "behind"
