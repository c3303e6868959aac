"""Reading jobs. These functions need a `Reader` and no application code.

A job exists as soon as its operation does, but has no record until a worker first sees it or it is cancelled. Such jobs
form the *backlog*, after the handler's saved cursor. Each is represented by a pending `Row` at position 0.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from typing import Any, Final

from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._core.log.schemas import decode_envelope
from journal._core.log.streams import epoch_of, read_epoch
from journal._records import (
    STATUSES,
    UNFINISHED,
    CursorRow,
    EffectEntry,
    HandlerRow,
    JobRecord,
    StepRecord,
    WorkerRow,
)
from journal._store import (
    CALLERS,
    CALLS,
    CURSORS,
    EPOCHS,
    HANDLERS,
    JOB_STATUSES,
    JOBS,
    PAGE_RECORDS,
    WORKERS,
    Reader,
    Row,
    Store,
    callee_key,
    checked,
    decode_row,
    identity_key,
    job_key,
    name_key,
    prefix_end,
    scan_all,
    scan_valid,
)
from journal.errors import InvalidCompactionError, JobConflictError, JobNotFoundError
from journal.values import JobInfo

CURSOR_PREFIX: Final = "handler:"
"""Precedes a handler's name in the name of its saved cursor."""


def key_of(job: JobRecord) -> bytes:
    """Return a job's `job_key`."""
    return job_key(job.handler, job.operation)


def handler_cursor_key(handler: str) -> bytes:
    """Return the row key of a handler's saved cursor."""
    return CURSORS + (CURSOR_PREFIX + handler).encode()


def read_handlers(reader: Reader) -> dict[str, HandlerRow]:
    """Read the saved handlers, by name."""
    return {row.key[1:].decode(): decode_row(row, HandlerRow) for row in checked(scan_all(reader, HANDLERS))}


def read_workers(store: Store) -> list[WorkerRow]:
    """Read the background workers whose processes are alive."""
    workers = [decode_row(row, WorkerRow) for row in scan_all(store, WORKERS)]
    return [worker for worker in workers if is_alive(store, worker.owner)]


def is_alive(store: Store, owner: int) -> bool:
    """Return whether an owner has neither ended nor become silent."""
    status = store.owner_status(owner)
    return status is not None and not status.is_silent


def find_job(reader: Reader, handler: str, op_id: str, epoch: int | None = None) -> Row:
    """Read a job, by default in the stream's current epoch. Raise `JobNotFoundError` if there is none."""
    if saved := reader.get([HANDLERS + handler.encode()])[0]:
        source = decode_row(saved, HandlerRow)
        current = read_epoch(reader, source.stream)
        if operation := reader.get([identity_key(source.stream, epoch or current.number, op_id)])[0]:
            if row := reader.get([JOBS + job_key(handler, operation.position)])[0]:
                return row
            if operation.record.payload and operation.position > max(source.start, current.start, current.floor):
                return unrecorded(handler, operation.position, operation.record)
    raise JobNotFoundError(handler, op_id)


def find_job_at(reader: Reader, handler: str, op_id: str, position: int | None, *, retired: bool = False) -> Row:
    """Act like `find_job`, but raise `JobConflictError` if `position` is given and is not the job's last record.

    With `retired`, also find the job of a retired handler. That scans all jobs, since the handler's stream is unknown.
    """
    found = []
    if retired and handler not in read_handlers(reader):
        rows = scan_valid(reader, JOBS, prefix_end(JOBS))
        found = [row for row in rows if (row.record.handler, row.record.op_id) == (handler, op_id)]
    row = found[-1] if found else find_job(reader, handler, op_id)
    if position not in (None, row.position):
        problem = f"it has changed (now at position {row.position}, expected {position}); read it again"
        raise JobConflictError(handler, op_id, problem)
    return row


def find_handler(reader: Reader, name: str) -> HandlerRow:
    """Read a saved handler. Raise `ValueError` if there is none."""
    handlers = read_handlers(reader)
    if name not in handlers:
        raise ValueError(f"unknown handler {name!r}; the journal has: {', '.join(handlers) or 'none'}")
    return handlers[name]


def unrecorded(handler: str, position: int, operation: Any, payload: bytes = b"") -> Row:
    """Return the row that represents a job in the backlog, given its operation and that operation's position."""
    at = operation.at
    job = JobRecord(handler, operation.stream, operation.epoch, operation.op_id, position, at, at)
    return Row(b"", 0, job, payload)


def after_cursor(
    reader: Reader, handler: str, stream: str, page_size: int = PAGE_RECORDS, after: int = 0
) -> Iterator[Row]:
    """Yield the jobs after a handler's cursor and position `after`, in log order.

    A job that has no record yet has its operation's JSON as the row's `value`, which saves a worker from reading it again.
    """
    saved, cursor, epoch_row = reader.get(
        [HANDLERS + handler.encode(), handler_cursor_key(handler), EPOCHS + stream.encode()]
    )
    epoch = epoch_of(epoch_row)
    start = decode_row(saved, HandlerRow).start if saved else 0
    after = max(after, start, epoch.start, epoch.floor, decode_row(cursor, CursorRow).cursor if cursor else 0)
    is_last = saved is None
    while not is_last:
        page = reader.read_operations(stream, after, page_size)
        if operations := list(map(decode_envelope, page.operations)):
            rows = reader.get([JOBS + job_key(handler, operation.position) for operation in operations])
            for operation, row in zip(operations, rows, strict=True):
                if row or not operation.repeated:  # An erased operation gets no new job.
                    yield row or unrecorded(handler, operation.position, operation, bytes(operation.operation))
        after, is_last = page.through, page.is_last


def list_jobs(reader: Reader, handler: str | None = None, statuses: Iterable[str] = STATUSES) -> Iterator[Row]:
    """Yield jobs in log order. A job that changes meanwhile may be missed or appear twice."""
    sources: list[Iterator[Row]] = []
    for name, saved in read_handlers(reader).items():
        for status in statuses if handler in (None, name) else ():
            if status == "pending":
                sources.append(row for row in after_cursor(reader, name, saved.stream) if not row.position)
            sources.append(checked(scan_all(reader, JOB_STATUSES + name_key(status) + name_key(name))))
    yield from heapq.merge(*sources, key=lambda row: row.record.operation)


def first_unfinished(reader: Reader, handler: str, stream: str) -> int | None:
    """Return the position of the operation of a handler's oldest unfinished job."""
    backlog = next((row for row in after_cursor(reader, handler, stream, 1) if not row.position), None)
    positions = [backlog.record.operation] if backlog else []
    for status in UNFINISHED * 2:  # The second pass finds a job whose status changed during the first.
        prefix = JOB_STATUSES + name_key(status) + name_key(handler)
        positions += [int.from_bytes(row.key[-8:]) for row in reader.scan(prefix, prefix_end(prefix), 1)]
    return min(positions, default=None)


def check_finished(reader: Reader, stream: str, through: int) -> None:
    """Raise `InvalidCompactionError` if an unfinished job needs an operation at or before a position."""
    for name, saved in read_handlers(reader).items():
        if saved.stream == stream and (first := first_unfinished(reader, name, stream)) and first <= through:
            reason = f"handler {name!r} has an unfinished job for position {first}; let it finish or cancel it"
            raise InvalidCompactionError(stream, reason, CURSOR_PREFIX + name)


def read_payload(reader: Reader, job: JobRecord) -> bytes:
    """Read a job's operation as JSON. It is empty after compaction."""
    (row,) = reader.get([identity_key(job.stream, job.epoch, job.op_id)])
    return row.record.payload if row else b""


def read_calls(reader: Reader, job: JobRecord) -> list[Row]:
    """Read the `CallRecord` of each effect, step and wait of a job, in no particular order."""
    return list(checked(scan_all(reader, CALLS + key_of(job))))


def read_callers(reader: Reader, kind: str, encoded_key: bytes) -> Iterator[Row]:
    """Yield the `CallRecord` of the direct call and of each job that used an effect or step."""
    return checked(scan_all(reader, CALLERS + callee_key(kind, encoded_key)))


def is_needed(reader: Reader, record: EffectEntry | StepRecord) -> bool:
    """Return whether an unfinished job will replay an effect or step."""
    calls = read_callers(reader, "step" if isinstance(record, StepRecord) else "effect", record.key)
    jobs = (reader.get([JOBS + call.record.job])[0] for call in calls)
    return any(job and job.record.status in UNFINISHED for job in jobs)


def info_of(row: Row) -> JobInfo:
    """Return the public form of a job, with its result as plain JSON."""
    job: JobRecord = row.record
    return JobInfo(
        handler=job.handler,
        id=job.op_id,
        status=job.status,
        reason=job.reason,
        error=job.error,
        result=decode_json(job.result) if job.result else None,
        due_at=job.due_at or None,
        key=decode_key(job.effect) if job.effect else None,
        wait=job.wait,
        failures=job.failures,
        stream=job.stream,
        epoch=job.epoch,
        submitted_at=job.submitted_at,
        updated_at=job.at,
        operation_position=job.operation,
        position=row.position,
    )
