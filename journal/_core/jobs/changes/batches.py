"""Changing many jobs, a batch per commit, in an order in which no change lets another of these jobs start.

A job is put off while its change would release another, which is behind it in its group or waits for its end. So the
loop can be interrupted after any commit. The last jobs are those that are running, because their end frees their slots
in limits, and those that wait for each other in a circle. If a circle spans two commits, a worker can claim a job that
the first one has released.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from journal._core.jobs.model import reading
from journal._core.jobs.model.states import appended
from journal._core.requests import Callback, Context, Steps, Together
from journal._format.job_index import key_of
from journal._format.records import JobRecord
from journal._store import Decision, Reader, Row, Write

BATCH_JOBS: Final = 64
"""Jobs per commit. This bounds how long other writers wait."""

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
    remaining = {key_of(job): job for job in sorted(jobs, key=_rank)}
    total = len(remaining)
    own: set[int] = set()

    def is_chosen(key: bytes, position: int) -> bool:
        return key in remaining and (position <= through or position in own)

    def decide(key: bytes, at: int, may_release: bool, reader: Reader, cache: dict[Any, Any]) -> Write:
        row = reading.read_again(reader, remaining[key])
        if row is None or not (is_chosen(key, row.position) or ("released", key) in cache):
            return Write()
        write = change(reader, row, at)
        changed = [record for record in write.records if isinstance(record, JobRecord)]
        released = {key_of(job) for job in changed if is_chosen(key_of(job), job.previous)} - {key}
        if (released or row.record.owner) and not may_release:
            return Write()
        cache.update({("released", other): True for other in released})
        return write

    for may_release in (False, True):
        keys: list[bytes] = []
        while len(keys) != len(remaining):  # until a pass changes nothing
            keys = list(remaining)
            for start in range(0, len(keys), BATCH_JOBS):
                batch = keys[start : start + BATCH_JOBS]
                results = yield Together([Decision(partial(decide, key, ctx.now(), may_release)) for key in batch])
                for key, result in zip(batch, results, strict=True):
                    if isinstance(result, BaseException):
                        raise result
                    if rows := appended(result):
                        own.update(row.position for row in rows)
                        del remaining[key]
                if progress is not None:
                    yield Callback(progress, (total - len(remaining),))
            remaining = dict(reversed(remaining.items()))  # A job may wait for an earlier or a later one.
    return total - len(remaining)


def _rank(job: JobRecord) -> tuple[bool, int]:
    """Put the first job of a group last. It could release a job that stays, whose end then releases the next."""
    return bool(job.order) and job.place != "behind", job.operation
