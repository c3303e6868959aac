"""The details of jobs and effects, and the effects that need an operator."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from itertools import chain, islice
from typing import Any, Final

from journal import _job_keys as keys
from journal._admin_values import EffectDetail, JobDetail
from journal._codec.keys import decode_key, encode_key, encode_prefix, has_prefix
from journal._codec.payloads import decode_json
from journal._core.effects import reading as effect_reading
from journal._core.effects.ledger import is_open, read_effect, read_state, record_of
from journal._core.jobs import reading as job_reading
from journal._core.jobs.changes import is_repeated_by_job, is_resend_due, is_resendable, newest_first
from journal._core.jobs.reading import info_of
from journal._core.log.streams import read_stream
from journal._core.maintenance.entries import log_entry
from journal._core.validation import check_int
from journal._job_keys import EVENTS, JOBS
from journal._records import (
    ERASED,
    FAILED,
    IDEMPOTENT,
    INTENT,
    UNCERTAIN,
    VIA_RECONCILE,
    CallRecord,
)
from journal._store import (
    EFFECTS,
    OPEN,
    STEPS,
    STREAMS,
    UNRESOLVED,
    Reader,
    Row,
    Store,
    checked,
    identity_key,
    scan_all,
    shorten,
    superseded,
)
from journal.values import LogEntry

_CALLERS_MAX: Final = 20
"""The maximum number of jobs shown for one effect. Any number of jobs may share a key."""


def attention(store: Store, *, prefix: Any, name: str | None, after: Any, limit: Any) -> list[EffectDetail]:
    """Return the effects that need an operator. See `Admin.attention`."""
    limit = None if limit is None else check_int(limit, "limit", 1)
    start, last = b"" if prefix is None else encode_prefix(prefix), b"" if after is None else encode_key(after)
    states = sorted(needing_attention(store), key=lambda state: state.record.key)
    found = (
        _effect_detail(store, row) for row in states if row.record.key > last and has_prefix(row.record.key, start)
    )
    return list(islice((effect for effect in found if name in (None, effect.name)), limit))


def needing_attention(store: Store) -> Iterator[Row]:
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
    """Read a step's result or an effect's events, current state first. Return `[]` for any other `kind`."""
    if kind == "step":
        return list(filter(None, reader.get([STEPS + shorten(encoded_key)])))
    state = read_effect(reader, encoded_key) if kind == "effect" else None
    return (
        effect_reading.read_events(reader, state) + effect_reading.read_late_events(reader, encoded_key)
        if state
        else []
    )
