"""Reading jobs. These functions need a `Reader` and no application code.

A job exists as soon as its input does, but has no record until a worker first sees it or it is cancelled. Such jobs
form the *backlog*, after the handler's saved cursor. Each is represented by a `Row` at position 0.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any

import msgspec

from journal import _store as store
from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._core import tombstones
from journal._core.effects.ledger import row_keys
from journal._core.effects.steps import step_row_keys
from journal._core.log.cursors import HANDLER_PREFIX
from journal._core.log.schemas import decode_envelope
from journal._core.log.streams import FIRST_EPOCH, epoch_of, read_epoch
from journal._core.rows import KEYS_PER_READ, all_rows, get_all
from journal._format import job_index as keys, records
from journal._format.job_index import JOBS, job_key, key_of
from journal._format.records import CallRecord, HandlerRow, JobRecord, JobStatus
from journal._store import PAGE_RECORDS, Reader, Row, Store, decode_row
from journal._support.marks import mark_misuse
from journal.errors import JobConflictError, JobNotFoundError
from journal.values import JobInfo

Find = Callable[[Reader], Row[JobRecord]]
"""Reads the job to change, like `find_job`. It may raise to reject the change."""


class JobName(msgspec.Struct, frozen=True):
    """Identifies a job for `find_jobs`.

    Attributes:
        epoch: `None` for the stream's current epoch.
        stream: The handler's stream if the caller knows it, which saves two reads.
    """

    handler: str
    op_id: str
    epoch: int | None = None
    stream: str | None = None


class BacklogPage(msgspec.Struct, frozen=True):
    """Jobs after a handler's cursor, in log order. One without a record has its input's JSON as the row's `value`.

    Attributes:
        cursor: The handler's saved cursor.
        through: The position after which the next page starts.
    """

    jobs: list[Row[JobRecord]]
    cursor: int
    through: int
    is_last: bool


def handler_cursor_key(handler: str) -> bytes:
    """Return the row key of a handler's saved cursor."""
    return store.CURSORS + (HANDLER_PREFIX + handler).encode()


def read_wake_times(reader: Reader, handlers: Collection[str], since: int = 0) -> dict[str, int]:
    """Read when the first job of each handler in `SLEEPERS` is due, if it has one. Times before `since` are skipped."""
    prefixes = map(keys.sleepers_prefix, handlers)
    found = reader.locate([(prefix + store.pack_u64(since), store.prefix_end(prefix)) for prefix in prefixes], 1)
    return {name: keys.wake_time(key) for name, first in zip(handlers, found, strict=True) for key in first}


def read_handlers(reader: Reader) -> dict[str, HandlerRow]:
    """Read the saved handlers, by name."""
    return {row.key[1:].decode(): decode_row(row, HandlerRow) for row in all_rows(reader, store.HANDLERS)}


def find_handler(reader: Reader, name: str) -> HandlerRow:
    """Read a saved handler. Raise `ValueError` if there is none."""
    handlers = read_handlers(reader)
    check_saved("handler", name, handlers)
    return handlers[name]


def check_saved(kind: str, name: str, saved: Collection[str]) -> None:
    """Raise `ValueError` unless the name of a handler, effect or schedule is among the `saved` ones."""
    if name not in saved:
        raise ValueError(f"unknown {kind} {name!r}; the journal has: {', '.join(saved) or 'none'}")


def read_listed_workers(reader: Reader) -> dict[int, records.WorkerRow]:
    """Read the background workers by ID, including those whose processes have ended."""
    rows = store.scan_all(reader, store.WORKERS)
    return {int.from_bytes(row.key[1:]): decode_row(row, records.WorkerRow) for row in rows}


def read_workers(source: Store) -> dict[int, records.WorkerRow]:
    """Read the background workers whose processes are alive, by ID."""
    listed = read_listed_workers(source)
    dead = dead_among(source, {row.owner for row in listed.values()})
    return {number: row for number, row in listed.items() if row.owner not in dead}


def observed_info(source: Store, row: Row[JobRecord]) -> JobInfo:
    """Act like `info_of`, but give the reason `abandoned` to a running job whose process has ended or is silent."""
    info = info_of(row)
    if info.status == "running" and not is_alive(source, row.record.owner):
        return msgspec.structs.replace(info, reason="abandoned")
    return info


def is_alive(source: Store, owner: int) -> bool:
    """Return whether an owner has neither ended nor become silent."""
    return not dead_among(source, [owner])


def dead_among(source: Store, owners: Collection[int]) -> set[int]:
    """Return the owners that have ended or become silent."""
    return {owner for owner, status in source.owner_statuses(owners).items() if status is None or status.is_silent}


def find_jobs(reader: Reader, names: Sequence[JobName]) -> list[Row[JobRecord] | None]:
    """Read each job, or `None` if it does not exist. The number of reads does not depend on the number of jobs."""
    return [row if row and not row.record.is_expired else None for row in _find_jobs(reader, names)]


def read_again(reader: Reader, job: JobRecord) -> Row[JobRecord] | None:
    """Read the current state of a job, or `None` if it no longer exists."""
    return find_jobs(reader, [JobName(job.handler, job.op_id, job.epoch, job.stream)])[0]


def require_jobs(reader: Reader, names: Sequence[JobName], *, allow_expired: bool = False) -> list[Row[JobRecord]]:
    """Act like `find_jobs`, but raise `JobNotFoundError` if a job does not exist."""
    rows = []
    for name, row in zip(names, _find_jobs(reader, names), strict=True):
        if row is None:
            raise JobNotFoundError(name.handler, name.op_id)
        if row.record.is_expired and not allow_expired:
            raise mark_misuse(JobNotFoundError(name.handler, name.op_id, "expired"))
        rows.append(row)
    return rows


def _find_jobs(reader: Reader, names: Sequence[JobName]) -> list[Row[JobRecord] | None]:
    """Act like `find_jobs`, but return a record with `is_expired` for a job that retention has deleted.

    Each read needs the result of the one before: the handlers, their streams' epochs, the inputs, and the jobs'
    records.
    If `_likely_keys` guesses right, the first read also serves the next two.
    """
    found = get_all(reader, _likely_keys(names))

    def load(wanted: Iterable[bytes]) -> None:
        found.update(get_all(reader, [key for key in wanted if key not in found]))

    handlers = {}
    for handler in {name.handler for name in names}:
        if saved := found[store.HANDLERS + handler.encode()]:
            handlers[handler] = decode_row(saved, HandlerRow)
    load(store.EPOCHS + saved.stream.encode() for saved in handlers.values())
    epochs = {name: epoch_of(found[store.EPOCHS + saved.stream.encode()]) for name, saved in handlers.items()}

    wanted = {}
    for name in names:
        if name.handler in handlers:
            epoch = name.epoch or epochs[name.handler].number
            wanted[name] = _operation_keys(name.handler, handlers[name.handler].stream, epoch, name.op_id)
    load(chain.from_iterable(wanted.values()))

    record_keys = {}
    input_keys = []
    for name, (input_key, _, _) in wanted.items():
        if input_row := found[input_key]:
            record_keys[name] = JOBS + job_key(name.handler, input_row.position)
            input_keys.append(input_row.key)
    # The inputs are read again, so that a job that retention has just deleted does not look new.
    found.update(get_all(reader, [*record_keys.values(), *input_keys]))

    jobs: dict[JobName, Row[JobRecord] | None] = {}
    for name, record_key in record_keys.items():
        if row := found[record_key]:
            jobs[name] = row
            continue
        current = epochs[name.handler]
        start = max(handlers[name.handler].start, current.start, current.floor)
        input_row, submission, labels = (found[key] for key in wanted[name])
        jobs[name] = _job_without_record(name.handler, start, input_row, submission, labels)
    return [jobs.get(name) for name in names]


def _likely_keys(names: Sequence[JobName]) -> list[bytes]:
    """Return the keys of the jobs' handlers. If a job's stream is known, add those of its epoch and likely input."""
    likely = [store.HANDLERS + name.handler.encode() for name in names]
    for name in names:
        if name.stream is not None:
            likely.append(store.EPOCHS + name.stream.encode())
            likely += _operation_keys(name.handler, name.stream, name.epoch or FIRST_EPOCH.number, name.op_id)
    return likely


def _job_without_record(
    handler: str,
    start: int,
    input_row: Row[Any] | None,
    submission: Row[records.SubmissionRecord] | None,
    labels: Row[records.LabelRecord] | None,
) -> Row[JobRecord] | None:
    """Return the new or expired job of an input, if it has one. Only inputs after the position `start` get new jobs."""
    if input_row is None:  # It was deleted between the reads.
        return None
    if isinstance(input_row.record, records.TombstoneRecord):
        job = unrecorded_job(handler, 0, tombstones.operation_of(input_row).record)
        return Row(b"", 0, msgspec.structs.replace(job, is_expired=True))
    if input_row.position > start and input_row.record.payload:  # An erased input gets no new job.
        job = unrecorded_job(handler, input_row.position, input_row.record, submission, labels)
        return Row(b"", 0, job, input_row.record.payload)
    return None


def _operation_keys(handler: str, stream: str, epoch: int, op_id: str) -> tuple[bytes, bytes, bytes]:
    """Return the keys of the input, the `SubmissionRecord` and the `LabelRecord` of a job."""
    identity = (stream, epoch, op_id)
    return store.identity_key(*identity), keys.submission_key(*identity), keys.labels_key(handler, *identity)


def unrecorded_job(
    handler: str,
    position: int,
    operation: Any,
    submission: Row[records.SubmissionRecord] | None = None,
    labels: Row[records.LabelRecord] | None = None,
) -> JobRecord:
    """Return the state of a job that has no record. `operation` is its input, which is at `position`."""
    job = JobRecord(
        handler=handler,
        stream=operation.stream,
        epoch=operation.epoch,
        op_id=operation.op_id,
        event_position=position,
        submitted_at=operation.at,
        at=operation.at,
        is_new=True,
        is_unprepared=True,
        labels=labels.record.labels if labels else (),
    )
    if submission is None:
        return job
    source = submission.record
    job = msgspec.structs.replace(
        job,
        parent=source.parent,
        parent_id=source.parent_id,
        root=source.root,
        not_before=source.not_before,
        in_reaction=source.in_reaction,
        family=source.family,
    )
    if source.not_before > records.ELAPSED_DELAY:
        return msgspec.structs.replace(job, status="waiting", reason="delay", due_at=source.not_before)
    return job


def find_job(reader: Reader, name: JobName) -> Row[JobRecord]:
    """Read a job. Raise `JobNotFoundError` if there is none."""
    return require_jobs(reader, [name])[0]


def find_job_at(reader: Reader, name: JobName, position: int | None, *, retired: bool = False) -> Row[JobRecord]:
    """Act like `find_job`, but raise `JobConflictError` if `position` is given and is not the job's last record.

    With `retired`, also find the job of a retired handler. That scans all jobs, since the handler's stream is unknown.
    """
    found = []
    if retired and name.handler not in read_handlers(reader):
        rows = store.scan_valid(reader, JOBS, store.prefix_end(JOBS))
        found = [row for row in rows if (row.record.handler, row.record.op_id) == (name.handler, name.op_id)]
    row = found[-1] if found else find_job(reader, name)
    if position not in (None, row.position):
        problem = f"it has changed (now at position {row.position}, expected {position}); read it again"
        raise JobConflictError(name.handler, name.op_id, problem)
    return row


def read_backlog(
    reader: Reader,
    handler: str,
    stream: str,
    limit: int,
    after: int = 0,
    *,
    may_omit: bool = True,
    likely_cursor: int = 0,
) -> BacklogPage:
    """Read the jobs of up to `limit` inputs after a handler's cursor and position `after`.

    With `may_omit`, a row may lack a large payload, which `read_payloads` then reads. If `likely_cursor` is the
    handler's cursor, that saves a round trip.
    """
    wanted = [store.HANDLERS + handler.encode(), handler_cursor_key(handler), store.EPOCHS + stream.encode()]
    if likely_cursor:
        reader = store.read_ahead(
            reader,
            lambda each: each.get(wanted),
            lambda each: each.read_operations(stream, max(after, likely_cursor), limit, may_omit=may_omit),
        )
    saved, cursor_row, epoch_row = reader.get(wanted)
    if saved is None:
        return BacklogPage([], 0, 0, is_last=True)
    cursor = decode_row(cursor_row, records.CursorRow).cursor if cursor_row else 0
    epoch = epoch_of(epoch_row)
    after = max(after, cursor, decode_row(saved, HandlerRow).start, epoch.start, epoch.floor)
    page = reader.read_operations(stream, after, limit, may_omit=may_omit)
    operations = list(map(decode_envelope, page.operations))

    wanted = []
    for operation in operations:
        identity = (stream, operation.epoch, operation.op_id)
        wanted.append(JOBS + job_key(handler, operation.position))
        wanted += (keys.submission_key(*identity), keys.labels_key(handler, *identity))
    rows = reader.get(wanted) if wanted else []

    jobs = []
    for index, operation in enumerate(operations):
        row, submission, labels = rows[3 * index : 3 * index + 3]
        if row is not None:
            jobs.append(row)
        elif operation.position in page.omitted:
            jobs.append(Row(b"", 0, unrecorded_job(handler, operation.position, operation, submission, labels)))
        elif not operation.repeated:  # An erased input gets no new job.
            job = unrecorded_job(handler, operation.position, operation, submission, labels)
            jobs.append(Row(b"", 0, job, bytes(operation.data)))
    return BacklogPage(jobs, cursor, page.through, page.is_last)


def unrecorded_jobs(
    reader: Reader, handler: str, stream: str, page_size: int = PAGE_RECORDS, after: int = 0, through: float = math.inf
) -> Iterator[Row[JobRecord]]:
    """Yield a handler's jobs that have no record, in log order. Pages grow from `page_size` while they have none."""
    while True:
        page = read_backlog(reader, handler, stream, page_size, after)
        jobs = [row for row in page.jobs if not row.position and row.record.event_position <= through]
        yield from jobs
        if page.is_last or page.through >= through:
            return
        after = page.through
        if not jobs:
            page_size = max(page_size, PAGE_RECORDS)


def list_jobs(
    reader: Reader, handler: str | None = None, statuses: Collection[JobStatus] = records.STATUSES
) -> Iterator[Row[JobRecord]]:
    """Yield jobs in log order. A job that changes meanwhile may be missed or appear twice."""
    sources: list[Iterator[Row[JobRecord]]] = []
    for name, saved in read_handlers(reader).items():
        if handler not in (None, name):
            continue
        if "pending" in statuses or "waiting" in statuses:
            backlog = unrecorded_jobs(reader, name, saved.stream)
            sources.append(row for row in backlog if row.record.status in statuses)
        sources += [store.checked(store.scan_all(reader, keys.status_prefix(status, name))) for status in statuses]
    yield from heapq.merge(*sources, key=lambda row: row.record.event_position)


def children_of(reader: Reader, parent: bytes) -> Iterator[Row[JobRecord]]:
    """Yield the jobs that the job with the `job_key` `parent` has submitted, in the order of their submission.

    They include the descendants for which it is the nearest ancestor that retention has kept.
    """
    handlers = {saved.stream: name for name, saved in read_handlers(reader).items()}
    submissions = store.checked(store.scan_all(reader, keys.CHILDREN + parent))
    while page := [row.record for row in islice(submissions, PAGE_RECORDS)]:
        names = [
            JobName(handlers[submission.stream], submission.op_id, submission.epoch, submission.stream)
            for submission in page
            if submission.stream in handlers
        ]
        yield from filter(None, find_jobs(reader, names))


def descendants_of(reader: Reader, root: JobRecord) -> Iterator[JobRecord]:
    """Yield the descendants of a job that retention has kept, each before its own."""
    levels = [children_of(reader, key_of(root))]
    while levels:
        if row := next(levels[-1], None):
            yield row.record
            levels.append(children_of(reader, key_of(row.record)))
        else:
            levels.pop()


def read_ancestor(reader: Reader, job: JobRecord) -> JobRecord | None:
    """Read a job's parent or, if retention has deleted that, the nearest ancestor that it has kept."""
    parent, submission = reader.get([JOBS + job.parent, keys.submission_key(job.stream, job.epoch, job.op_id)])
    if submission is not None and submission.record.ancestor:
        (parent,) = reader.get([JOBS + submission.record.ancestor])
    if parent is None or parent.record.is_expired:
        return None
    ancestor: JobRecord = parent.record
    return ancestor


def backlog_keys(handler: str, stream: str) -> tuple[bytes, bytes]:
    """Return the keys of the rows that `has_backlog` compares."""
    return store.STREAMS + stream.encode(), handler_cursor_key(handler)


def has_backlog(stream_row: Row[Any] | None, cursor_row: Row[Any] | None) -> bool:
    """Return whether a stream has jobs after a handler's cursor."""
    if stream_row is None or not int.from_bytes(stream_row.value):
        return False
    return cursor_row is None or stream_row.position > decode_row(cursor_row, records.CursorRow).cursor


def first_unfinished(reader: Reader, streams: dict[str, str]) -> dict[str, int]:
    """Return the position of the input of each handler's oldest unfinished job, if it has one.

    `streams` maps the handlers to their streams. Handlers with few unfinished jobs share one read. Outside a
    `Decision`, a job that changes meanwhile may be missed.
    """
    positions: dict[str, list[int]] = {name: [] for name in streams}
    ends = get_all(reader, [key for name, stream in streams.items() for key in backlog_keys(name, stream)])
    for name, stream in streams.items():
        if has_backlog(*map(ends.get, backlog_keys(name, stream))):
            positions[name] += [
                row.record.event_position for row in islice(unrecorded_jobs(reader, name, stream, 1), 1)
            ]
    for status in records.UNFINISHED:
        start = prefix = keys.JOB_STATUSES + keys.name_key(status)
        limit = 1
        while rows := reader.scan(start, store.prefix_end(prefix), limit):
            limit = min(16 * limit, PAGE_RECORDS)
            for row in rows:  # A corrupt job is unfinished too.
                name = row.key[len(prefix) + 1 : -8].decode(errors="replace")
                positions.get(name, []).append(int.from_bytes(row.key[-8:]))
            last = rows[-1].key
            start = max(store.prefix_end(last[:-8] or prefix), last + b"\x00")  # Skip the rest of that handler.
    return {name: min(found) for name, found in positions.items() if found}


def finished_through(reader: Reader, streams: dict[str, str]) -> int:
    """Return a position through which all jobs of some handlers are finished, even while other workers change them."""
    head = after = reader.head()
    positions = [head + 1, *first_unfinished(reader, streams).values()]
    end = reader.head()
    while after < end and (rows := reader.read_log(after, PAGE_RECORDS)):
        jobs = (row.record for row in rows if isinstance(row.record, JobRecord))
        positions += [job.event_position for job in jobs if job.handler in streams and job.status in records.UNFINISHED]
        after = rows[-1].position
    return min(positions) - 1


def read_payloads(reader: Reader, jobs: Sequence[Row[JobRecord]]) -> list[bytes]:
    """Return the input of each job as JSON, reading only those that the rows lack. It is empty after compaction."""
    wanted = [store.identity_key(row.record.stream, row.record.epoch, row.record.op_id) for row in jobs]
    found = get_all(reader, [key for key, row in zip(wanted, jobs, strict=True) if not row.value])
    payloads = []
    for key, row in zip(wanted, jobs, strict=True):
        operation = found.get(key)
        payloads.append(tombstones.operation_of(operation).record.payload if operation else row.value)
    return payloads


def read_identities(reader: Reader, stream: str, op_ids: Iterable[str]) -> dict[str, Row[Any]]:
    """Read the input or the tombstone of each ID that has one in the stream's current epoch."""
    epoch = read_epoch(reader, stream).number
    wanted = {op_id: store.identity_key(stream, epoch, op_id) for op_id in op_ids}
    found = get_all(reader, wanted.values())
    return {op_id: row for op_id, key in wanted.items() if (row := found[key])}


def read_calls(reader: Reader, job: JobRecord) -> list[Row[CallRecord]]:
    """Read the `CallRecord` of each call of a job, in no particular order."""
    prefix = keys.CALLS + key_of(job)
    return list(store.checked(store.scan_range(reader, prefix, store.prefix_end(prefix), KEYS_PER_READ)))


def call_pages(reader: Reader, job_keys: Iterable[bytes]) -> Iterator[list[CallRecord]]:
    """Yield the calls of a page of jobs, in no particular order. Jobs with few calls share their reads."""
    prefixes = [keys.CALLS + key for key in job_keys]
    ranges = [(prefix, store.prefix_end(prefix)) for prefix in prefixes]
    shared: list[bytes] = []
    for (start, end), located in zip(ranges, reader.locate(ranges, PAGE_RECORDS), strict=True):
        if len(located) < PAGE_RECORDS:
            shared += located
        else:  # The job may have more calls than were located.
            yield [row.record for row in store.checked(store.scan_range(reader, start, end, KEYS_PER_READ))]
    for offset in range(0, len(shared), KEYS_PER_READ):
        yield [row.record for row in reader.get(shared[offset : offset + KEYS_PER_READ]) if row]


def state_keys(call: CallRecord) -> tuple[bytes, ...]:
    """Return the keys of the rows of which an effect or step has at most one. The first is that of its result."""
    if call.kind == "effect":
        return row_keys(call.key)
    return step_row_keys(call.key)


def read_callers(reader: Reader, kind: str, encoded_key: bytes) -> Iterator[Row[CallRecord]]:
    """Yield the `CallRecord` of the direct call and of each job that used an effect or step, or waited for a job."""
    return store.checked(store.scan_all(reader, keys.CALLERS + keys.callee_key(kind, encoded_key)))


def read_waiters(reader: Reader, topic: bytes) -> list[Row[JobRecord]]:
    """Read the jobs that wait for a topic."""
    return all_rows(reader, keys.waiters_prefix(topic))


def info_of(row: Row[JobRecord]) -> JobInfo:
    """Return the public form of a job, with its result as plain JSON."""
    job = row.record
    return JobInfo(
        handler=job.handler,
        id=job.op_id,
        status=job.status,
        reason=job.reason,
        error=job.error,
        result=decode_json(job.result) if job.result else None,
        due_at=job.due_at if job.status == "waiting" else None,
        key=decode_key(job.effect) if job.effect else None,
        wait=job.wait,
        failures=job.failures,
        stream=job.stream,
        epoch=job.epoch,
        submitted_at=job.submitted_at,
        updated_at=job.at,
        event_position=job.event_position,
        position=row.position,
        labels=dict(job.labels),
        parent=(keys.split_job_key(job.parent)[0], job.parent_id) if job.parent else None,
        worker=job.worker if job.status == "running" else None,
        is_cancelling=job.cancellation is not None and job.status in records.UNFINISHED,
    )
