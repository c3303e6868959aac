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

from journal import _job_keys as keys
from journal._codec.keys import decode_key, encode_key, encode_prefix, has_prefix
from journal._codec.payloads import decode_json
from journal._core.effects import reading as effect_reading
from journal._core.effects.ledger import is_open, read_effect, read_state, record_of
from journal._core.jobs import late_successes, reading as job_reading
from journal._core.jobs.changes import is_repeated_by_job, is_resend_due, is_resendable, newest_first
from journal._core.jobs.pauses import read_pauses
from journal._core.jobs.reading import JobName, find_job, info_of, read_handlers
from journal._core.log import outbox, tombstones
from journal._core.log.reading import envelopes
from journal._core.log.streams import read_stream
from journal._core.maintenance.entries import log_entry
from journal._core.validation import check_int
from journal._job_keys import EVENTS, FINISH_TIMES, JOBS, status_prefix
from journal._records import (
    ERASED,
    FAILED,
    IDEMPOTENT,
    INTENT,
    STATUSES,
    UNCERTAIN,
    UNFINISHED,
    VIA_RECONCILE,
    CallRecord,
    HandlerRow,
    JobRecord,
    OperationRecord,
    PrunedRecord,
)
from journal._store import (
    EFFECTS,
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
    identity_key,
    pack_u64,
    prefix_end,
    read_restored,
    scan_all,
    scan_valid,
    shorten,
    superseded,
)
from journal.errors import JobNotFoundError
from journal.values import (
    Activity,
    EffectDetail,
    HandlerStatus,
    JobDetail,
    JobPage,
    LogEntry,
    Pause,
    Status,
    WorkerInfo,
)

ACTIVITY_JOBS_MAX: Final = 1_000
"""`activity` reads at most this many finished jobs, and this many operations of each stream."""
_CALLERS_MAX: Final = 20
"""The maximum number of jobs shown for one effect. Any number of jobs may share a key."""


def status(store: Any, now: int) -> Status:
    """Return the backlog, the workers and the counts that need an operator. See `Admin.status`."""
    head, restored = store.head(), read_restored(store)
    listed = job_reading.read_workers(store).values()
    workers = [WorkerInfo(w.host, w.pid, w.started_at, w.concurrency, w.handlers) for w in listed]
    handlers = _handler_statuses(store, read_handlers(store), now)
    counts = {name: sum(getattr(handler, name) for handler in handlers) for name in UNFINISHED}
    phases = [state.record.phase for state in _needing_attention(store)]
    is_unconfirmed = restored is not None and not restored.confirmed_at
    ages = [(now - outbox.entry_of(row).at) / 1e9 for row in islice(_recorded(store, OUTBOX, 1, 0), 1)]
    duplicates = sum(1 for _ in late_successes.read_duplicates(store))
    pauses = [Pause(p.kind, p.name, p.at, p.actor, p.note) for p in read_pauses(store) if p.state == "paused"]
    refused = store.count(REFUSED)
    return Status(
        at=now,
        head=head,
        needs_operator=bool(counts["parked"] or phases or duplicates or refused or is_unconfirmed),
        backlog_seconds=max([0.0, *ages, *(handler.backlog_seconds for handler in handlers)]),
        uncertain=phases.count(UNCERTAIN),
        stalled=len(phases) - phases.count(UNCERTAIN),
        outbox=store.count(OUTBOX),
        outbox_seconds=max([0.0, *ages]),
        refused=refused,
        restore_unconfirmed=is_unconfirmed,
        handlers=handlers,
        workers=workers,
        overdue=sum(len(worker.overdue) for worker in listed),
        duplicates=duplicates,
        pauses=pauses,
        **counts,
    )


def _handler_statuses(store: Any, handlers: dict[str, HandlerRow], now: int) -> list[HandlerStatus]:
    due_since = dict.fromkeys(handlers, now)
    for job in chain(_first_ready(store), _overdue_timers(store, now)):
        due_since[job.handler] = min(due_since.get(job.handler, now), job.ready_at or job.due_at or job.at)
    return [_handler_status(store, name, saved, due_since[name], now) for name, saved in handlers.items()]


def _first_ready(reader: Reader) -> Iterator[JobRecord]:
    """Yield the first job of each lane."""
    start = keys.READY
    while rows := job_reading.first_rows(reader, keys.READY, 1, start):
        yield rows[0].record
        start = prefix_end(keys.lane_prefix(rows[0].record))


def _overdue_timers(reader: Reader, now: int) -> Iterator[JobRecord]:
    """Yield the jobs whose deadlines passed first, and that no worker has made ready."""
    rows = islice(scan_valid(reader, keys.TIMERS, keys.TIMERS + pack_u64(max(now, 0))), PAGE_RECORDS)
    return (row.record for row in rows if isinstance(row.record, JobRecord) and row.record.status == "waiting")


def _handler_status(store: Any, name: str, saved: HandlerRow, due_since: int, now: int) -> HandlerStatus:
    counts = {status: store.count(status_prefix(status, name)) for status in UNFINISHED}
    times = [due_since]
    times += [
        row.record.ready_at or row.record.at
        for row in islice(_recorded(store, status_prefix("pending", name), 1, 0), 1)
    ]
    if first := [row.record for row in islice(job_reading.unrecorded_jobs(store, name, saved.stream), PAGE_RECORDS)]:
        # Beyond the first page, a job counts as pending until a worker has seen its delay.
        delayed = sum(job.status == "waiting" for job in first)
        counts["waiting"] += delayed
        counts["pending"] += _count_unrecorded(store, first) - delayed
        times += [job.due_at or job.submitted_at for job in first]
    return HandlerStatus(name, saved.stream, backlog_seconds=(now - min(times)) / 1e9, **counts)


def _count_unrecorded(reader: Reader, first: list[JobRecord]) -> int:
    """Return the number of a handler's jobs that have no record, given the first page of them."""
    if len(first) < PAGE_RECORDS:
        return len(first)
    job = first[-1]
    (operation,) = reader.get([identity_key(job.stream, job.epoch, job.op_id)])
    later = read_stream(reader, job.stream)[1] - tombstones.operation_of(operation).record.sequence if operation else 0
    for status in STATUSES:
        later -= sum(1 for _ in _recorded(reader, status_prefix(status, job.handler), PAGE_RECORDS, job.operation + 1))
    return len(first) + max(later, 0)


def _recorded(reader: Reader, prefix: bytes, page: int, start: int) -> Iterator[Row]:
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
        reads = [partial(_recorded, reader, status_prefix(each, name)) for each in statuses]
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
    blocked = checked(scan_all(store, keys.WAITERS + keys.Topic.RESOLUTION))
    retried = {row.record.effect for row in blocked if row.record.status == "waiting"}
    is_alive = cache(partial(job_reading.is_alive, store))
    for state in checked(chain(scan_all(store, UNRESOLVED), scan_all(store, OPEN))):
        entry = state.record
        is_active = entry.key in retried or (entry.phase is INTENT and is_alive(entry.owner))
        if entry.phase is UNCERTAIN or (not is_active and is_stalled(store, state)):
            yield state


def is_stalled(reader: Reader, state: Row) -> bool:
    """Return whether an unfinished effect needs an operator, because no job or worker will continue it.

    An app's effect that certainly did not happen is not stalled if its caller received that failure. Nor is a failed
    idempotent effect of cancelled jobs, which any later caller can retry.
    """
    calls, jobs = _callers(reader, state.record.key)
    is_retryable = state.record.guarantee is IDEMPOTENT and state.record.phase is FAILED
    if is_retryable and jobs and len(jobs) == len(calls) and all(job.record.status == "cancelled" for job in jobs):
        return any(call.resend for call in calls)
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
    operation: Any = reader.read_log(position - 1, 1)[0].record if position else None
    if not isinstance(operation, OperationRecord):  # Retention may have deleted it.
        operation = None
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
    if isinstance(operation.record, PrunedRecord):
        raise JobNotFoundError(job.record.handler, job.record.op_id, "expired")
    rows = [operation, *read_versions(reader, job), *scan_all(reader, EVENTS + keys.key_of(job.record))]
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
    rows: list[Row] = []
    for stream in [row.key[1:].decode() for row in checked(scan_all(reader, STREAMS))]:
        if operation := reader.get([identity_key(stream, read_stream(reader, stream)[0].number, op_id)])[0]:
            operation = tombstones.operation_of(operation)
            rows += checked(reader.read_log(operation.position - 1, 1))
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
            return tombstones.operation_of(row).position if row else 0
    return 0


def read_versions(reader: Reader, row: Row) -> list[Row]:
    """Read a record and those that it superseded, newest first."""
    rows = [row] if row.position else []
    while rows and (position := superseded(rows[-1].position, rows[-1].record)):
        rows += checked(reader.read_log(position - 1, 1))
    return [row for row in rows if not isinstance(row.record, PrunedRecord)]  # Retention may just have deleted them.


def read_outcomes(reader: Reader, kind: str, encoded_key: bytes) -> list[Row]:
    """Read a step's result or an effect's events, current state first. Return `[]` for any other `kind`."""
    if kind == "step":
        return list(filter(None, reader.get([STEPS + shorten(encoded_key)])))
    events = effect_reading.read_current_events(reader, encoded_key, read_effect) if kind == "effect" else []
    return events and events + effect_reading.read_late_events(reader, encoded_key)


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
    events += [(job.status, job.at) for job in finished if job.handler in handlers and job.result != ERASED]
    counts = Counter((kind, max(0, now - at) // width) for kind, at in events)
    current = _handler_statuses(store, handlers, now)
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
