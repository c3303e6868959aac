"""How a worker finds and claims jobs. The cost does not depend on the number of sleeping or finished jobs."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from functools import partial
from itertools import islice
from typing import Any, Final

import msgspec

from journal._codec.payloads import TypeMismatchError
from journal._core.effects.ledger import read_effect
from journal._core.effects.protocol import running_owner
from journal._core.jobs import changes
from journal._core.jobs.changes import change, combine
from journal._core.jobs.options import HandlerSpec
from journal._core.jobs.reading import after_cursor, handler_cursor_key, is_alive, read_handlers, read_payload
from journal._core.jobs.states import runs_alone
from journal._core.log.streams import read_stream
from journal._core.requests import Context, Read, Steps
from journal._records import FINISHED, CursorRow, HandlerRow, JobRecord
from journal._store import (
    CLAIMS,
    DUE,
    HANDLERS,
    HELD,
    LOOKUPS,
    PAGE_RECORDS,
    TIME_MAX,
    Conflict,
    Decision,
    Reader,
    Row,
    Write,
    decode_row,
    encode,
    name_key,
    pack_u64,
    prefix_end,
    read_restored,
    scan_valid,
)
from journal.errors import error_text
from recovery.retry import Retry

_BATCH_JOBS: Final = 64
"""Jobs whose operations a worker decodes before it looks for other work."""


class Poll(msgspec.Struct):
    """The result of looking for a handler's jobs.

    Attributes:
        changed: The records that were written. The worker has to execute those that are running.
        next_at: When to look again, even if the log does not grow.
        needs_idle_worker: The next job has to run alone, so the worker should start nothing else.
        payloads: The JSON of the operations that were read while looking, by position.
    """

    changed: list[Row]
    next_at: int = TIME_MAX
    needs_idle_worker: bool = False
    payloads: dict[int, bytes] = {}


def register(ctx: Context, handlers: list[HandlerSpec]) -> Steps[None]:
    """Save the handlers that are new, with their cursors. Raise `ValueError` and save none if one is invalid."""
    known, head = yield Read(lambda reader: (read_handlers(reader), reader.head()))
    at = ctx.now()

    def decide(reader: Reader, _: object) -> Write:
        saved, rows = read_handlers(reader), []
        for handler in handlers:
            name, stream = handler.name, handler.stream
            if name not in saved:
                if handler.start is None and read_stream(reader, stream)[1]:
                    raise ValueError(
                        f"handler {name!r} is new, but stream {stream!r} already has operations; if it was renamed, pass "
                        "its old name as name=; otherwise pass name= with start='beginning' or start='end'"
                    )
                start = head if handler.start == "end" else 0
                if cursor := reader.get([handler_cursor_key(name)])[
                    0
                ]:  # It is not new: `rebuild` dropped its corrupt row.
                    start = min(start, decode_row(cursor, CursorRow).cursor)
                rows.append((HANDLERS + name.encode(), encode(HandlerRow(stream, start))))
                rows.append((handler_cursor_key(name), encode(CursorRow(start, stream, at))))
            elif saved[name].stream != stream:
                raise ValueError(
                    f"handler {name!r} belongs to stream {saved[name].stream!r}; use a new name for {stream!r}"
                )
        return Write(rows=rows)

    if any(handler.name not in known or known[handler.name].stream != handler.stream for handler in handlers):
        yield Decision(decide)


def claim(ctx: Context, handler: HandlerSpec, slots: int, *, is_idle: bool) -> Steps[Poll]:
    """Claim up to `slots` jobs: those that are due, or otherwise new ones."""
    now = ctx.now()
    rows = yield _first(DUE + name_key(handler.name), 1)
    if not rows or rows[0].record.due_at > now:
        poll = yield from _admit(ctx, handler, slots)
        poll.next_at = min([poll.next_at, *(row.record.due_at for row in rows)])
        return poll
    due = [row for row in (yield _first(DUE + name_key(handler.name), slots)) if row.record.due_at <= now]
    isolated = [row for row in due if runs_alone(row.record.deaths)]
    if isolated and not is_idle:
        return Poll([], needs_idle_worker=True)
    writes = [change(row, "claim", now, owner=ctx.store.owner) for row in isolated[:1] or due]
    return Poll(changed_jobs((yield combine(*writes))), 0)


def _admit(ctx: Context, handler: HandlerSpec, slots: int) -> Steps[Poll]:
    """Record the next jobs after the handler's cursor, and advance it. Claim up to `slots` jobs and queue the rest."""
    limit = slots if handler.ordered_by is None else _BATCH_JOBS
    rows = yield Read(lambda reader: list(islice(after_cursor(reader, handler.name, handler.stream, limit), limit)))
    now = ctx.now()
    admitted: list[tuple[Row, bytes]] = []
    parked, last = [], None
    for row in rows:
        if row.record.order is None and row.record.status not in FINISHED:
            order = b""
            if handler.ordered_by is not None:
                payload = row.value or (yield Read(partial(read_payload, job=row.record)))
                try:
                    order = ctx.codec.fingerprint(handler.ordered_by(handler.schema.decode(payload)))
                except Exception as error:  # noqa: BLE001 - recorded
                    if row.record.status != "parked":
                        text = error_text(error, ctx.redact)
                        parked.append(change(row, "park", now, reason="invalid-operation", error=text))
                    break  # The cursor stays before this job, which blocks all later jobs.
            admitted.append((row, order))
        last = row.record
    if last is None and not parked:
        return Poll([])

    def build(busy: set[bytes]) -> Write:
        writes, free = [changes.save_cursor(last, now)] if last else [], slots
        for row, order in admitted:
            is_held = bool(order) and order in busy
            busy.add(order)
            if is_held or not free or row.position:
                writes.append(change(row, "queue", now, order=order, due_at=None if is_held else 0))
            else:
                writes.append(change(row, "claim", now, order=order, owner=ctx.store.owner))
                free -= 1
        return combine(*writes, *parked)

    def decide(reader: Reader, _: object) -> Write:
        return build({order for _, order in admitted if changes.read_queue(reader, handler.name, order)})

    changed = changed_jobs((yield build(set()) if handler.ordered_by is None else Decision(decide)))
    is_drained = sum(row.record.status == "running" for row in changed) == len(rows) < limit
    return Poll(changed, TIME_MAX if is_drained else 0, payloads={row.record.operation: row.value for row in rows})


def rescue(ctx: Context, handlers: Mapping[str, HandlerSpec], executing: Container[int]) -> Steps[list[Row]]:
    """Release or park the jobs that are claimed but no longer running, and return their new records.

    Their owner is dead or silent, or it is this handle and the position of the claim is not in `executing`.
    """
    changed = []
    alive: dict[int, bool] = {}
    for row in (yield _first(CLAIMS, None)):
        job: JobRecord = row.record
        if job.owner == ctx.store.owner:
            if (job.previous if job.status == "cancelled" else row.position) not in executing:
                changed += changed_jobs((yield changes.end_execution(row, "release", ctx.now(), {})))
        elif job.handler in handlers or job.status == "cancelled":
            if job.owner not in alive:
                alive[job.owner] = yield Read(partial(is_alive, owner=job.owner))
            if not alive[job.owner]:
                retry = handlers[job.handler].retry if job.handler in handlers else Retry()
                event, fields = changes.death(job, retry, "the process died during the job")
                changed += changed_jobs((yield changes.end_execution(row, event, ctx.now(), fields)))
    return changed


def wake_held(ctx: Context, handler: HandlerSpec, declared: Container[str]) -> Steps[None]:
    """Wake the jobs whose missing code is now `declared`, whose restore is confirmed, or whose effect has ended.

    The `HELD` index groups jobs that wait for the same thing, so only the first job of each group is checked.
    """
    prefix = start = HELD + name_key(handler.name) + b"\x00"
    while rows := (yield _first(prefix, 1, start)):
        job, cause = rows[0].record, rows[0].key[:-8]
        if job.reason == "code-changed":
            has_ended = all(name in declared for name in job.requires)
        elif job.reason == "restored":
            mark = yield Read(read_restored)
            has_ended = mark is None or bool(mark.confirmed_at)
        else:
            state = yield Read(partial(read_effect, encoded_key=job.effect))
            has_ended = state is None or (yield from running_owner(ctx, state)) is None
        while has_ended and (rows := (yield _first(cause, PAGE_RECORDS, max(start, cause)))):
            yield combine(*(change(row, "wake", ctx.now()) for row in rows))
            start = rows[-1].key + b"\x00"
        start = prefix_end(cause)


def wake_decodable(ctx: Context, handler: HandlerSpec, start: bytes) -> Steps[bytes]:
    """Wake jobs that were parked as `invalid-operation`, if their operations can now be decoded.

    Scan from the index key `start` until a batch wakes no job. Return the key to resume from, or `b""` at the end.
    """
    while rows := (yield _first(HELD + name_key(handler.name) + b"\x01", _BATCH_JOBS, start)):
        start, writes = rows[-1].key + b"\x00", []
        for row in rows:
            try:
                handler.schema.decode((yield Read(partial(read_payload, job=row.record))))
            except TypeMismatchError:
                continue
            writes.append(change(row, "wake", ctx.now()))
        if not writes:
            return start
        yield combine(*writes)
    return b""


def due_lookups(ctx: Context, names: Iterable[str], limit: int, executing: Container[int]) -> Steps[list[Row]]:
    """Return up to `limit` calls of the effects in `names` that a worker should now reconcile or resend.

    Skip effects in flight, and calls whose positions are in `executing`.
    """
    found: list[Row] = []
    for name in names if (yield _first(LOOKUPS, 1)) else ():
        prefix = start = LOOKUPS + name_key(name)
        end = prefix + pack_u64(ctx.now() + 1)
        while len(found) < limit and (rows := (yield _first(prefix, limit - len(found), start, end))):
            for row in rows:
                state = yield Read(partial(read_effect, encoded_key=row.record.key))
                if row.position not in executing and (state is None or (yield from running_owner(ctx, state)) is None):
                    found.append(row)
            start = rows[-1].key + b"\x00"
    return found


def changed_jobs(result: Any) -> list[Row]:
    """Return the job records that a commit appended."""
    records = () if isinstance(result, Conflict) else enumerate(result.write.records, result.position)
    return [Row(b"", position, record) for position, record in records if isinstance(record, JobRecord)]


def _first(prefix: bytes, limit: int | None, start: bytes = b"", end: bytes = b"") -> Read:
    """Return the request that reads the first valid rows with a prefix."""
    start, end = start or prefix, end or prefix_end(prefix)
    return Read(lambda reader: list(islice(scan_valid(reader, start, end, limit or PAGE_RECORDS), limit)))
