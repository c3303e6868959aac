"""Wakes the jobs whose deadlines have passed, or whose limits have room again."""

from __future__ import annotations

from functools import partial
from itertools import islice

from journal import _store as store
from journal._core.requests import Read, Steps
from journal._core.rows import combine
from journal._core.stored_jobs import topics
from journal._core.stored_jobs.states import change
from journal._format import job_index as keys
from journal._format.job_index import TIMERS
from journal._format.records import JobRecord, LimitRecord
from journal._store import PAGE_RECORDS, Decision, Reader, Row, Write, pack_u64
from journal.app._engine.changes import endings
from journal.app._engine.limits.limits import check_counts
from journal.app._engine.model.declarations import AppContext
from journal.app._engine.running.history import CallHistory


def fire_timers(app: AppContext) -> Steps[None]:
    """Act on the first timers that are due. That needs no application code, so any worker does it for all handlers."""
    now = app.ctx.now()
    rows = yield from Read(
        lambda reader: list(islice(store.scan_valid(reader, TIMERS, TIMERS + pack_u64(now + 1)), PAGE_RECORDS))
    )
    writes, counts = [], []
    for row in rows:
        record = row.record
        if isinstance(record, LimitRecord):
            counts.append(record.count)
        elif record.place == "holding":
            yield Decision(partial(_release_order, row, now))
        elif record.place == "checking" and (record.due_at is None or record.due_at > now):
            yield from _check_sources(row, now)
        elif record.place == "behind" or record.status == "parked":  # A held job keeps its other branches' deadline.
            writes.append(change(row, "wake", now))
        else:
            ready = {"ready_at": record.due_at, "ready_after": row.position}
            writes.append(change(row, "fire", now, topics=(), gather=None, **ready))
    if writes:
        yield combine(writes)
    if counts:
        yield check_counts(app, counts)


def _release_order(row: Row[JobRecord], at: int, reader: Reader, _: object) -> Write:
    released = change(row, "leave", at, topics=(), due_at=None)
    return combine([released, *endings.release_next(reader, row, at)])


def _check_sources(row: Row[JobRecord], now: int) -> Steps[None]:
    """Wake a job whose `wait_all` is over. Otherwise make it wait for the next source, without running its handler."""
    topic, used = yield from Read(partial(_find_missing_source, job=row.record))

    def decide(topic: bytes, reader: Reader, _: object) -> Write:
        if topics.has_changed(reader, keys.key_of(row.record), [topic], used):
            return Write()  # The timer stays due.
        return combine([change(row, "watch", now, topics=(topic,)), topics.watch([topic])])

    if topic is None:
        yield change(row, "wake", now)
    else:
        yield Decision(partial(decide, topic))


def _find_missing_source(reader: Reader, job: JobRecord) -> tuple[bytes | None, frozenset[int]]:
    """Return the first source of a job's `wait_all` that is not ready, and the values that the job has used."""
    sources = topics.in_checking_order(topics.read_sources(reader, job))
    history = CallHistory(job)
    if topics.message_names(sources):
        history.read(reader)
    for start in range(0, len(sources), PAGE_RECORDS):
        page = sources[start : start + PAGE_RECORDS]
        ready = topics.read_ready(reader, history.inbox, page)
        for topic in page:
            if topic not in ready:
                return topic, history.inbox.used()
    return None, frozenset()


def next_timer(reader: Reader) -> int | None:
    """Return the time of the next timer that lets a job continue. The mere expiry of a count's entries does not."""
    for row in store.scan_valid(reader, TIMERS, keys.SLEEPERS):
        if isinstance(row.record, JobRecord) or row.record.has_waiters:
            return int.from_bytes(row.key[1:9])
    return None
