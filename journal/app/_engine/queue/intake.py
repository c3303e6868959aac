"""Saving an app's declarations, and recording new jobs whose place in the queue does not follow from log order."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any

import msgspec

from journal import _store as store
from journal._codec.keys import check_name
from journal._core.log import outbox
from journal._core.log.hooks import Hooks
from journal._core.requests import Context, Read, Steps
from journal._core.rows import all_rows, combine, first_rows, get_all
from journal._core.stored_jobs import reading, topics
from journal._core.stored_jobs.states import change
from journal._format import job_index as keys, records
from journal._format.records import CursorRow, HandlerRow, JobRecord, Labels
from journal._store import PAGE_RECORDS, Decision, Reader, Row, Write
from journal._support.redaction import error_text
from journal._support.sizes import KEY_BYTES_MAX, LABELS_MAX
from journal.app._engine.limits.limits import LimitStates, counts_for
from journal.app._engine.limits.pauses import replace_pause
from journal.app._engine.model.declarations import AppContext, Debounce, HandlerSpec
from journal.app._engine.queue import privacy, relay, schedules

Effects = Mapping[str, records.EffectRow]


class NewJob(msgspec.Struct):
    """A job that a worker is seeing for the first time.

    Attributes:
        fields: The `JobRecord` fields that the handler's functions have computed.
        error: Why one of those functions failed.
    """

    row: Row[JobRecord]
    fields: dict[str, Any] = {}
    error: str | None = None


def register(ctx: Context, hooks: Hooks, handlers: Collection[HandlerSpec], effects: Effects) -> Steps[None]:
    """Save the new handlers and the new or changed effects.

    Raise `ValueError` and save none if a handler is invalid.
    """
    head = yield from Read(lambda reader: reader.head())
    if not (yield from Read(partial(_is_registered, handlers, effects))):
        if reacting := [handler for handler in handlers if handler.on]:
            if (yield from Read(outbox.count_waiting)):  # The drain would refuse a job whose stream is not private yet.
                yield Decision(partial(_reserve_streams, handlers, ctx.now()))
            yield from outbox.drain(ctx, hooks)  # These entries are from the past too.
            head = yield from Read(lambda reader: reader.head())
        for handler in reacting:
            yield from Read(partial(relay.check_start, handler=handler), is_long=True)
        at = ctx.now()
        yield Decision(lambda reader, _: _registration(reader, handlers, effects, head=head, at=at))


def _reserve_streams(handlers: Collection[HandlerSpec], at: int, reader: Reader, _: object) -> Write:
    return privacy.make_private(reader, handlers, at)


def _is_registered(handlers: Collection[HandlerSpec], effects: Effects, reader: Reader) -> bool:
    """Return whether everything is saved.

    Only a commit may reject a handler, since another process may be saving it.
    """
    streams = {name: saved.stream for name, saved in reading.read_handlers(reader).items()}
    has_handlers = all(streams.get(handler.name) == handler.stream for handler in handlers)
    return has_handlers and not _unsaved_effects(reader, effects)


def _unsaved_effects(reader: Reader, effects: Effects) -> list[tuple[bytes, bytes | None]]:
    """Return the rows to put for the effects that are new or have changed."""
    declared = {store.EFFECT_NAMES + name.encode(): store.encode(effect) for name, effect in effects.items()}
    saved = {key: row.value for key, row in get_all(reader, declared).items() if row}
    return [(key, value) for key, value in declared.items() if saved.get(key) != value]


def _registration(reader: Reader, handlers: Collection[HandlerSpec], effects: Effects, *, head: int, at: int) -> Write:
    saved = reading.read_handlers(reader)
    new = [handler for handler in handlers if handler.name not in saved]
    writes = []
    for handler in handlers:
        check_handler(reader, handler, saved)
        if handler.name not in saved:
            saved[handler.name] = HandlerRow(handler.stream, 0)  # A later one in the list must not share the stream.
            writes += _save_handler(reader, handler, at)
            if handler.on:
                start = head if handler.start == "end" else 0
                writes.append(relay.create_cursor(reader, handler, start, at))
    writes.append(privacy.make_private(reader, new, at))
    writes.append(Write(rows=_unsaved_effects(reader, effects)))
    return combine(writes)


def check_handler(reader: Reader, handler: HandlerSpec, saved: Mapping[str, HandlerRow]) -> None:
    """Raise `ValueError` if a saved handler was of another kind, or a new one cannot have its name."""
    name = handler.name
    if name not in saved:
        privacy.check_stream(reader, handler, saved)
        _check_earlier_jobs(reader, handler)
    elif saved[name].stream != handler.stream:
        raise ValueError(
            f"handler {name!r} has its jobs in stream {saved[name].stream!r}, not {handler.stream!r}; "
            "use a new name to change between @app.handler, @app.reaction and @app.schedule"
        )


def _check_earlier_jobs(reader: Reader, handler: HandlerSpec) -> None:
    """Raise `ValueError` if a retired handler of the same name has left jobs in another stream.

    The key of a job's effect names the handler but not the stream, so an old job and a new one could share an effect.
    """
    name = handler.name
    if reader.get([keys.RETIRED + name.encode()])[0] is None:
        return
    for status in records.FINISHED:
        for row in first_rows(reader, keys.status_prefix(status, name), 1):
            if row.record.stream != handler.stream:
                raise ValueError(
                    f"handler {name!r} is new, but a retired handler of that name has left jobs in stream "
                    f"{row.record.stream!r}; give the new handler another name="
                )


def _save_handler(reader: Reader, handler: HandlerSpec, at: int) -> list[Write]:
    name = handler.name
    cursor, retirement = reader.get([reading.handler_cursor_key(name), keys.RETIRED + name.encode()])
    start = 0
    if cursor:  # The handler is not new: `reindex` dropped its corrupt row.
        start = store.decode_row(cursor, CursorRow).cursor
    elif retirement:  # It gets no job for what was submitted before it was retired.
        start = retirement.position
    rows = [
        (store.HANDLERS + name.encode(), store.encode(HandlerRow(handler.stream, start))),
        (reading.handler_cursor_key(name), store.encode(CursorRow(start, handler.stream, at))),
    ]
    if retirement:
        resumed = replace_pause(retirement, records.PauseRecord("handler", name, at))
        return [Write(rows=rows), resumed, *schedules.skip_until(reader, name, at)]
    return [Write(rows=rows)]


def save_cursor(handler: HandlerSpec, position: int, at: int) -> Write:
    """Return the write that moves a handler's cursor. Every job through that position must have a record."""
    row = (reading.handler_cursor_key(handler.name), store.encode(CursorRow(position, handler.stream, at)))
    return Write(guards={keys.RETIRED + handler.name.encode(): 0}, rows=[row])


def labels_of(handler: HandlerSpec, operation: Any) -> Labels:
    """Call a handler's `labels` function, and check its result."""
    labels = handler.labels(operation) if handler.labels else {}
    pairs = check_labels(labels)
    if len(pairs) > LABELS_MAX:
        raise ValueError(f"labels must return at most {LABELS_MAX} labels, not {len(pairs)}")
    return pairs


def check_labels(labels: Any) -> Labels:
    """Return a mapping of labels as sorted pairs."""
    if not isinstance(labels, Mapping):
        raise TypeError(f"labels must be a dict of strings, not {type(labels).__name__}")
    pairs = []
    for name, value in labels.items():
        checked = check_name(name, "the name of a label", KEY_BYTES_MAX)
        pairs.append((checked, check_name(value, f"label {checked!r}", KEY_BYTES_MAX, empty=True)))
    return tuple(sorted(pairs))


def _priority_of(handler: HandlerSpec, operation: Any) -> int:
    priority = handler.priority(operation) if handler.priority else 0
    if not isinstance(priority, int):
        raise TypeError(f"priority must return an int, not {type(priority).__name__}")
    if abs(priority) > keys.PRIORITY_MAX:
        raise ValueError(f"priority must return an integer above -2**63 and below 2**63, not {priority}")
    return int(priority)


def order_of(ctx: Context, handler: HandlerSpec, payload: bytes) -> bytes:
    """Return the `JobRecord.order` for an input. The exceptions of `ordered_by` and of decoding propagate."""
    if handler.ordered_by is None:
        return b""
    decode = handler.on.decode_for_order if handler.on else handler.schema.decode
    return ctx.codec.fingerprint(handler.ordered_by(decode(payload)))


def try_order(ctx: Context, handler: HandlerSpec, payload: bytes) -> bytes | None:
    """Act like `order_of`, but return `None` if that fails."""
    with contextlib.suppress(Exception):
        return order_of(ctx, handler, payload)
    return None


def prepare(ctx: Context, handler: HandlerSpec, row: Row[JobRecord], payload: bytes) -> NewJob:
    """Compute a job's labels and priority, unless that was done before."""
    job = NewJob(row, {"is_unprepared": False})
    has_nothing_to_compute = handler.labels is None and handler.priority is None
    if not row.record.is_unprepared or has_nothing_to_compute:
        return job
    try:
        operation = handler.schema.decode(payload)
        priority = _priority_of(handler, operation)
        labels = row.record.labels or labels_of(handler, operation)
    except Exception as error:  # noqa: BLE001 - recorded
        return NewJob(row, error=error_text(error, ctx.redact))
    job.fields.update(labels=labels, priority=priority)
    return job


def first_write(job: NewJob, write: Write) -> Write:
    """Complete a write that applies `NewJob.fields`: add the job's labels, and guard a job that had no record."""
    record = job.row.record
    identity = (record.stream, record.epoch, record.op_id)
    if job.fields.get("labels") and not record.labels:
        labels = records.LabelRecord(
            record.handler, *identity, at=record.submitted_at, number=record.event_position, labels=job.fields["labels"]
        )
        write.records = [*write.records, labels]
    if not job.row.position:  # Retention may have deleted the job since it was read.
        write.guards[store.identity_key(*identity)] = record.event_position
    return write


def enqueue(job: NewJob, at: int, not_before: int = 0, **fields: Any) -> Write:
    """Return the write that records a new job: parked if it has an `error`, waiting if delayed, or else pending."""
    record = job.row.record
    fields = job.fields | fields
    not_before = max(not_before, record.not_before)
    if job.error is not None:
        return first_write(job, change(job.row, "park", at, reason="invalid-operation", error=job.error, **fields))
    if not_before > at:
        return first_write(job, change(job.row, "delay", at, reason="delay", due_at=not_before, **fields))
    ready_at = max(record.submitted_at, not_before)
    return first_write(
        job, change(job.row, "queue", at, ready_at=ready_at, ready_after=record.event_position, **fields)
    )


def claim(app: AppContext, handler: HandlerSpec, job: NewJob, at: int, **fields: Any) -> Write:
    """Return the write that claims a job for this process.

    It conflicts if the job has changed or its handler is paused.
    """
    record = job.row.record
    is_isolated = keys.lane_kind(record) is keys.LaneKind.ISOLATED
    fields.update(job.fields, owner=app.ctx.store.owner, worker=app.process)
    fields.update(cleans_up=handler.cleanup is not None, debounced_at=0, debounced_after=0)
    fields.update(handler_counts=(), is_counted=False)
    claimed = change(job.row, "claim", at, is_new=False, assignee=record.assignee, is_isolated=is_isolated, **fields)
    write = first_write(job, claimed)
    write.guards[keys.pause_key("handler", record.handler)] = 0
    if is_isolated:
        write.guards[keys.ISOLATED] = 0
    return write


def join_schedule_group(reader: Reader, job: NewJob, at: int) -> Write:
    """Return the write that gives a job of a schedule with `overlap=False` its turn, or puts it in line for that."""
    key = keys.GROUP_HEADS + keys.name_key(job.row.record.handler) + keys.SCHEDULE_ORDER
    (head,) = reader.get([key])
    write = enqueue(job, at, order=keys.SCHEDULE_ORDER, is_behind=head is not None)
    write.guards[key] = head.position if head else 0
    return write


def admit(ctx: Context, handler: HandlerSpec) -> Steps[int | None]:
    """Record one page of the jobs after a handler's cursor, and move the cursor. Run this under `sweep`.

    Return the position after which the next page starts, or `None` if nothing more can be recorded.
    """
    # Every payload is needed here. Reading them with the page bounds its size.
    read = partial(
        reading.read_backlog, handler=handler.name, stream=handler.stream, limit=PAGE_RECORDS, may_omit=False
    )
    page = yield from Read(read)
    rows = [row for row in page.jobs if row.record.order is None and row.record.status not in records.FINISHED]
    payloads = yield from Read(partial(reading.read_payloads, jobs=rows))

    now, through = ctx.now(), page.through
    jobs, obstacle = [], []
    for row, payload in zip(rows, payloads, strict=True):
        try:
            order = order_of(ctx, handler, payload)
        except Exception as error:  # noqa: BLE001 - recorded
            if row.record.status != "parked":
                obstacle.append(enqueue(NewJob(row, error=error_text(error, ctx.redact)), now))
            # The cursor stays before this job, which holds back all later jobs.
            through = row.record.event_position - 1
            break
        jobs.append(prepare(ctx, handler, row, payload))
        jobs[-1].fields["order"] = order

    def decide(reader: Reader, _: object) -> Write:
        writes = _place(reader, handler, jobs, now)
        return combine([*writes, *obstacle, save_cursor(handler, through, now)])

    if jobs or obstacle or through > page.cursor:
        result = yield from Decision(decide)
        if isinstance(result, store.Conflict):
            return page.cursor
    is_held_back = through != page.through
    if is_held_back or page.is_last:
        return None
    return through


def _place(reader: Reader, handler: HandlerSpec, jobs: list[NewJob], at: int) -> list[Write]:
    """Return the writes that put new jobs into the queue, or behind the earlier jobs of their groups."""
    prefix = keys.GROUP_HEADS + keys.name_key(handler.name)
    heads = get_all(reader, [prefix + job.fields["order"] for job in jobs if job.fields["order"]])
    busy = {key.removeprefix(prefix) for key, head in heads.items() if head}
    if handler.debounce is not None:
        return _debounce(reader, handler.name, handler.debounce, jobs, busy, at)
    writes = []
    for job in jobs:
        order = job.fields["order"]
        writes.append(enqueue(job, at, is_behind=order in busy))
        if order:
            busy.add(order)
    return writes


def _debounce(
    reader: Reader, handler: str, debounce: Debounce, jobs: list[NewJob], busy: set[bytes], at: int
) -> list[Write]:
    """Act like `_place`, but let the last job of each group replace the unstarted ones and take their place."""
    groups: dict[bytes, list[NewJob]] = {}
    for job in jobs:
        groups.setdefault(job.fields["order"], []).append(job)
    counts = LimitStates(reader, at)
    writes, replaced = [], []
    for order, arrivals in groups.items():
        prefix = keys.ORDER_GROUPS + keys.name_key(handler) + order
        queued = all_rows(reader, prefix) if order in busy else []
        burst = [NewJob(row) for row in queued if row.record.is_new] + arrivals
        replaced += burst[:-1]

        first, last = burst[0].row.record, burst[-1].row.record
        debounced_at = first.debounced_at or first.submitted_at
        not_before = last.submitted_at + debounce.quiet
        if debounce.maximum is not None:
            not_before = min(not_before, debounced_at + debounce.maximum)
        place = {
            "is_behind": any(not row.record.is_new for row in queued),
            "priority": max(job.fields.get("priority", job.row.record.priority) for job in burst),
            "debounced_at": debounced_at,
            "debounced_after": first.debounced_after or first.event_position,
        }
        writes.append(enqueue(burst[-1], at, not_before, **place))
        is_due = max(not_before, last.not_before) <= at
        for count in counts.load(first.awaited_limits):
            reservation = count.reservations.pop(keys.key_of(first), None)
            if reservation and is_due:  # A job that is still delayed would keep the room from others.
                count.reserve(keys.key_of(last))

    watched = get_all(reader, [store.WATCHED + keys.key_of(job.row.record) for job in replaced])
    for job in replaced:
        cancellation = change(job.row, "cancel", at, reason="superseded", awaited_limits=(), **job.fields)
        writes.append(first_write(job, cancellation))
        if watched[store.WATCHED + keys.key_of(job.row.record)]:
            writes += topics.wake_watchers(reader, job.row.record, at)
    return writes + counts.writes()


def find_error(ctx: Context, handler: HandlerSpec, row: Row[JobRecord], payload: bytes) -> str | None:
    """Return the error for which this code would park a job as `invalid-operation`, or `None`."""
    try:
        counts_for(ctx, handler.limits, handler.schema.decode(payload))
        if row.record.order is None:
            order_of(ctx, handler, payload)
    except Exception as error:  # noqa: BLE001 - returned
        return error_text(error, ctx.redact)
    return prepare(ctx, handler, row, payload).error
