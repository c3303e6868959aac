"""The job state machine, and the writes that apply it.

A job has a *status*, which users see, and a `Place` in the queue. Every change is listed in `TRANSITIONS` or `MOVES`,
and `change` writes its record. `_broken_invariant` lists the fields that each status requires or forbids.
"""

from __future__ import annotations

from typing import Any, Final, Literal, get_args

from msgspec.structs import replace

from journal._core.requests import Steps, unconfirmed
from journal._format.records import ERASED, FINISHED, UNFINISHED, JobRecord, JobStatus, Place
from journal._store import (
    Conflict,
    Receipt,
    Row,
    Write,
    index_keys,
)

Transition = Literal[
    "queue", "delay", "claim", "complete", "fail", "wait", "park", "release", "wake", "retry", "cancel"
]

TRANSITIONS: Final[dict[str, dict[JobStatus, JobStatus]]] = {
    # A worker has seen the job but cannot run it yet.
    "queue": {"pending": "pending", "waiting": "pending", "parked": "pending"},
    "delay": {"pending": "waiting", "waiting": "waiting", "parked": "waiting"},
    "claim": {"pending": "running", "waiting": "running"},
    "complete": {"running": "completed"},
    "fail": {"running": "failed"},
    "wait": {"running": "waiting"},
    "park": {"pending": "parked", "waiting": "parked", "running": "parked"},
    # The execution ended without a result: its worker stopped or died, or the job was cancelled.
    "release": {"running": "pending", "cancelled": "cancelled"},
    # The reason why the job could not run no longer applies.
    "wake": {"pending": "pending", "waiting": "pending", "parked": "pending"},
    "retry": {"parked": "pending"},
    "cancel": dict.fromkeys(UNFINISHED, "cancelled"),
}
"""The changes that set a job's status: the statuses in which each applies, and the status that follows."""

Move = Literal[
    "fire", "advance", "notify", "watch", "unassign", "interrupt", "settle", "leave", "mark", "unmark", "erase"
]

MOVES: Final[dict[str, dict[Place, Place]]] = {
    # The deadline has passed. The job keeps its status and its reason until it is claimed.
    "fire": {"suspended": "ready", "checking": "ready"},
    # A delayed or parked job has become the first of its group.
    "advance": {"behind": "suspended"},
    # A source of the job's `wait_all` has become ready.
    "notify": {"suspended": "checking"},
    # The job goes on to wait for another source, or in the line of another limit.
    "watch": {"checking": "suspended", "suspended": "suspended"},
    # The only worker that could claim the job has stopped.
    "unassign": {"ready": "ready"},
    # A running job is asked to clean up. Its execution can record nothing more, and the next one raises `Cancelled`.
    "interrupt": {"claimed": "claimed"},
    # An effect of a finished job can no longer happen. When none can, the job leaves its group.
    "settle": {"holding": "holding"},
    "leave": {"holding": "done"},
    # The cancellation of a job's descendants starts or ends, or the job's content is erased.
    **{event: {place: place for place in get_args(Place)} for event in ("mark", "unmark", "erase")},
}
"""The changes that keep a job's status and its fields: the places in which each applies, and the place that follows."""

_STATUS_FIELDS: Final[dict[str, Any]] = {
    **dict.fromkeys(("due_at", "reason", "error", "traceback", "effect", "wait", "gather", "actor", "note", "worker")),
    **dict.fromkeys(("owner", "claim", "permit", "ready_at", "ready_after", "assignee", "yields_for"), 0),
    **dict.fromkeys(("required_declarations", "topics", "counts"), ()),
    "is_isolated": False,
    "is_sleeper": False,
    "divergence": None,
    "hold": None,
}
"""The `JobRecord` fields that apply only to the current status, with the values to which `change` resets them."""


def change(row: Row[JobRecord], event: Transition | Move, at: int, **fields: Any) -> Write:
    """Return the write that applies a change to a job, and sets `fields`. It conflicts like that of `supersede`.

    With a change in `TRANSITIONS`, pass `is_behind` if the job gets behind an earlier one, or stops being so.
    """
    job = row.record
    if event in MOVES:
        if job.owner:
            fields["claim"] = claim_position(row)
        return _append_job(row, replace(job, at=at, previous=row.position, place=MOVES[event][job.place], **fields))
    is_handed_over = bool(job.handover_tries) and job.status in ("pending", "waiting")
    if is_handed_over and event not in ("park", "cancel"):  # It may have to wait for a limit before its claim.
        fields = {"assignee": job.assignee, "required_declarations": job.handover_tries} | fields
    is_behind = fields.pop("is_behind", job.place == "behind")
    job = replace(job, at=at, previous=row.position, status=TRANSITIONS[event][job.status], **_STATUS_FIELDS | fields)
    place = _place_of(job, is_behind=is_behind)
    if place != "ready":
        return _append_job(row, replace(job, place=place, ready_at=0, ready_after=0))
    ready_after = job.ready_after or row.position or job.event_position
    return _append_job(row, replace(job, place=place, ready_at=job.ready_at or at, ready_after=ready_after))


def _append_job(row: Row[JobRecord], job: JobRecord) -> Write:
    if problem := _broken_invariant(job):
        raise AssertionError(f"job {job.op_id!r} of handler {job.handler!r} would be {job.status} {problem}")
    return _append(row, job)


def _broken_invariant(job: JobRecord) -> str | None:
    """Return how a job's fields contradict its status, or `None` if they do not.

    The index rows are derived from these fields, so such a record could strand the job or block others.
    """
    if job.status == "running" and not job.owner:
        return "without an owner"
    if job.owner and job.status not in ("running", "cancelled"):  # A cancelled job's execution has yet to end.
        return "with an owner"
    holds_room = job.counts or job.is_isolated
    if holds_room and not job.owner:  # Only the end of an execution frees them.
        return "without an owner, but with slots of limits or `is_isolated`"
    if job.is_sleeper and job.status != "waiting":  # A worker claims it as soon as it is due.
        return "with `is_sleeper`"
    has_diverged = job.hold is not None or job.divergence is not None
    if has_diverged and job.status != "parked":
        return "with a hold or a divergence"
    if job.result is not None and job.status not in FINISHED:
        return "with a result"
    return None


def claim_position(row: Row[JobRecord]) -> int:
    """Return the position of the claim of a job that has an owner."""
    return row.record.claim or row.position


def _place_of(job: JobRecord, *, is_behind: bool) -> Place:
    """Return the place of a job whose status has just been set."""
    if job.owner:
        return "claimed"
    if job.status in FINISHED and job.topics:
        return "holding"
    if job.status in FINISHED:
        return "done"
    if is_behind:
        return "behind"
    if job.gather and not job.topics:
        return "checking"
    if job.status != "pending" or job.topics:
        return "suspended"
    if job.order is None:
        return "backlog"
    return "ready"


def notify(row: Row[JobRecord], at: int, *, is_urgent: bool = True) -> Write:
    """Return the write for a job whose topic has changed.

    Inside `wait_all`, a worker checks the other sources first.
    """
    if row.record.gather:
        return change(row, "notify", at, topics=())
    if is_urgent or not row.record.yields_for:
        return change(row, "wake", at)
    return change(row, "wake", at, ready_at=max(at, row.record.at + row.record.yields_for))


def erase(row: Row[JobRecord], at: int, **signature: Any) -> Write:
    """Return the write that appends a copy of a finished job without its content."""
    blanks = dict.fromkeys(("error", "traceback", "cancellation"))
    return change(row, "erase", at, result=ERASED, reason="erased", labels=(), **blanks, **signature)


def expiry_marker(job: JobRecord, finished_at: int) -> JobRecord:
    """Return the record that retention appends in place of all those of a job."""
    return JobRecord(
        handler=job.handler,
        stream=job.stream,
        epoch=job.epoch,
        op_id=job.op_id,
        event_position=job.event_position,
        submitted_at=0,
        at=finished_at,
        status=job.status,
        place="done",
        result=ERASED,
        parent=job.parent,
        parent_id=job.parent_id,
        is_expired=True,
    )


def supersede(row: Row[Any], at: int, **fields: Any) -> Write:
    """Return a write that appends a copy of a record other than a job's, with `fields` changed.

    The write conflicts unless `row` is still the latest record. A row at position 0 has not been stored yet.
    """
    if isinstance(row.record, JobRecord):
        raise TypeError("a job changes only by an event; use change()")
    return _append(row, replace(row.record, at=at, previous=row.position, **fields))


def _append(row: Row[Any], record: Any) -> Write:
    keys = index_keys(row.record)
    deleted = [(key, None) for key in keys] if row.position else []
    return Write(guards={keys[0]: row.position}, records=[record], rows=deleted)


def fresh_budgets(job: JobRecord) -> dict[str, Any]:
    """Return the fields that reset the retry counters of a job and of its calls."""
    return {"generation": job.generation + 1, "failures": 0, "deaths": 0, "has_stalled": False}


def appended(result: Receipt | Conflict) -> list[Row[Any]]:
    """Return the records that a commit appended."""
    if isinstance(result, Conflict):
        return []
    rows = [Row(b"", position, record) for position, record in enumerate(result.write.records, result.position)]
    if result.shared:
        rows += appended(result.shared)
    return rows


def sweep(duty: Steps[object]) -> Steps[list[Row[Any]]]:
    """Run a background duty as `unconfirmed`, and return the records that it has appended."""
    changed: list[Row[Any]] = []
    yield from unconfirmed(duty, lambda receipt: changed.extend(appended(receipt)))
    return changed
