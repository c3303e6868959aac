"""Waiting for new records and events. A wait for events also drains the outbox, whose entries would become events."""

from __future__ import annotations

from functools import partial
from typing import Final

from journal._base import storage
from journal._base.format import tables
from journal._base.format.records import GAP_END_MIN
from journal._base.primitives.requests import Context, Read, Steps, Watch
from journal._engine.log import outbox, streams as log_streams
from journal._engine.log.hooks import Hooks
from journal._engine.log.pacing import Pace
from journal._engine.log.reading import Scan, head
from journal._engine.log.restores import check_not_lost
from journal._engine.log.schemas import Schema
from journal.values import Committed, Cursor

ANY_RECORD: Final = b"\xffrecord"
"""The key of a `Watch` for every record. No row has it."""
ANY_EVENT: Final = b"\xffevent"
"""The key of a `Watch` for the events of all streams. No row has it."""


def wait(ctx: Context, after: int) -> Steps[Cursor]:
    """Return the head once it is past `after`."""
    position = yield from Read(partial(log_streams.check_in_log, cursor=after))
    while position <= after:
        yield from ctx.wait(Watch(keys=(ANY_RECORD,), after=position))
        position = yield from Read(head)
    return Cursor(position)


def _drained_head(ctx: Context, hooks: Hooks, after: int) -> Steps[int]:
    """Check a cursor, and return the head. Drain a page of the outbox too, which a busy log would otherwise starve."""
    position = yield from Read(partial(log_streams.check_in_log, cursor=after))
    if (yield from outbox.drain(ctx, hooks, 0)):
        position = yield from Read(head)
    return position


def wait_or_drain(ctx: Context, hooks: Hooks, watch: Watch) -> Steps[None]:
    """Sleep until a watch is woken. If entries arrive in the outbox first, one of the sleeping calls drains a page."""
    watch.drains_from = ctx.drains_from
    yield from ctx.wait(watch)
    if watch.must_drain:
        yield from outbox.drain(ctx, hooks, 0)


def stream_key(stream: str | None) -> bytes:
    """Return the key of a `Watch` for the events of one stream, or of all streams."""
    return ANY_EVENT if stream is None else tables.STREAMS + stream.encode()


def next_operations(ctx: Context, hooks: Hooks, stream: str | None, after: int, pace: Pace) -> Steps[list[Committed]]:
    """Return the first page of events after a position. If there is none yet, wait for one."""
    cursor = after  # A failover concerns the caller only if it loses this, not the records that are passed over.
    if ctx.store.is_remote:
        pace.finish()
    seen = yield from _drained_head(ctx, hooks, after)
    while True:
        if seen > after:
            page = yield from Read(partial(_first_page, hooks.schema, stream, after, pace.size), is_long=True)
            reached = page[-1].position if page else seen
            if reached > GAP_END_MIN:
                yield from Read(partial(check_not_lost, cursor=cursor, head=reached))
            if page:
                pace.start(len(page))
                return page
            after = seen
        yield from wait_or_drain(ctx, hooks, Watch(keys=(stream_key(stream),), after=seen))
        seen = yield from Read(head)


def _first_page(schema: Schema, stream: str | None, after: int, size: int, reader: storage.Reader) -> list[Committed]:
    return next(Scan(reader, stream, after, size=size).pages(schema, size), [])
