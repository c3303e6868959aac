"""The job state machine, and the writes that apply it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, Literal

from msgspec.structs import replace

from journal._format.records import UNFINISHED, JobRecord, JobStatus
from journal._store import (
    Basis,
    Conflict,
    Receipt,
    Row,
    SpaceClass,
    Write,
    index_keys,
)

Transition = Literal["queue", "delay", "claim", "complete", "wait", "park", "release", "wake", "retry", "cancel"]

TRANSITIONS: Final[dict[Transition, dict[JobStatus, JobStatus]]] = {
    # A worker has seen the job but cannot run it yet.
    "queue": {"pending": "pending", "waiting": "pending", "parked": "pending"},
    "delay": {"pending": "waiting", "waiting": "waiting", "parked": "waiting"},
    "claim": {"pending": "running", "waiting": "running"},
    "complete": {"running": "completed"},
    "wait": {"running": "waiting"},
    "park": {"pending": "parked", "waiting": "parked", "running": "parked"},
    # The execution ended without a result: its worker stopped or died, or the job was cancelled.
    "release": {"running": "pending", "cancelled": "cancelled"},
    # The reason why the job could not run no longer applies.
    "wake": {"pending": "pending", "waiting": "pending", "parked": "pending"},
    "retry": {"parked": "pending"},
    "cancel": dict.fromkeys(UNFINISHED, "cancelled"),
}
"""For each event, the statuses in which it applies and the status that follows."""

_STATUS_FIELDS: Final[dict[str, Any]] = {
    **dict.fromkeys(("due_at", "reason", "error", "traceback", "effect", "wait", "gather", "actor", "note", "worker")),
    **dict.fromkeys(("owner", "claim", "permit", "ready_at", "ready_after", "assignee"), 0),
    **dict.fromkeys(("required_declarations", "topics", "counts"), ()),
    "is_isolated": False,
    "divergence": None,
}
"""The `JobRecord` fields that apply only to the current status, with the values to which `change` resets them."""
_NO_POSITION: Final = 1 << 62
"""A guard that no row matches."""


def supersede(row: Row[Any], at: int, **fields: Any) -> Write:
    """Return a write that appends a copy of a record, with `fields` changed.

    The write conflicts unless `row` is still the latest record. A row at position 0 has not been stored yet.
    """
    keys = index_keys(row.record)
    record = replace(row.record, at=at, previous=row.position, **fields)
    deleted = [(key, None) for key in keys] if row.position else []
    return Write(guards={keys[0]: row.position}, records=[record], rows=deleted)


def change(row: Row[JobRecord], event: Transition, at: int, **fields: Any) -> Write:
    """Return the write that applies an event to a job. A job that becomes pending is ready, unless it has to wait."""
    job = row.record
    status = TRANSITIONS[event][job.status]
    values = {**_STATUS_FIELDS, "status": status, "is_behind": job.is_behind, **fields}
    is_held = values["is_behind"] or values["topics"] or values.get("order", job.order) is None
    if status == "pending" and not is_held:
        values["due_at"] = 0
        values["ready_at"] = values["ready_at"] or at
        values["ready_after"] = values["ready_after"] or row.position or job.operation
    else:
        values.update(ready_at=0, ready_after=0)
    return supersede(row, at, **values)


def notify(row: Row[JobRecord], at: int) -> Write:
    """Return the write for a job whose topic has changed. Inside `wait_all`, a worker checks the other sources first."""
    if row.record.gather:
        return supersede(row, at, topics=())
    return change(row, "wake", at)


def fresh_budgets(job: JobRecord) -> dict[str, Any]:
    """Return the fields that reset the retry counters of a job and of its calls."""
    return {"generation": job.generation + 1, "failures": 0, "deaths": 0, "has_stalled": False}


def combine(writes: Iterable[Write]) -> Write:
    """Return one atomic write with the contents of several, and the highest of their space classes.

    If several writes supersede the same record, as when two topics wake one job, only the first is kept. If they expect
    different versions of a row, one of them is out of date, so the result conflicts.
    """
    guards: dict[bytes, int] = {}
    records: list[Any] = []
    rows: list[tuple[bytes, bytes | None]] = []
    basis: Basis = set()
    superseded = set()
    space_class, incarnation = SpaceClass.NEW_WORK, ""
    for write in writes:
        previous = getattr(write.records[0], "previous", 0) if write.records else 0
        if previous > 0 and previous in superseded:
            continue
        superseded.add(previous)
        for key, position in write.guards.items():
            if guards.setdefault(key, position) != position:
                guards[key] = _NO_POSITION
        records += write.records
        rows += write.rows
        basis.update(write.basis or ())
        space_class = max(space_class, write.space_class)
        incarnation = incarnation or write.incarnation
    return Write(guards, records, rows, space_class, incarnation=incarnation, basis=basis or None)


def appended(result: Receipt | Conflict) -> list[Row[Any]]:
    """Return the records that a commit appended."""
    if isinstance(result, Conflict):
        return []
    return [Row(b"", position, record) for position, record in enumerate(result.write.records, result.position)]


Changed = list[Row[Any]]
