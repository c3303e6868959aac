"""Finding the jobs that match an operator's filters."""

from __future__ import annotations

import contextlib
import heapq
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Any

from journal._admin_values import JobPage
from journal._core.jobs import reading as job_reading
from journal._core.jobs.reading import JobName, find_job, info_of, read_handlers
from journal._core.validation import check_int
from journal._job_keys import status_prefix
from journal._records import (
    STATUSES,
)
from journal._store import (
    Reader,
    Row,
    pack_u64,
    prefix_end,
    scan_valid,
)
from journal.errors import JobNotFoundError


def recorded_from(reader: Reader, prefix: bytes, page: int, start: int) -> Iterator[Row]:
    return scan_valid(reader, prefix + pack_u64(start), prefix_end(prefix), page)


def _backlog(reader: Reader, handler: str, stream: str, page: int, start: int) -> Iterator[Row]:
    return job_reading.unrecorded_jobs(reader, handler, stream, page, start - 1)


def job_page(reader: Reader, *, handler: Any, status: Any, op_id: str | None, after: Any, limit: Any) -> JobPage:
    """Return one page of the jobs that match the filters. See `Admin.jobs`."""
    check_int(limit, "limit", 1)
    if status not in (None, *STATUSES):
        raise ValueError(f"status must be one of {', '.join(STATUSES)}, not {status!r}")
    position, separator, last_name = str(after or f"{reader.head() + 1}:").partition(":")
    if not (position.isdecimal() and separator and int(position) < 1 << 62):
        raise ValueError(f"after must be the 'next' value of an earlier page, not {after!r}")
    handlers = read_handlers(reader) if handler is None else {handler: job_reading.find_handler(reader, handler)}
    statuses = [status] if status else STATUSES
    sources: list[Any] = []
    for name, saved in handlers.items():
        end = int(position) + (name < last_name)
        if op_id is not None:
            with contextlib.suppress(JobNotFoundError):
                row = find_job(reader, JobName(name, op_id))
                sources.append([row] if row.record.status in statuses and row.record.operation < end else [])
            continue
        reads = [partial(recorded_from, reader, status_prefix(each, name)) for each in statuses]
        sources += [_newest_first(read, end, limit + 1) for read in reads]
        if "pending" in statuses or "waiting" in statuses:
            backlog = _newest_first(partial(_backlog, reader, name, saved.stream), end, limit + 1)
            sources.append(row for row in backlog if row.record.status in statuses)
    merged = heapq.merge(*sources, key=lambda row: (row.record.operation, row.record.handler), reverse=True)
    jobs = [info_of(row) for row in islice(merged, limit + 1)]
    following = f"{jobs[-2].operation_position}:{jobs[-2].handler}" if len(jobs) > limit else None
    return JobPage(jobs[:limit], following)


def _newest_first(read: Callable[[int, int], Iterator[Row]], end: int, page: int) -> Iterator[Row]:
    """Yield the jobs whose operations precede position `end`, newest first.

    `read(page, start)` scans only forwards, so this reverses ranges of positions that have fewer than `page` jobs.
    """
    width = end
    while end:
        start = max(0, end - width)
        rows = [row for row in islice(read(page, start), page) if row.record.operation < end]
        if len(rows) == page:  # The window may hold more. Estimate the width of one that fits.
            width = min(width // 2, rows[-1].record.operation - rows[0].record.operation)
        else:
            yield from reversed(rows)
            end, width = start, width * (2 if rows else 8)
