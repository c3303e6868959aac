"""A worker's periodic checks: for timers, dead owners, and the topics that no commit announces.

Each function handles a bounded batch, and returns the records that it has written.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping
from functools import partial
from itertools import islice
from typing import Any, Final

from journal import _job_keys as keys, _store as store
from journal._core.effects.ledger import may_still_happen, read_effect
from journal._core.effects.protocol import running_owner
from journal._core.jobs import changes, children, intake, reading, topics
from journal._core.jobs.history import History
from journal._core.jobs.limits import Counts
from journal._core.jobs.options import AppContext, HandlerSpec, declares_effect, limit_declaration
from journal._core.jobs.pauses import read_pauses
from journal._core.jobs.reading import first_rows
from journal._core.jobs.states import appended, change, combine, supersede
from journal._core.requests import Context, Read, Steps
from journal._job_keys import TIMERS, WAITERS, Topic
from journal._records import FINISHED, CallRecord, JobRecord, LimitRecord
from journal._store import PAGE_RECORDS, Decision, Reader, Row, Write, pack_u64, prefix_end
from recovery.retry import Retry

Changed = list[Row[Any]]

_DECODED_JOBS_MAX: Final = 64
"""Jobs whose operations a worker decodes before it looks for other work."""
_POLLED_TOPICS: Final = WAITERS + b"a"


def fire_timers(app: AppContext) -> Steps[Changed]:
    """Act on the first timers that are due. That needs no application code, so any worker does it for all handlers."""
    now = app.ctx.now()
    rows = yield Read(
        lambda reader: list(islice(store.scan_valid(reader, TIMERS, TIMERS + pack_u64(now + 1)), PAGE_RECORDS))
    )
    changed, writes, counts = [], [], []
    for row in rows:
        record = row.record
        if isinstance(record, LimitRecord):
            counts.append(record.count)
        elif record.status in FINISHED:
            changed += appended((yield Decision(partial(_release_order, row, now))))
        elif record.gather and (record.due_at is None or record.due_at > now):
            changed += yield from _check_sources(row, now)
        elif record.is_behind:
            writes.append(change(row, "wake", now))
        else:  # The job keeps its status and its reason until it is claimed.
            ready = {"ready_at": record.due_at, "ready_after": row.position}
            writes.append(supersede(row, now, topics=(), gather=None, **ready))
    if writes:
        changed += appended((yield combine(writes)))
    if counts:
        changed += appended((yield Decision(partial(_check_counts, app, counts, now))))
    return changed


def _release_order(row: Row[JobRecord], at: int, reader: Reader, _: object) -> Write:
    released = supersede(row, at, holds_order=False, topics=(), due_at=None)
    return combine([released, *changes.release_next(reader, row, at)])


def _check_counts(app: AppContext, wanted: list[bytes], now: int, reader: Reader, _: object) -> Write:
    counts = Counts(reader, now, app.limits)
    for count in counts.load(wanted):
        counts.wake_waiters(count)
    return combine(counts.writes())


def _check_sources(row: Row[JobRecord], now: int) -> Steps[Changed]:
    """Wake a job whose `wait_all` is over. Otherwise make it wait for the next source, without running its handler."""
    topic, used = yield Read(partial(_find_missing_source, job=row.record))
    if topic is None:
        return appended((yield change(row, "wake", now)))

    def decide(reader: Reader, _: object) -> Write:
        if topics.has_changed(reader, keys.key_of(row.record), [topic], used):
            return Write()  # The timer stays due.
        return combine([supersede(row, now, topics=(topic,)), topics.watch([topic])])

    return appended((yield Decision(decide)))


def _find_missing_source(reader: Reader, job: JobRecord) -> tuple[bytes | None, frozenset[int]]:
    """Return the first source of a job's `wait_all` that is not ready, and the values that the job has used."""
    sources = topics.in_checking_order(topics.read_sources(reader, job))
    history = History(job)
    if topics.event_names(sources):
        history.read(reader)
    for start in range(0, len(sources), PAGE_RECORDS):
        page = sources[start : start + PAGE_RECORDS]
        ready = topics.read_ready(reader, history.inbox, page)
        for topic in page:
            if topic not in ready:
                return topic, history.inbox.used()
    return None, frozenset()


def review_limits(app: AppContext) -> Steps[Changed]:
    """Apply this app's bounds to the counts that have waiters, in case a deployment has raised them."""
    changed: Changed = []
    start = b""
    while app.limits and (
        rows := (yield Read(partial(first_rows, prefix=keys.SATURATED, limit=PAGE_RECORDS, start=start)))
    ):
        wanted = [row.record.count for row in rows]
        changed += appended((yield Decision(partial(_check_counts, app, wanted, app.ctx.now()))))
        start = rows[-1].key + b"\x00"
    return changed


def wake_stranded(app: AppContext, handlers: Container[str]) -> Steps[Changed]:
    """Wake the jobs of `handlers` that wait for a limit or a paused effect which a deployment has removed.

    It counts as removed if neither this app nor any live worker declares the effect, or uses the limit.
    """
    held = [topic for topic in (yield Read(_held_topics)) if not _is_declared(topic, app.declared)]
    if not held:
        return []
    for worker in (yield Read(lambda _: reading.read_workers(app.ctx.store))).values():
        held = [topic for topic in held if not _is_declared(topic, worker.declared)]
    changed: Changed = []
    for topic in held:
        start: bytes | None = b""
        while start is not None:
            receipt = yield Decision(partial(_wake_page, topic, start, handlers, app.ctx.now()))
            changed += appended(receipt)
            start = receipt.write.answer
    return changed


def _held_topics(reader: Reader) -> list[bytes]:
    """Return the topics of the counts that have waiters, and of the paused effects."""
    counts = [row.record.count for row in store.scan_valid(reader, keys.SATURATED, prefix_end(keys.SATURATED))]
    effects = [row.record.name for row in read_pauses(reader) if row.record.kind == "effect"]
    return [Topic.LIMIT + count for count in counts] + [Topic.RESUMPTION + name.encode() for name in effects]


def _is_declared(topic: bytes, declared: Collection[str]) -> bool:
    if topic.startswith(Topic.RESUMPTION):
        return declares_effect(declared, topic[1:].decode())
    name, _ = keys.split_count_key(topic[1:])
    # A count without a name is a `RetryAfter`, which ends by itself.
    return not name or limit_declaration(name) in declared


def _wake_page(topic: bytes, start: bytes, handlers: Container[str], now: int, reader: Reader, _: object) -> Write:
    """Return the write that wakes some waiters of a topic. Its `answer` is the start of the next page, or `None`."""
    prefix = keys.waiters_prefix(topic)
    rows = first_rows(reader, prefix, PAGE_RECORDS, start)
    if rows:
        write = combine(change(row, "wake", now) for row in rows if row.record.handler in handlers)
        write.answer = rows[-1].key + b"\x00"
        return write
    counts = Counts(reader, now)
    if topic.startswith(Topic.LIMIT):
        (count,) = counts.load([topic[1:]])
        count.has_waiters = bool(first_rows(reader, prefix, 1))
    return combine(counts.writes())


def next_timer(reader: Reader) -> int | None:
    """Return the next time at which a job can continue. The mere expiry of a count's entries does not qualify."""
    for row in store.scan_valid(reader, TIMERS, prefix_end(TIMERS)):
        if isinstance(row.record, JobRecord) or row.record.has_waiters:
            return int.from_bytes(row.key[1:9])
    return None


def rescue(
    ctx: Context, handlers: Mapping[str, HandlerSpec], executing: Mapping[int, Container[int]]
) -> Steps[Changed]:
    """Release or park the jobs that are claimed but no longer running.

    Their owner is dead or silent, or `executing` has that owner but not the position of the claim.
    """
    changed: Changed = []
    alive: dict[int, bool] = {}
    for row in (yield Read(lambda reader: list(store.scan_valid(reader, keys.CLAIMS, prefix_end(keys.CLAIMS))))):
        job: JobRecord = row.record
        if job.owner in executing:
            if changes.claim_position(row) in executing[job.owner]:
                continue
            ending = changes.release(job)
        elif job.handler in handlers or job.status == "cancelled":
            if job.owner not in alive:
                alive[job.owner] = yield _is_alive(ctx, job.owner)
            if alive[job.owner]:
                continue
            retry = handlers[job.handler].retry if job.handler in handlers else Retry()
            ending = changes.death(job, retry, "the process died during the job")
        else:
            continue
        changed += appended((yield changes.end_execution(row, ending, ctx.now())))
    return changed


def _is_alive(ctx: Context, owner: int) -> Read:
    return Read(lambda _: reading.is_alive(ctx.store, owner))


def free_slots_of_dead_owners(app: AppContext) -> Steps[Changed]:
    """Free the slots that dead or silent owners hold in limits."""
    changed: Changed = []
    start = b""
    while rows := (yield Read(partial(first_rows, prefix=keys.HOLDERS, limit=1, start=start))):
        prefix = rows[0].key[:9]
        owner = int.from_bytes(prefix[1:])
        if owner != app.ctx.store.owner and not (yield _is_alive(app.ctx, owner)):
            changed += appended((yield Decision(partial(_free_slots, app, owner, app.ctx.now()))))
        start = prefix_end(prefix)
    return changed


def _free_slots(app: AppContext, owner: int, now: int, reader: Reader, _: object) -> Write:
    counts = Counts(reader, now, app.limits)
    held = counts.load(row.record.count for row in first_rows(reader, keys.HOLDERS + pack_u64(owner), PAGE_RECORDS))
    for count in held:
        count.holders.pop(owner, None)
    for count in held:
        counts.wake_waiters(count)
    return combine(counts.writes())


def unassign(ctx: Context, lane: bytes) -> Steps[Changed]:
    """Let any worker claim the jobs of a lane whose worker has stopped."""
    rows = yield Read(partial(first_rows, prefix=lane, limit=PAGE_RECORDS))
    return appended((yield combine(supersede(row, ctx.now(), assignee=0) for row in rows)))


class TopicPoller:
    """Checks the topics that no commit announces. All jobs with one topic are checked by looking at the first.

    A job that waits for other code is assigned to `worker`, so that a worker with the old code does not park it again.
    """

    def __init__(self, app: AppContext, handlers: Mapping[str, HandlerSpec], worker: int, *, repeats: bool) -> None:
        self._app = app
        self._ctx = app.ctx
        self._handlers = handlers
        self._worker = worker
        self._repeats = repeats
        self._decoded_through: dict[str, bytes] = {}

    def poll(self) -> Steps[Changed]:
        """Wake the first jobs of each topic that has changed."""
        changed: Changed = []
        start = _POLLED_TOPICS
        while rows := (yield Read(partial(first_rows, prefix=WAITERS, limit=1, start=start))):
            prefix = rows[0].key[: keys.TOPIC_PREFIX_BYTES]
            (topic,) = (topic for topic in keys.topics_of(rows[0].record) if keys.waiters_prefix(topic) == prefix)
            changed += yield from self._check(Topic(topic[:1]), topic[1:], prefix, rows[0].record)
            start = prefix_end(prefix)
        return changed

    def _check(self, kind: Topic, subject: bytes, prefix: bytes, first: JobRecord) -> Steps[Changed]:
        match kind:
            case Topic.END_OF_ATTEMPT:
                state = yield Read(partial(read_effect, encoded_key=subject))
                if state is None or (yield from running_owner(self._ctx, state)) is None:
                    return (yield from self._wake(prefix))
            case Topic.CONFIRMATION:
                mark = yield Read(store.read_restored)
                if mark is None or mark.confirmed_at:
                    return (yield from self._wake(prefix))
            case Topic.RESUMPTION:
                if not (yield Read(lambda reader: reader.get([keys.pause_key("effect", subject.decode())])))[0]:
                    return (yield from self._wake(prefix))
            case Topic.SETTLEMENT:
                if not may_still_happen((yield Read(partial(read_effect, encoded_key=subject)))):
                    return (yield from self._note_settled(prefix, kind + subject))
            case Topic.DESCENDANTS:
                yield from children.cancel_descendants(self._ctx, first)
            case Topic.DECLARATION if first.handler in self._handlers and self._app.declared.issuperset(first.requires):
                return (yield from self._wake(prefix, assignee=self._worker))
            case Topic.NEW_PROCESS if first.handler in self._handlers:
                end = prefix + pack_u64(self._app.opened_after + 1)
                return (yield from self._wake(prefix, end, assignee=self._worker))
            case Topic.DECODING if first.handler in self._handlers:
                return (yield from self._wake_decodable(self._handlers[first.handler], prefix))
        return []

    def _wake(self, prefix: bytes, end: bytes = b"", assignee: int = 0) -> Steps[Changed]:
        end = end or prefix_end(prefix)
        rows = yield Read(lambda reader: list(islice(store.scan_valid(reader, prefix, end), PAGE_RECORDS)))
        return (yield from self._wake_jobs(rows, assignee))

    def _wake_jobs(self, rows: list[Row[JobRecord]], assignee: int) -> Steps[Changed]:
        if not rows:
            return []
        now = self._ctx.now()
        return appended((yield combine(change(row, "wake", now, assignee=assignee) for row in rows)))

    def _note_settled(self, prefix: bytes, topic: bytes) -> Steps[Changed]:
        """Remove an effect from those for which finished jobs hold their groups. After the last, the timer is due."""
        now, writes = self._ctx.now(), []
        for row in (yield Read(partial(first_rows, prefix=prefix, limit=PAGE_RECORDS))):
            remaining = tuple(other for other in row.record.topics if other != topic)
            writes.append(supersede(row, now, topics=remaining, due_at=row.record.due_at if remaining else 1))
        return appended((yield combine(writes)))

    def _wake_decodable(self, handler: HandlerSpec, prefix: bytes) -> Steps[Changed]:
        """Wake the jobs that were parked as `invalid-operation`, but would get further with this worker's code.

        A background worker checks one batch per call, over and over. `App.recover` checks each job once.
        """
        changed: Changed = []
        while True:
            start = self._decoded_through.get(handler.name, b"")
            rows = yield Read(partial(first_rows, prefix=prefix, limit=_DECODED_JOBS_MAX, start=start))
            if not rows:
                if self._repeats:
                    self._decoded_through.pop(handler.name, None)
                return changed
            self._decoded_through[handler.name] = rows[-1].key + b"\x00"
            payloads = yield Read(partial(reading.read_payloads, jobs=rows))
            pairs = zip(rows, payloads, strict=True)
            fitting = [row for row, payload in pairs if intake.find_error(self._ctx, handler, row, payload) is None]
            changed += yield from self._wake_jobs(fitting, self._worker)
            if self._repeats:
                return changed


def due_lookups(
    ctx: Context, names: Container[str], limit: int, executing: Container[int]
) -> Steps[list[Row[CallRecord]]]:
    """Return up to `limit` calls of the effects in `names` that a worker should now reconcile or resend.

    Skip effects in flight, and calls whose positions are in `executing`.
    """
    found: list[Row[CallRecord]] = []
    start, now = b"", ctx.now()
    while len(found) < limit:
        rows = yield Read(partial(first_rows, prefix=keys.LOOKUPS, limit=1, start=start))
        if not rows:
            break
        row = rows[0]
        call: CallRecord = row.record
        if call.name not in names or (call.due_at or 0) > now:
            start = prefix_end(keys.LOOKUPS + keys.name_key(call.name))
            continue
        start = row.key + b"\x00"
        if row.position not in executing:
            state = yield Read(partial(read_effect, encoded_key=call.key))
            if state is None or (yield from running_owner(ctx, state)) is None:
                found.append(row)
    return found
