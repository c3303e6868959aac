"""Retrying or cancelling all jobs that match a filter.

A preview is only a filter, a count and the end of the log. Applying it selects the jobs again, and leaves out those
whose last record is newer. It therefore never changes a job that the preview did not count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, Literal

import msgspec

from journal._core.requests import Context, Read, Steps
from journal._core.rows import get_all
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import TRANSITIONS
from journal._core.validation import check_choice
from journal._format.job_index import JOBS, key_of
from journal._format.records import AS_NEW, JobRecord
from journal._store import Reader, Row
from journal.app._engine.changes import batches, cancelling, resuming
from journal.app._engine.queries import search
from journal.values.admin import Applied, JobFilter, Preview

_SHOWN_JOBS: Final = 10


def preview(reader: Reader, action: Any, filters: JobFilter) -> Preview:
    """Count the jobs that an action would change. See `Admin.preview`."""
    position = reader.head()
    count, uncertain, held, shown = 0, 0, 0, []
    for row in _eligible(reader, action, filters):
        if _needs_resolution(action, row.record):
            uncertain += 1
            continue
        count += 1
        if row.record.hold:
            held += 1
        if count <= _SHOWN_JOBS:
            shown.append(reading.info_of(row))
    return Preview(
        action=action, filters=filters, count=count, position=position, jobs=shown, uncertain=uncertain, held=held
    )


def _eligible(reader: Reader, action: Any, filters: JobFilter) -> Iterator[Row[JobRecord]]:
    check_choice(action, "action", "retry", "cancel")
    selection = search.select(reader, filters)
    statuses = [status for status in selection.statuses if status in TRANSITIONS[action]]
    return search.matching(reader, msgspec.structs.replace(selection, statuses=statuses))


def _needs_resolution(action: str, job: JobRecord) -> bool:
    return action == "retry" and job.reason == "uncertain"


def apply(
    ctx: Context,
    planned: Preview,
    actor: str,
    reason: str,
    *,
    accept_changes: bool | Literal["as-new"],
    force: bool,
    progress: Callable[[int], object] | None,
) -> Steps[Applied]:
    """Change the jobs of a preview that are still as it saw them. See `Admin.apply`."""
    jobs = yield from Read(partial(_unchanged_jobs, planned=planned), is_long=True)
    if planned.action == "retry" and accept_changes == AS_NEW:
        _check_one_held_function(jobs)
    changes: dict[str, batches.Change] = {
        "retry": partial(resuming.retry_write, accept_changes=accept_changes, actor=actor, note=reason),
        "cancel": partial(cancelling.cancel_write, reason=reason, actor=actor, force=force),
    }
    changed = yield from batches.change_all(
        ctx, jobs, changes[planned.action], through=planned.position, progress=progress
    )
    held = 0
    if planned.action == "retry" and accept_changes is True:
        held = yield from Read(partial(_count_still_held, jobs=jobs, through=planned.position), is_long=True)
    return Applied(changed, max(planned.count - changed - held, 0), held)


def check_as_new(reader: Reader, planned: Preview) -> None:
    """Raise the error with which `apply` would refuse to retry the jobs of a preview with `"as-new"`."""
    _check_one_held_function(_unchanged_jobs(reader, planned))


def _check_one_held_function(jobs: list[JobRecord]) -> None:
    functions = sorted({job.hold.name for job in jobs if job.hold})
    if len(functions) > 1:
        raise ValueError(
            f"cannot run the calls as new, because the jobs are held at different functions ({', '.join(functions)}), "
            "and one may contradict the logged calls; select one group that `journal status` lists, "
            "with --group or group="
        )


def _count_still_held(reader: Reader, jobs: list[JobRecord], through: int) -> int:
    rows = get_all(reader, [JOBS + key_of(job) for job in jobs if job.hold])
    return sum(row is not None and row.position <= through for row in rows.values())


def _unchanged_jobs(reader: Reader, planned: Preview) -> list[JobRecord]:
    rows = _eligible(reader, planned.action, planned.filters)
    jobs = [row.record for row in rows if max(row.position, row.record.event_position) <= planned.position]
    return [job for job in jobs if not _needs_resolution(planned.action, job)]
