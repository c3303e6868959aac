"""Claims the jobs of handlers that have limits, if those have room.

A job whose `by` value is busy waits in the line for that value. If a whole limit is full, the job stays where it is, so
that the usual rules choose the next one.
"""

from __future__ import annotations

from typing import Any

import msgspec

from journal._core.rows import combine
from journal._core.stored_jobs.states import change
from journal._format import job_index as keys
from journal._format.job_index import LaneKind, Topic
from journal._store import TIME_MAX, Reader, Write
from journal.app._engine.changes.cancelling import cancel_if_below_mark
from journal.app._engine.limits import limits
from journal.app._engine.model.declarations import AppContext
from journal.app._engine.queue import intake
from journal.app._engine.queue.choosing import Choice


class FullLimits(msgspec.Struct):
    """The limits that kept jobs from being claimed.

    Attributes:
        blocked: The new entries for `Queue.blocked`.
        counts: The counts for which a job was put in line.
    """

    blocked: dict[tuple[str, bool], int] = {}
    counts: set[bytes] = set()


def claim_limited(app: AppContext, choices: list[Choice], reader: Reader, cache: dict[Any, Any]) -> Write:
    """Return the write that claims the jobs for which the limits have room. Its `answer` is a `FullLimits`."""
    counts = limits.LimitStates.of(app, reader, cache)
    counts.load(key for choice in choices for key in choice.counts)
    writes, cancellations, full = [], [], FullLimits()
    for choice in choices:
        job = choice.job.row.record
        if job.parent and (cancellation := cancel_if_below_mark(job, counts.now, reader)).records:
            cancellations.append(cancellation)
            continue
        blocker = _find_blocker(choice, counts)
        if blocker is None:
            if choice.needs_slot:  # Otherwise the `Chooser` has kept no slot for it, and it returns to its lane.
                writes.append(_claim_with_permit(app, choice, counts))
        elif limits.is_shared(blocker.key):
            full.blocked[job.handler, choice.lane.kind is LaneKind.COUNTED] = blocker.retry_at() or TIME_MAX
        else:
            full.counts.add(blocker.key)
            writes += _put_in_line(choice, counts, blocker)
    # Two cancellations might wake the same job, so the others are left to later rounds.
    write = combine([*writes, *cancellations[:1], *counts.writes()])
    return msgspec.structs.replace(write, answer=full)


def _find_blocker(choice: Choice, counts: limits.LimitStates) -> limits.LimitState | None:
    """Return a count that has no room for a job, if there is one."""
    job = choice.job.row.record
    if job.is_counted:  # It continues an execution that the rate has counted, so it needs only free slots.
        return next(iter(counts.find_full(choice.counts, is_start=False)), None)
    key = keys.key_of(job)
    rank = keys.limit_rank(job.priority, _waiting_since(choice, counts.now), key)
    return counts.find_blocker(choice.counts, key, rank)


def _claim_with_permit(app: AppContext, choice: Choice, counts: limits.LimitStates) -> Write:
    """Take room in each of a job's counts, and return its claim."""
    job = choice.job.row.record
    permit = next(app.permits)
    for count in counts.load(choice.counts):
        count.take(keys.key_of(job), app.ctx.store.owner, permit, is_start=not job.is_counted)
    held = tuple(count.key for count in counts.load(choice.counts) if count.bounds.concurrency)
    fields: dict[str, Any] = {"counts": held, "permit": permit}
    was_in_handlers_line = bool(job.awaited_limits) and job.awaited_limits == _own_counts(choice)
    if was_in_handlers_line:  # A job that has waited for a call's limits still needs those reservations.
        fields["awaited_limits"] = ()
    return choice.to_write(app, counts.now, **fields)


def _put_in_line(choice: Choice, counts: limits.LimitStates, blocker: limits.LimitState) -> list[Write]:
    """Return the writes that make a job wait for `blocker`."""
    job = choice.job.row.record
    key, own_counts = keys.key_of(job), _own_counts(choice)
    no_longer_awaited = set(job.awaited_limits) - set(own_counts)
    counts.cancel_reservations(sorted(no_longer_awaited), key)
    counts.add_waiter(blocker, own_counts, key, choice.counts)
    line = {
        "topics": (Topic.LIMIT + blocker.key,),
        "awaited_limits": own_counts,
        "limited_since": _waiting_since(choice, counts.now),
        "handler_counts": choice.counts,
    }
    write = change(choice.job.row, "queue", counts.now, reason="limit", **choice.job.fields, **line)
    return [intake.first_write(choice.job, write), Write(basis=choice.basis)]


def _own_counts(choice: Choice) -> tuple[bytes, ...]:
    """Return the counts of a job's `by` values."""
    return tuple(count for count in choice.counts if not limits.is_shared(count))


def _waiting_since(choice: Choice, now: int) -> int:
    """Return the time that gives a job its place, both in the handler's line and in that of a call."""
    job = choice.job.row.record
    return job.limited_since or job.debounced_at or now
