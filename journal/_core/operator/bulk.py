"""Retrying or cancelling all jobs that match a filter.

A preview is only a filter, a count and the end of the log. Applying it selects the jobs again, and leaves out those
whose last record is newer. It therefore never changes a job that the preview did not count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import msgspec

from journal._core.jobs.changes import cancelling, resuming
from journal._core.jobs.model import reading
from journal._core.jobs.model.reading import JobName
from journal._core.jobs.model.states import TRANSITIONS, appended
from journal._core.reports import search
from journal._core.requests import Callback, Context, Read, Steps, Together
from journal._format.records import JobRecord
from journal._store import Decision, Reader, Row, Write
from journal.values.admin import Applied, JobFilter, Preview

_SHOWN_JOBS: Final = 10
_BATCH_JOBS: Final = 64
"""Jobs per commit. This bounds how long other writers wait."""


def preview(reader: Reader, action: Any, filters: JobFilter, now: int) -> Preview:
    """Count the jobs that an action would change. See `Admin.preview`."""
    position = reader.head()
    count, uncertain, shown = 0, 0, []
    for row in _eligible(reader, action, filters, now):
        if _needs_resolution(action, row.record):
            uncertain += 1
            continue
        count += 1
        if count <= _SHOWN_JOBS:
            shown.append(reading.info_of(row))
    return Preview(action, filters, count, position, shown, uncertain)


def _eligible(reader: Reader, action: Any, filters: JobFilter, now: int) -> Iterator[Row[JobRecord]]:
    if action not in ("retry", "cancel"):
        raise ValueError(f"action must be 'retry' or 'cancel', not {action!r}")
    selection = search.select(reader, filters)
    statuses = [status for status in selection.statuses if status in TRANSITIONS[action]]
    return search.matching(reader, msgspec.structs.replace(selection, statuses=statuses), now)


def _needs_resolution(action: str, job: JobRecord) -> bool:
    return action == "retry" and job.reason == "uncertain"


def apply(
    ctx: Context,
    planned: Preview,
    actor: str,
    reason: str,
    *,
    accept_changes: bool,
    progress: Callable[[int], object] | None,
) -> Steps[Applied]:
    """Change the jobs of a preview that are still as it saw them. See `Admin.apply`."""
    names = yield Read(partial(_unchanged_jobs, planned=planned, now=ctx.now()), is_long=True)
    own: set[int] = set()
    changed = 0

    def decide(name: JobName, at: int, reader: Reader, _: object) -> Write:
        (row,) = reading.find_jobs(reader, [name])
        if row is None or (row.position > planned.position and row.position not in own):
            return Write()
        if planned.action == "retry":
            return resuming.retry_write(row, at, accept_changes, actor, reason)
        return cancelling.cancel_write(reader, row, at, reason, actor)

    for start in range(0, len(names), _BATCH_JOBS):
        batch = names[start : start + _BATCH_JOBS]
        while batch:  # Cancelling one job can wake another. That is not a change by someone else, so try it again.
            results = yield Together([Decision(partial(decide, name, ctx.now())) for name in batch])
            for error in results:
                if isinstance(error, BaseException):
                    raise error
            written = [appended(result) for result in results]
            own.update(row.position for rows in written for row in rows)
            skipped = [name for name, rows in zip(batch, written, strict=True) if not rows]
            changed += len(batch) - len(skipped)
            batch = skipped if len(skipped) < len(batch) else []
        if progress is not None:
            yield Callback(progress, (min(start + _BATCH_JOBS, len(names)),))
    return Applied(changed, max(planned.count - changed, 0))


def _unchanged_jobs(reader: Reader, planned: Preview, now: int) -> list[JobName]:
    """Return the jobs to change, in an order in which cancelling one does not let a later one start."""
    ranked = []
    for row in _eligible(reader, planned.action, planned.filters, now):
        job = row.record
        if max(row.position, job.operation) <= planned.position and not _needs_resolution(planned.action, job):
            holds_back_others = bool(job.order) and not job.is_behind
            ranked.append((holds_back_others, job.operation, JobName(job.handler, job.op_id, job.epoch, job.stream)))
    return [name for *_, name in sorted(ranked, key=lambda item: item[:2])]
