"""The state of a whole journal. No query reads more than a bounded number of finished jobs."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, Final

from journal import _job_keys as keys
from journal._admin_values import Activity, HandlerStatus, Pause, Status, WorkerInfo
from journal._core.jobs import late_successes, reading as job_reading
from journal._core.jobs.pauses import read_pauses
from journal._core.jobs.reading import read_handlers
from journal._core.log import outbox
from journal._core.log.reading import envelopes
from journal._core.log.streams import read_stream
from journal._core.maintenance.monitoring import needing_attention
from journal._core.maintenance.search import recorded_from
from journal._job_keys import FINISH_TIMES, status_prefix
from journal._records import (
    STATUSES,
    UNCERTAIN,
    UNFINISHED,
    HandlerRow,
    JobRecord,
)
from journal._store import (
    OUTBOX,
    PAGE_RECORDS,
    REFUSED,
    TIME_MAX,
    Reader,
    Store,
    identity_key,
    pack_u64,
    prefix_end,
    read_restored,
    scan_valid,
)

ACTIVITY_JOBS_MAX: Final = 1_000
"""`activity` reads at most this many finished jobs, and this many operations of each stream."""


def status(store: Any, now: int) -> Status:
    """Return the backlog, the workers and the counts that need an operator. See `Admin.status`."""
    head, restored = store.head(), read_restored(store)
    listed = job_reading.read_workers(store).values()
    workers = [WorkerInfo(w.host, w.pid, w.started_at, w.concurrency, w.handlers) for w in listed]
    handlers = _handler_statuses(store, read_handlers(store), now)
    counts = {name: sum(getattr(handler, name) for handler in handlers) for name in UNFINISHED}
    phases = [state.record.phase for state in needing_attention(store)]
    is_unconfirmed = restored is not None and not restored.confirmed_at
    ages = [(now - outbox.entry_of(row).at) / 1e9 for row in islice(recorded_from(store, OUTBOX, 1, 0), 1)]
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
        for row in islice(recorded_from(store, status_prefix("pending", name), 1, 0), 1)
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
    later = read_stream(reader, job.stream)[1] - operation.record.sequence if operation else 0
    for status in STATUSES:
        later -= sum(
            1 for _ in recorded_from(reader, status_prefix(status, job.handler), PAGE_RECORDS, job.operation + 1)
        )
    return len(first) + max(later, 0)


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
