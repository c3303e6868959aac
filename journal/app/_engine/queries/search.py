"""Finding the jobs that match some filters, for `App.jobs`, `Admin.jobs` and the bulk actions.

`select` checks the filters. `matching` then yields all of their jobs, and `job_page` returns one page.
One filter chooses the index to read, and the others are checked against each job that it yields.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import chain, groupby, islice
from typing import Any, Final

import msgspec

from journal import _store as store
from journal._codec.keys import check_name
from journal._core.log.streams import read_epoch
from journal._core.rows import first_rows
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.reading import JobName, observed_info
from journal._core.validation import check_choice, check_int
from journal._format import job_index as keys
from journal._format.records import STATUSES, UNFINISHED, HandlerRow, JobRecord, JobStatus, Labels, TombstoneRecord
from journal._store import PAGE_RECORDS, Reader, Row, Store, pack_u64, prefix_end, scan_valid, scan_valid_back
from journal._support.sizes import OP_ID_BYTES_MAX, REASON_BYTES_MAX, STREAM_BYTES_MAX
from journal.app._engine.queries.causes import GROUP_ID, group_of
from journal.app._engine.queue.intake import check_labels
from journal.values import JobInfo, _Response

EXAMINED_JOBS_MAX: Final = 5_000
"""A page ends after this many jobs were read, even if few of them match, so that no combination of filters is slow."""
_EXPIRED_IDS_MAX: Final = 1_000
"""A search by prefix gives up the order of the IDs if it meets this many without a job before it has one page."""

Place = tuple[bytes, str]
"""Where a job is in an index: the end of a row's key, and the handler, because several jobs can share one row."""
Found = tuple[Place, Row[JobRecord] | None]
"""A place and its job. It has none if, for example, retention has deleted the job and left its ID."""


class JobSelection(msgspec.Struct, frozen=True):
    """A valid `JobFilter`. `handlers` has the saved handlers that it includes, and `parent` is a `job_key`."""

    handler: str | None
    handlers: dict[str, HandlerRow]
    statuses: Collection[JobStatus]
    op_id: str | None
    prefix: str | None
    labels: Labels
    error: str | None
    group: str | None
    parent: bytes | None

    def matches(self, job: JobRecord) -> bool:
        """Return whether a job passes all filters."""
        if job.handler not in self.handlers or job.status not in self.statuses:
            return False
        if not job.op_id.startswith(self.prefix or "") or not set(self.labels) <= set(job.labels):
            return False
        if self.parent and job.parent != self.parent:
            return False
        if self.error and self.error not in (job.error or "").casefold():
            return False
        return not self.group or self.group == group_of(job)


def select(reader: Reader, filters: Mapping[str, Any]) -> JobSelection:
    """Act like `check_filters`, and then look up the handler and the parent. Raise an error if one is unknown."""
    given = check_filters(filters)
    handler, parent = given.get("handler"), given.get("parent")
    statuses = [status for status in STATUSES if status == given.get("status", status)]
    if "error" in given or "group" in given:
        statuses = [status for status in statuses if status in UNFINISHED]
    return JobSelection(
        handler=handler,
        handlers={handler: reading.find_handler(reader, handler)} if handler else reading.read_handlers(reader),
        statuses=statuses,
        op_id=given.get("id"),
        prefix=given.get("prefix"),
        labels=given.get("labels", ()),
        error=given.get("error"),
        group=given.get("group"),
        parent=parent and keys.key_of(reading.find_job(reader, parent).record),
    )


def check_filters(filters: Mapping[str, Any]) -> dict[str, Any]:
    """Return the filters that are not `None`, normalized. Raise `TypeError` or `ValueError` if one is malformed."""
    checks: dict[str, Callable[[Any], Any]] = {
        "handler": lambda handler: check_name(handler, "handler", STREAM_BYTES_MAX),
        "status": lambda status: check_choice(status, "status", *STATUSES),
        "id": check_id,
        "prefix": lambda prefix: check_name(prefix, "prefix", OP_ID_BYTES_MAX),
        "labels": check_labels,
        "error": lambda error: check_name(error, "error", REASON_BYTES_MAX).casefold(),
        "group": _check_group,
        "parent": _check_parent,
    }
    for name in filters.keys() - checks.keys():
        raise TypeError(f"unknown filter {name!r}; use one of: {', '.join(checks)}")
    return {name: checks[name](value) for name, value in filters.items() if value is not None}


class JobPage(msgspec.Struct, _Response, frozen=True):
    """One page of jobs, as `Admin.jobs` returns it.

    Attributes:
        jobs: The jobs on this page.
        next: Pass it to `Admin.jobs` as `after` to get the next page. It is `None` on the last page.
    """

    jobs: list[JobInfo]
    next: str | None


def check_id(op_id: object) -> str:
    """Return a valid ID of a job."""
    return check_name(op_id, "id", OP_ID_BYTES_MAX)


def _check_group(group: Any) -> str:
    if not (isinstance(group, str) and GROUP_ID.fullmatch(group)):
        raise ValueError(f"group must be the ID of a group of failed jobs, as `journal status` shows it, not {group!r}")
    return group


def _check_parent(parent: Any) -> JobName:
    match parent:
        case JobName():
            return parent
        case (handler, op_id):
            return JobName(check_name(handler, "the parent's handler", STREAM_BYTES_MAX), check_id(op_id))
    raise TypeError(f"parent must be a pair (handler, id), not {parent!r}")


def job_page(reader: Store, selection: JobSelection, after: Any, limit: Any) -> JobPage:
    """Return one page of the selected jobs. See `Admin.jobs`."""
    check_int(limit, "limit", 1)
    jobs: list[JobInfo] = []
    last = None if after is None else _parse_place(after)
    for examined, (place, row) in enumerate(_candidates(reader, selection, last, min(limit + 1, PAGE_RECORDS))):
        match = row if row and selection.matches(row.record) else None
        overflows_page = match is not None and len(jobs) == limit
        if last and (overflows_page or examined >= max(limit, EXAMINED_JOBS_MAX)):
            return JobPage(jobs, f"{last[0].hex()}:{last[1]}")
        if match:
            jobs.append(observed_info(reader, match))
        last = place
    return JobPage(jobs, None)


def _parse_place(after: Any) -> Place:
    sort_key, separator, handler = str(after).partition(":")
    if separator and re.fullmatch(r"([0-9a-f]{2}){8,512}", sort_key):
        return bytes.fromhex(sort_key), handler
    raise ValueError(f"after must be the 'next' value of an earlier page, not {after!r}")


def matching(reader: Reader, selection: JobSelection, *, oldest_first: bool = False) -> Iterator[Row[JobRecord]]:
    """Yield all selected jobs in the order of `Admin.jobs`. `oldest_first` is for the filters of `App.jobs`."""
    found = _candidates(reader, selection, None, PAGE_RECORDS, oldest_first=oldest_first)
    return (row for _, row in found if row and selection.matches(row.record))


def _candidates(
    reader: Reader, selection: JobSelection, after: Place | None, page: int, *, oldest_first: bool = False
) -> Iterator[Found]:
    """Yield the jobs of the index that is likely to have the fewest, starting behind `after`."""
    sort_key = after[0] if after else b""
    if selection.op_id is not None:
        rows = reading.find_jobs(reader, [JobName(handler, selection.op_id) for handler in selection.handlers])
        return _merged([sorted(filter(None, rows), key=_place_of, reverse=True)], after)
    if selection.error or selection.group:
        return _merged([_failing(reader, sort_key, page)], after)
    if selection.parent is not None:
        prefix = keys.CHILDREN + selection.parent
        children = scan_valid(reader, prefix + sort_key, prefix_end(prefix), page)
        return _jobs_of(reader, selection, children, len(prefix), after, page)
    if list(selection.statuses) not in (["parked"], ["running"]):
        if selection.labels:
            prefix = _rarest_label(reader, selection.labels)
            labelled = _back_from(reader, prefix, sort_key, page)
            if oldest_first:
                labelled = scan_valid(reader, prefix, prefix_end(prefix), page)
            return _jobs_of(reader, selection, labelled, len(prefix), after, page)
        if selection.prefix and (by_id := _with_prefix(reader, selection, selection.prefix, after, page)):
            return by_id
    if oldest_first:
        return ((_place_of(row), row) for row in reading.list_jobs(reader, selection.handler, selection.statuses))
    sources = []
    for name, saved in selection.handlers.items():
        if "pending" in selection.statuses or "waiting" in selection.statuses:
            sources.append(_backlog(reader, name, saved.stream, sort_key, page))
        sources += [
            _back_from(reader, keys.status_prefix(status, name), sort_key, page) for status in selection.statuses
        ]
    return _merged(sources, after)


def _back_from(reader: Reader, prefix: bytes, sort_key: bytes, page: int) -> Iterator[Row]:
    """Yield the rows with a prefix in descending order, starting with those whose keys continue with `sort_key`."""
    return scan_valid_back(reader, prefix, prefix_end(prefix + sort_key), page)


# Indexes in the order of submission. Each is read from the position in `sort_key`, newest first.


def _merged(sources: Iterable[Iterable[Row[JobRecord]]], after: Place | None) -> Iterator[Found]:
    rows = heapq.merge(*sources, key=_place_of, reverse=True)
    return ((_place_of(row), row) for row in rows if after is None or _place_of(row) < after)


def _place_of(row: Row[JobRecord]) -> Place:
    return pack_u64(row.record.event_position), row.record.handler


def _failing(reader: Reader, sort_key: bytes, page: int) -> Iterator[Row[JobRecord]]:
    """Yield the jobs that have an error. The index sorts the handlers of an event by the length of their names."""
    for _, rows in groupby(_back_from(reader, keys.FAILING, sort_key, page), key=lambda row: row.record.event_position):
        yield from sorted(rows, key=_place_of, reverse=True)


def _backlog(reader: Reader, handler: str, stream: str, sort_key: bytes, page: int) -> Iterator[Row[JobRecord]]:
    """Yield the jobs that have no record. Pages grow from `page` events, because any number may have a record."""
    oldest = next(reading.unrecorded_jobs(reader, handler, stream, 1), None)
    through = int.from_bytes(sort_key) or store.TIME_MAX
    while oldest and oldest.record.event_position <= through:
        after = reader.last_operation(stream, through, skip=page)
        yield from reversed(list(reading.unrecorded_jobs(reader, handler, stream, page, after, through)))
        through, page = after, PAGE_RECORDS


# Indexes of events and labels


def _with_prefix(
    reader: Reader, selection: JobSelection, prefix: str, after: Place | None, page: int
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


def _rarest_label(reader: Reader, labels: Labels) -> bytes:
    """Return the prefix of the rows of the label that has the fewest jobs, counting up to one page."""
    prefixes = [keys.label_prefix(*label) for label in labels]
    if len(prefixes) > 1:
        prefixes.sort(key=lambda prefix: len(first_rows(reader, prefix, PAGE_RECORDS)))
    return prefixes[0]


def _jobs_of(
    reader: Reader, selection: JobSelection, rows: Iterable[Row], prefix_bytes: int, after: Place | None, page: int
) -> Iterator[Found]:
    """Yield the jobs that the rows of events, submissions or labels refer to. `rows` may start with `after`."""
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


def _names_in(row: Row[Any], sort_key: bytes, handlers: dict[str, HandlerRow]) -> dict[Place, JobName | None]:
    """Return the jobs that a row may stand for. A tombstone gets a place too, so that a page counts it as read."""
    record = row.record
    if isinstance(record, TombstoneRecord):
        return {(sort_key, ""): None}
    return {
        (sort_key, handler): JobName(handler, record.op_id, record.epoch, record.stream)
        for handler, saved in handlers.items()
        if saved.stream == record.stream and getattr(record, "handler", handler) == handler
    }


def label_names(reader: Reader) -> list[str]:
    """Return the names of the labels of one page of jobs. The keys are digests, so that is a random sample."""
    return sorted({name for row in first_rows(reader, keys.LABELS, PAGE_RECORDS) for name, _ in row.record.labels})
