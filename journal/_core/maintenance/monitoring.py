"""The queries behind `Admin`. Except for `timeline`, none reads more than a bounded number of finished jobs."""

from __future__ import annotations

import contextlib
import heapq
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import chain, islice
from typing import Any, Final

from journal._codec.keys import decode_key, encode_key, encode_prefix, has_prefix
from journal._codec.payloads import decode_json
from journal._core.effects import reading as effect_reading
from journal._core.effects.ledger import is_open, read_effect, read_state, record_of
from journal._core.jobs import reading as job_reading
from journal._core.jobs.changes import is_repeated_by_job, is_resend_due, is_resendable, newest_first
from journal._core.jobs.reading import after_cursor, find_job, info_of, read_handlers
from journal._core.log.reading import envelopes
from journal._core.log.streams import read_stream
from journal._core.maintenance.entries import log_entry
from journal._core.validation import check_int
from journal._records import (
    ERASED,
    INTENT,
    STATUSES,
    UNCERTAIN,
    UNFINISHED,
    VIA_RECONCILE,
    CallRecord,
    HandlerRow,
    OutboxRow,
)
from journal._store import (
    BLOCKED,
    DUE,
    EFFECTS,
    EVENTS,
    FINISH_TIMES,
    JOB_STATUSES,
    JOBS,
    OPEN,
    OUTBOX,
    PAGE_RECORDS,
    REFUSED,
    STEPS,
    STREAMS,
    TIME_MAX,
    UNRESOLVED,
    Reader,
    Row,
    Store,
    checked,
    decode_row,
    identity_key,
    name_key,
    pack_u64,
    prefix_end,
    read_restored,
    scan_all,
    scan_valid,
    shorten,
    superseded,
)
from journal.errors import JobNotFoundError
from journal.values import Activity, EffectDetail, HandlerStatus, JobDetail, JobPage, LogEntry, Status, WorkerInfo

ACTIVITY_JOBS_MAX: Final = 1_000
"""`activity` reads at most this many finished jobs, and this many operations of each stream."""
_CALLERS_MAX: Final = 20
"""The maximum number of jobs shown for one effect. Any number of jobs may share a key."""


def status(store: Any, now: int) -> Status:
    """Return the backlog, the workers and the counts that need an operator. See `Admin.status`."""
    head, restored = store.head(), read_restored(store)
    workers = [
        WorkerInfo(w.host, w.pid, w.started_at, w.concurrency, w.handlers) for w in job_reading.read_workers(store)
    ]
    handlers = [_handler_status(store, name, saved, now) for name, saved in read_handlers(store).items()]
    counts = {name: sum(getattr(handler, name) for handler in handlers) for name in UNFINISHED}
    phases = [state.record.phase for state in _needing_attention(store)]
    is_unconfirmed = restored is not None and not restored.confirmed_at
    ages = [(now - decode_row(row, OutboxRow).at) / 1e9 for row in islice(_recorded(store, OUTBOX, 1, 0), 1)]
    refused = store.count(REFUSED)
    return Status(
        at=now,
        head=head,
        needs_operator=bool(counts["parked"] or phases or refused or is_unconfirmed),
        backlog_seconds=max([0.0, *ages, *(handler.backlog_seconds for handler in handlers)]),
        uncertain=phases.count(UNCERTAIN),
        stalled=len(phases) - phases.count(UNCERTAIN),
        outbox=store.count(OUTBOX),
        outbox_seconds=max([0.0, *ages]),
        refused=refused,
        restore_unconfirmed=is_unconfirmed,
        handlers=handlers,
        workers=workers,
        **counts,
    )


def _handler_status(store: Any, name: str, saved: HandlerRow, now: int) -> HandlerStatus:
    counts = {status: store.count(_status_prefix(status, name)) for status in UNFINISHED}
    ready_at = [now]
    if first := next(_backlog(store, name, saved.stream, 1, 0), None):
        job = first.record
        (operation,) = store.get([identity_key(job.stream, job.epoch, job.op_id)])
        cancelled = sum(1 for _ in _recorded(store, _status_prefix("cancelled", name), PAGE_RECORDS, job.operation))
        counts["pending"] += read_stream(store, job.stream)[1] - operation.record.sequence + 1 - cancelled
        ready_at.append(job.submitted_at)
    for prefix in (_status_prefix("pending", name), DUE + name_key(name)):
        ready_at += [row.record.due_at or row.record.at for row in islice(_recorded(store, prefix, 1, 0), 1)]
    return HandlerStatus(name, saved.stream, backlog_seconds=(now - min(ready_at)) / 1e9, **counts)


def _status_prefix(status: str, handler: str) -> bytes:
    return JOB_STATUSES + name_key(status) + name_key(handler)


def _recorded(reader: Reader, prefix: bytes, page: int, start: int) -> Iterator[Row]:
    return scan_valid(reader, prefix + pack_u64(start), prefix_end(prefix), page)


def _backlog(reader: Reader, handler: str, stream: str, page: int, start: int) -> Iterator[Row]:
    return (row for row in after_cursor(reader, handler, stream, page, start - 1) if not row.position)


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
                row = find_job(reader, name, op_id)
                sources.append([row] if row.record.status in statuses and row.record.operation < end else [])
            continue
        reads = [partial(_recorded, reader, _status_prefix(each, name)) for each in statuses]
        reads += [partial(_backlog, reader, name, saved.stream)] if "pending" in statuses else []
        sources += [_newest_first(read, end, limit + 1) for read in reads]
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


def attention(store: Store, *, prefix: Any, name: str | None, after: Any, limit: Any) -> list[EffectDetail]:
    """Return the effects that need an operator. See `Admin.attention`."""
    limit = None if limit is None else check_int(limit, "limit", 1)
    start, last = b"" if prefix is None else encode_prefix(prefix), b"" if after is None else encode_key(after)
    states = sorted(_needing_attention(store), key=lambda state: state.record.key)
    found = (
        _effect_detail(store, row) for row in states if row.record.key > last and has_prefix(row.record.key, start)
    )
    return list(islice((effect for effect in found if name in (None, effect.name)), limit))


def _needing_attention(store: Store) -> Iterator[Row]:
    retried = {row.record.effect for row in checked(scan_all(store, BLOCKED)) if row.record.status == "waiting"}
    is_alive = cache(partial(job_reading.is_alive, store))
    for state in checked(chain(scan_all(store, UNRESOLVED), scan_all(store, OPEN))):
        entry = state.record
        is_active = entry.key in retried or (entry.phase is INTENT and is_alive(entry.owner))
        if entry.phase is UNCERTAIN or (not is_active and is_stalled(store, state)):
            yield state


def is_stalled(reader: Reader, state: Row) -> bool:
    """Return whether an unfinished effect needs an operator, because no job or worker will continue it.

    An app's effect that certainly did not happen is not stalled if its caller received that failure.
    """
    calls, jobs = _callers(reader, state.record.key)
    if any(call.due_at is not None for call in calls) or any(
        job.record.status in ("pending", "running", "waiting") for job in jobs
    ):
        return False
    is_unseen = state.record.via is VIA_RECONCILE and any(not call.job for call in calls)
    return not calls or is_unseen or is_open(state) or any(call.resend for call in calls)


def _callers(reader: Reader, encoded_key: bytes) -> tuple[list[CallRecord], list[Row]]:
    rows = list(islice(job_reading.read_callers(reader, "effect", encoded_key), _CALLERS_MAX))
    jobs = reader.get([JOBS + row.record.job for row in rows if row.record.job])
    return [row.record for row in newest_first(rows)], list(filter(None, jobs))


def effect(reader: Reader, key: Any) -> EffectDetail | None:
    """Return an effect's details, or `None` if the key is new. See `Admin.effect`."""
    state = read_state(reader, encode_key(key))
    return _effect_detail(reader, state) if state and record_of(state) else None


def _effect_detail(reader: Reader, state: Row) -> EffectDetail:
    record: Any = record_of(state)
    calls, jobs = _callers(reader, state.record.key)
    position = jobs[0].record.operation if jobs else state.record.operation
    position = position or _operation_in_key(reader, state.record.key)
    operation = reader.read_log(position - 1, 1)[0].record if position else None
    is_held = is_repeated_by_job([job for job in jobs if job.record.effect == state.record.key], calls)
    return EffectDetail(
        record=record,
        name=calls[0].name if calls else None,
        arguments=next((decode_json(call.arguments) for call in calls if call.arguments), None),
        jobs=list(map(info_of, jobs)),
        stream=operation and operation.stream,
        op_id=operation and operation.op_id,
        operation=operation and decode_json(operation.payload or b"null"),
        can_resend=record.phase != "accepted" and (is_held or any(map(is_resendable, calls))),
        is_resend_due=any(is_resend_due(call, state) for call in calls),
    )


def job_detail(reader: Reader, job: Row) -> JobDetail:
    """Return a job with its operation and its calls. See `Admin.job`."""
    (operation,) = checked(reader.read_log(job.record.operation - 1, 1))
    rows = [operation, *read_versions(reader, job), *scan_all(reader, EVENTS + job_reading.key_of(job.record))]
    effects = []
    for call in sorted(job_reading.read_calls(reader, job.record), key=lambda row: row.position):
        outcomes = read_outcomes(reader, call.record.kind, call.record.key)
        rows += read_versions(reader, call) + outcomes
        if call.record.kind == "effect" and outcomes and record_of(outcomes[0]):
            effects.append(_effect_detail(reader, outcomes[0]))
    timeline = [log_entry(row) for row in sorted(rows, key=lambda row: row.position)]
    payload = operation.record.payload
    return JobDetail(info_of(job), decode_json(payload or b"null"), job.record.result == ERASED, effects, timeline)


def timeline(reader: Reader, op_id: str) -> list[LogEntry]:
    """Return the log entries that concern an operation ID. See `Admin.timeline`."""
    rows = []
    for stream in [row.key[1:].decode() for row in checked(scan_all(reader, STREAMS))]:
        if operation := reader.get([identity_key(stream, read_stream(reader, stream)[0].number, op_id)])[0]:
            rows.append(operation)
            for kind, key in linked_outcomes(reader, stream).get(operation.position, ()):
                rows += read_outcomes(reader, kind, key)
    return [log_entry(row) for row in sorted(rows, key=lambda row: row.position)]


def linked_outcomes(reader: Reader, stream: str) -> dict[int, list[tuple[str, bytes]]]:
    """Map each operation's position to `("effect" or "step", encoded key)` pairs. This reads all effects.

    A key belongs to an operation if `recover` ran it for that operation, or if it came from `Committed.effect_key`.
    """
    linked: dict[int, list[tuple[str, bytes]]] = {}
    prefix = encode_prefix((stream,))
    for kind, table in (("effect", OPEN), ("effect", EFFECTS), ("step", STEPS + prefix)):
        for row in checked(scan_all(reader, table)):
            position = getattr(row.record, "operation", 0)
            if not position and has_prefix(row.record.key, prefix):
                position = _operation_in_key(reader, row.record.key)
            if position:
                linked.setdefault(position, []).append((kind, row.record.key))
    return linked


def _operation_in_key(reader: Reader, encoded_key: bytes) -> int:
    """If a key comes from `Committed.effect_key`, return that operation's position. Otherwise return 0."""
    match decode_key(encoded_key):
        case (str(stream), int(epoch), str(op_id), *_):
            (row,) = reader.get([identity_key(stream, epoch, op_id)])
            return row.position if row else 0
    return 0


def read_versions(reader: Reader, row: Row) -> list[Row]:
    """Read a record and those that it superseded, newest first."""
    rows = [row] if row.position else []
    while rows and (position := superseded(rows[-1].position, rows[-1].record)):
        rows += checked(reader.read_log(position - 1, 1))
    return rows


def read_outcomes(reader: Reader, kind: str, encoded_key: bytes) -> list[Row]:
    """Read a step's result or an effect's events, current state first. Return `[]` if `kind` is "wait"."""
    if kind == "step":
        return list(filter(None, reader.get([STEPS + shorten(encoded_key)])))
    state = read_effect(reader, encoded_key) if kind == "effect" else None
    return (
        effect_reading.read_events(reader, state) + effect_reading.read_late_events(reader, encoded_key)
        if state
        else []
    )


def activity(store: Store, now: int, span: int, points: int) -> list[Activity]:
    """Return `points` samples of the activity in the last `span` nanoseconds. See `Admin.activity`."""
    start, handlers = now - span, read_handlers(store)
    rows = scan_valid(store, FINISH_TIMES, FINISH_TIMES + pack_u64(TIME_MAX - max(start, 0)))
    finished = [row.record for row in islice(rows, ACTIVITY_JOBS_MAX)]
    submitted = [_submission_times(store, saved, start) for saved in handlers.values()]
    for times in (*submitted, [job.at for job in finished]):
        if len(times) >= ACTIVITY_JOBS_MAX:
            start = max(start, min(times))
    width = max(1, (now - start) // points)
    events = [("submitted", at) for at in chain(*submitted)]
    events += [(job.status, job.at) for job in finished if job.handler in handlers]
    counts = Counter((kind, max(0, now - at) // width) for kind, at in events)
    current = [_handler_status(store, name, saved, now) for name, saved in handlers.items()]
    unfinished, series = sum(getattr(handler, name) for handler in current for name in UNFINISHED), []
    for age in range(points):
        added, completed, cancelled = (counts[kind, age] for kind in ("submitted", "completed", "cancelled"))
        series.append(Activity(now - (age + 1) * width, now - age * width, added, completed, cancelled, unfinished))
        unfinished = max(0, unfinished - added + completed + cancelled)
    return series[::-1]


def _submission_times(reader: Reader, handler: HandlerRow, since: int) -> list[int]:
    """Return the times of a handler's latest operations. A binary search finds the first of them."""
    epoch, sequence = read_stream(reader, handler.stream)

    def is_recent(after: int) -> bool:
        first = next(envelopes(reader, handler.stream, after, 1), None)
        return first is None or (first.at > since and first.sequence > sequence - ACTIVITY_JOBS_MAX)

    after = bisect_left(range(reader.head()), True, lo=max(handler.start, epoch.start), key=is_recent)
    return [each.at for each in islice(envelopes(reader, handler.stream, after), ACTIVITY_JOBS_MAX)]
