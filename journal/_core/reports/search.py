"""Finding the jobs that match an operator's filters.

One filter chooses the index to read, and the others are checked against each job that it yields.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain, islice, takewhile
from typing import Any, Final, TypeVar
from uuid import UUID

import msgspec

from journal import _store as store
from journal._codec.keys import check_name
from journal._core.jobs.model import reading
from journal._core.jobs.model.reading import JobName, first_rows, observed_info
from journal._core.jobs.queue.intake import check_labels
from journal._core.log.streams import read_epoch
from journal._core.reports.failures import GROUP_ID, group_of
from journal._core.validation import check_int
from journal._format import job_index as keys
from journal._format.records import STATUSES, UNFINISHED, HandlerRow, JobRecord, Labels, TombstoneRecord
from journal._store import PAGE_RECORDS, TIME_MAX, Reader, Row, Store, pack_u64, prefix_end, scan_valid
from journal._support.sizes import OP_ID_BYTES_MAX, REASON_BYTES_MAX, STREAM_BYTES_MAX
from journal.values import JobInfo
from journal.values.admin import JobFilter, JobPage

T = TypeVar("T")

EXAMINED_JOBS_MAX: Final = 5_000
"""A page ends after this many jobs were read, even if few of them match, so that no combination of filters is slow."""
_EXPIRED_IDS_MAX: Final = 1_000
"""A search by prefix gives up the order of the IDs if it meets this many without a job before it has one page."""

Place = tuple[bytes, str]
"""Where a job is in an index: the end of a row's key, and the handler, because several jobs can share one row."""
Found = tuple[Place, Row[JobRecord] | None]
"""A place and its job. It has none if, for example, retention has deleted the job and left its ID."""


class Selection(msgspec.Struct, frozen=True):
    """A valid `JobFilter`. `handlers` has the saved handlers that it includes."""

    handlers: dict[str, HandlerRow]
    statuses: Collection[str]
    op_id: str | None
    prefix: str | None
    labels: Labels
    error: str | None
    group: str | None
    parent: JobName | None

    def matches(self, job: JobRecord) -> bool:
        """Return whether a job passes all filters."""
        if job.handler not in self.handlers or job.status not in self.statuses:
            return False
        if not job.op_id.startswith(self.prefix or "") or not set(self.labels) <= set(job.labels):
            return False
        if self.parent and (job.parent_id, _parent_handler(job)) != (self.parent.op_id, self.parent.handler):
            return False
        if self.error and self.error not in (job.error or "").casefold():
            return False
        return not self.group or self.group == group_of(job)


def _parent_handler(job: JobRecord) -> str:
    return keys.split_job_key(job.parent)[0]


def select(reader: Reader, filters: Mapping[str, Any]) -> Selection:
    """Check an operator's filters. Raise `TypeError` or `ValueError` if one is malformed."""
    given = {name: value for name, value in filters.items() if value is not None}
    for name in filters.keys() - JobFilter.__annotations__.keys():
        raise TypeError(f"unknown filter {name!r}; use one of: {', '.join(JobFilter.__annotations__)}")

    def optional(name: str, check: Callable[[Any], T]) -> T | None:
        return check(given[name]) if name in given else None

    handler = optional("handler", partial(check_name, what="handler", max_bytes=STREAM_BYTES_MAX))
    error = optional("error", partial(check_name, what="error", max_bytes=REASON_BYTES_MAX))
    group = optional("group", _check_group)
    statuses: Collection[str] = optional("status", _check_status) or STATUSES
    if error or group:
        statuses = [status for status in statuses if status in UNFINISHED]
    return Selection(
        handlers={handler: reading.find_handler(reader, handler)} if handler else reading.read_handlers(reader),
        statuses=statuses,
        op_id=optional("id", check_id),
        prefix=optional("prefix", partial(check_name, what="prefix", max_bytes=OP_ID_BYTES_MAX)),
        labels=check_labels(given.get("labels", {})),
        error=error and error.casefold(),
        group=group,
        parent=optional("parent", _check_parent),
    )


def check_id(op_id: object) -> str:
    """Return a valid ID of a job."""
    return check_name(str(op_id) if isinstance(op_id, UUID) else op_id, "id", OP_ID_BYTES_MAX)


def _check_status(status: Any) -> list[str]:
    if status not in STATUSES:
        raise ValueError(f"status must be one of {', '.join(STATUSES)}, not {status!r}")
    return [status]


def _check_group(group: Any) -> str:
    if not (isinstance(group, str) and GROUP_ID.fullmatch(group)):
        raise ValueError(f"group must be the ID of a group of failed jobs, as `journal status` shows it, not {group!r}")
    return group


def _check_parent(parent: Any) -> JobName:
    match parent:
        case (handler, op_id):
            return JobName(check_name(handler, "the parent's handler", STREAM_BYTES_MAX), check_id(op_id))
    raise TypeError(f"parent must be a pair (handler, id), not {parent!r}")


def job_page(reader: Store, selection: Selection, after: Any, limit: Any, now: int) -> JobPage:
    """Return one page of the selected jobs. See `Admin.jobs`."""
    check_int(limit, "limit", 1)
    jobs: list[JobInfo] = []
    last = None if after is None else _parse_place(after)
    for examined, (place, row) in enumerate(_candidates(reader, selection, last, min(limit + 1, PAGE_RECORDS), now)):
        match = row if row and selection.matches(row.record) else None
        if last and ((match and len(jobs) == limit) or examined >= max(limit, EXAMINED_JOBS_MAX)):
            return JobPage(jobs, f"{last[0].hex()}:{last[1]}")
        if match:
            jobs.append(observed_info(reader, match))
        last = place
    return JobPage(jobs, None)


def _parse_place(after: Any) -> Place:
    mark, separator, handler = str(after).partition(":")
    if separator and 16 <= len(mark) <= 1_024 and not len(mark) % 2 and set(mark) <= set("0123456789abcdef"):
        return bytes.fromhex(mark), handler
    raise ValueError(f"after must be the 'next' value of an earlier page, not {after!r}")


def matching(reader: Reader, selection: Selection, now: int) -> Iterator[Row[JobRecord]]:
    """Yield all selected jobs."""
    found = _candidates(reader, selection, None, PAGE_RECORDS, now)
    return (row for _, row in found if row and selection.matches(row.record))


def _candidates(reader: Reader, selection: Selection, after: Place | None, page: int, now: int) -> Iterator[Found]:
    """Yield the jobs of the index that is likely to have the fewest, starting behind `after`."""
    if selection.op_id is not None:
        rows = reading.find_jobs(reader, [JobName(handler, selection.op_id) for handler in selection.handlers])
        return _by_operation(reader, [partial(_listed_from, [row]) for row in rows if row], after, page)
    if selection.error or selection.group:
        return _by_operation(reader, [partial(recorded_from, reader, keys.FAILING)], after, page)
    if selection.parent is not None:
        return _children(reader, selection, selection.parent, after, page)
    if list(selection.statuses) not in (["parked"], ["running"]):
        if selection.labels:
            return _labelled(reader, selection, after, page, now)
        if selection.prefix and (by_id := _with_prefix(reader, selection, selection.prefix, after, page)):
            return by_id
    sources: list[_Source] = []
    for name, saved in selection.handlers.items():
        sources += [partial(recorded_from, reader, keys.status_prefix(status, name)) for status in selection.statuses]
        if "pending" in selection.statuses or "waiting" in selection.statuses:
            sources.append(partial(_backlog_from, reader, name, saved.stream))
    return _by_operation(reader, sources, after, page)


# Indexes in the order of the jobs' operations

_Source = Callable[[int, int], Iterator[Row[JobRecord]]]
"""Takes a page size and a position, and yields the jobs whose operations are at or after it, in log order."""


def recorded_from(reader: Reader, prefix: bytes, page: int, start: int) -> Iterator[Row]:
    """Yield the rows whose keys have a position of at least `start` after `prefix`."""
    return scan_valid(reader, prefix + pack_u64(start), prefix_end(prefix), page)


def _backlog_from(reader: Reader, handler: str, stream: str, page: int, start: int) -> Iterator[Row[JobRecord]]:
    return reading.unrecorded_jobs(reader, handler, stream, page, start - 1)


def _listed_from(rows: list[Row[JobRecord]], _page: int, start: int) -> Iterator[Row[JobRecord]]:
    return (row for row in rows if row.record.operation >= start)


def _by_operation(reader: Reader, sources: list[_Source], after: Place | None, page: int) -> Iterator[Found]:
    end = reader.head() + 1
    if after is not None:
        end = min(end, int.from_bytes(after[0]) + 1)
    found = [((_place_of(row), row) for row in _newest_first(source, end, page)) for source in sources]
    merged = heapq.merge(*found, key=lambda item: item[0], reverse=True)
    return (item for item in merged if after is None or item[0] < after)


def _place_of(row: Row[JobRecord]) -> Place:
    return pack_u64(row.record.operation), row.record.handler


def _newest_first(source: _Source, end: int, page: int) -> Iterator[Row[JobRecord]]:
    """Yield the jobs whose operations precede position `end`, newest first.

    A source scans only forwards, so this reverses ranges of positions that have fewer than `page` jobs.
    """
    width, seen = end, end
    while end:
        start = max(0, end - width)
        rows = islice(source(page, start), page if width > 1 else None)  # One operation can have many jobs.
        window = list(takewhile(partial(_precedes, end), rows))
        if len(window) >= page and width > 1:  # It may hold more. Estimate the width of one that fits.
            seen = window[-1].record.operation
            width = max(min(width // 2, seen - window[0].record.operation), 1)
        elif not window and start - seen > 2 * page:  # Halve the gap to the latest job that was seen.
            end, width = start, (start - seen) // 2
        else:
            yield from sorted(window, key=_place_of, reverse=True)
            end, width = start, width * 2


def _precedes(end: int, row: Row[JobRecord]) -> bool:
    return row.record.operation < end


# Indexes of operations and labels


def _children(reader: Reader, selection: Selection, parent: JobName, after: Place | None, page: int) -> Iterator[Found]:
    """Yield a job's children in the order of their submission."""
    prefix = keys.CHILDREN + keys.key_of(reading.find_job(reader, parent).record)
    rows = scan_valid(reader, prefix + (after[0] if after else b""), prefix_end(prefix), page)
    return _jobs_of(reader, selection, rows, len(prefix), after, page)


def _with_prefix(
    reader: Reader, selection: Selection, prefix: str, after: Place | None, page: int
) -> Iterator[Found] | None:
    """Return the jobs whose IDs have a prefix, by stream and ID.

    Return `None` if the search has to use another index. This one also has the ID of every expired job, and those IDs
    come first if they contain a number or a date. The first page decides, and the later ones follow it.
    """
    if after is not None and not after[0].startswith(store.IDENTITIES):
        return None
    starts = []
    for stream in {saved.stream for saved in selection.handlers.values()}:
        key = store.identity_key(stream, read_epoch(reader, stream).number, prefix)
        starts.append(key[: 1 + store.NAME_BYTES_MAX])  # The rest of a long key is a digest.
    resume = after[0] if after else b""
    scans = (scan_valid(reader, max(start, resume), prefix_end(start), page) for start in sorted(starts))
    found = _jobs_of(reader, selection, chain.from_iterable(scans), 0, after, page)
    if after is not None:
        return found
    first, expired = [], 0
    for place, job in found:
        first.append((place, job))
        if job is None:
            expired += 1
        if expired >= _EXPIRED_IDS_MAX:
            return None
        if len(first) - expired >= page:
            break
    return chain(first, found)


def _labelled(reader: Reader, selection: Selection, after: Place | None, page: int, now: int) -> Iterator[Found]:
    """Yield the jobs that have the rarest of the labels, most recently submitted first."""
    prefixes = [keys.label_prefix(*label) for label in selection.labels]
    if len(prefixes) > 1:
        prefixes.sort(key=lambda prefix: len(first_rows(reader, prefix, PAGE_RECORDS)))
    prefix = prefixes[0]
    if after is None:
        first, end = _latest_first(reader, prefix, now, TIME_MAX, page), now
    else:
        first = scan_valid(reader, prefix + after[0], prefix_end(prefix + after[0][:8]), page)
        end = int.from_bytes(after[0][:8])
    rows = chain(first, _latest_first(reader, prefix, 0, end, page))
    return _jobs_of(reader, selection, rows, len(prefix), after, page)


def _latest_first(reader: Reader, prefix: bytes, start: int, end: int, page: int) -> Iterator[Row]:
    """Yield the rows of a label with `start <= at < end`, latest first. Those with the same time are in key order.

    A store scans only forwards, so this halves the range until a part has fewer than `page` rows, or only one time.
    """

    def scan(low: int, high: int, size: int) -> Iterator[Row]:
        return scan_valid(reader, prefix + pack_u64(low), prefix + pack_u64(high), size)

    rows = list(islice(scan(start, end, page), page))
    if len(rows) < page:
        yield from sorted(rows, key=lambda row: -row.record.at)
        return
    last = rows[-1].record.at
    if next(scan(last + 1, end, 1), None) is None:
        yield from scan(last, last + 1, page)
        yield from _latest_first(reader, prefix, start, last, page)
    else:
        middle = (last + 1 + end) // 2
        yield from _latest_first(reader, prefix, middle, end, page)
        yield from _latest_first(reader, prefix, start, middle, page)


def _jobs_of(
    reader: Reader, selection: Selection, rows: Iterable[Row], prefix_bytes: int, after: Place | None, page: int
) -> Iterator[Found]:
    """Yield the jobs that the rows of operations, submissions or labels refer to. `rows` may start with `after`."""
    remaining = iter(rows)
    while batch := list(islice(remaining, page)):
        names: dict[Place, JobName | None] = {}
        for row in batch:
            names |= _names_in(row, row.key[prefix_bytes:], selection.handlers)
        wanted = list(filter(None, names.values()))
        jobs = dict(zip(wanted, reading.find_jobs(reader, wanted), strict=True))
        for place, name in names.items():
            is_listed = after is not None and place[0] == after[0] and place <= after
            if not is_listed:
                yield place, jobs[name] if name else None


def _names_in(row: Row[Any], mark: bytes, handlers: dict[str, HandlerRow]) -> dict[Place, JobName | None]:
    """Return the jobs that a row may stand for. A tombstone gets a place too, so that a page counts it as read."""
    record = row.record
    if isinstance(record, TombstoneRecord):
        return {(mark, ""): None}
    return {
        (mark, handler): JobName(handler, record.op_id, record.epoch, record.stream)
        for handler, saved in handlers.items()
        if saved.stream == record.stream and getattr(record, "handler", handler) == handler
    }


def label_names(reader: Reader) -> list[str]:
    """Return the names of the labels of one page of jobs. The keys are digests, so that is a random sample."""
    return sorted({name for row in first_rows(reader, keys.LABELS, PAGE_RECORDS) for name, _ in row.record.labels})
