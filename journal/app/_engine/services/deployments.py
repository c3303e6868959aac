"""Applies a deployment to the waiting jobs: changed limits, removed limits and effects, and stopped workers."""

from __future__ import annotations

from collections.abc import Collection, Container
from functools import partial
from itertools import islice

from msgspec.structs import replace

from journal import _store as store
from journal._core.requests import Context, Read, Steps
from journal._core.rows import all_rows, combine, first_rows
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import change
from journal._format import job_index as keys
from journal._format.job_index import Topic
from journal._store import PAGE_RECORDS, Decision, Reader, Write, prefix_end
from journal.app._engine.limits.limits import LimitStates
from journal.app._engine.limits.pauses import read_pauses
from journal.app._engine.model.declarations import AppContext, declares_effect, limit_declaration


def find_neglected(app: AppContext, start: bytes) -> Steps[tuple[list[bytes], bytes]]:
    """Read a page of the counts that have waiters. Return those that need a review, and where the next page starts.

    That is `b""` after the last page. While a deployment lasts, any process may store its own bounds in a count.
    """
    span = max(start, keys.SATURATED), prefix_end(keys.SATURATED)
    rows = yield from Read(lambda reader: list(islice(store.scan_valid(reader, *span), PAGE_RECORDS)), basis=set())
    wanted, neglected = [row.record.count for row in rows], []
    counts = yield from Read(lambda reader: LimitStates(reader, app.ctx.now(), app).load(wanted), basis=set())
    for row, count in zip(rows, counts, strict=True):
        wake_at = count.wake_at()
        is_late = wake_at is not None and wake_at < (row.record.check_at or store.TIME_MAX)
        if is_late or count.reservations or count.clock_error:
            neglected.append(count.key)
    if len(rows) < PAGE_RECORDS:
        return neglected, b""
    return neglected, rows[-1].key + b"\x00"


def wake_stranded(app: AppContext, handlers: Container[str]) -> Steps[None]:
    """Wake the jobs of `handlers` that wait for a limit or a paused effect which a deployment has removed.

    It counts as removed if neither this app nor any live worker declares the effect, or uses the limit in the same
    way: as a whole, or by value.
    """
    held = [topic for topic in (yield from Read(_held_topics)) if not _is_declared(topic, app.declared)]
    if not held:
        return
    for worker in (yield from Read(lambda _: reading.read_workers(app.ctx.store))).values():
        held = [topic for topic in held if not _is_declared(topic, worker.declared)]
    for topic in held:
        start: bytes | None = b""
        while start is not None:
            receipt = yield Decision(partial(_wake_page, topic, start, handlers, app.ctx.now()))
            start = receipt.write.answer


def _held_topics(reader: Reader) -> list[bytes]:
    """Return the topics of the counts that have waiters, and of the paused effects."""
    counts = [row.record.count for row in all_rows(reader, keys.SATURATED)]
    effects = [row.record.name for row in read_pauses(reader) if row.record.kind == "effect"]
    return [Topic.LIMIT + count for count in counts] + [Topic.RESUMPTION + name.encode() for name in effects]


def _is_declared(topic: bytes, declared: Collection[str]) -> bool:
    if topic.startswith(Topic.RESUMPTION):
        return declares_effect(declared, topic[1:].decode())
    name, value = keys.split_count_key(topic[1:])
    # A count without a name is a `RetryAfter`, which ends by itself.
    return not name or limit_declaration(name, has_by=bool(value)) in declared


def _wake_page(topic: bytes, start: bytes, handlers: Container[str], now: int, reader: Reader, _: object) -> Write:
    """Return the write that wakes some waiters of a topic. Its `answer` is the start of the next page, or `None`."""
    prefix = keys.waiters_prefix(topic)
    rows = first_rows(reader, prefix, PAGE_RECORDS, start)
    if rows:
        write = combine(change(row, "wake", now) for row in rows if row.record.handler in handlers)
        return replace(write, answer=rows[-1].key + b"\x00")
    counts = LimitStates(reader, now)
    if topic.startswith(Topic.LIMIT):
        (count,) = counts.load([topic[1:]])
        count.has_waiters = bool(first_rows(reader, prefix, 1))
    return combine(counts.writes())


def unassign(ctx: Context, lane: bytes) -> Steps[None]:
    """Let any worker claim the jobs of a lane whose worker has stopped."""
    rows = yield from Read(partial(first_rows, prefix=lane, limit=PAGE_RECORDS))
    yield combine(change(row, "unassign", ctx.now(), assignee=0) for row in rows)
