"""Outcomes that their owner reported after another process had ended the attempt, as after a network partition.

Such a `LATE` record changes no phase by itself. A worker applies it to an effect of an `App` if no decision contradicts
it. If an at-most-once effect has run again meanwhile, a success marks a *known duplicate* until an operator
acknowledges it. A record that was dealt with is superseded by a copy whose `via` is not `RUN`.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from journal._core.effects import ledger
from journal._core.effects.duplicates import is_duplicate, is_same_attempt, is_success, read_duplicates, read_pending
from journal._core.effects.reading import read_late_events
from journal._core.requests import Context, Read, Steps
from journal._core.rows import combine, get_all
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import supersede
from journal._core.stored_jobs.waking import waking_jobs
from journal._format import records
from journal._format.job_index import JOBS, Topic
from journal._format.records import StoredEffectEvent, Via
from journal._store import Decision, Reader, Row, SpaceClass, Write

REASON: Final = "its owner reported the success late"
FAILURE_REASON: Final = "its owner reported late that it was not performed"


def acknowledge(encoded_key: bytes, position: int | None, note: str) -> Steps[bool]:
    """Acknowledge an effect's known duplicates, or only the one at `position`. Return whether there was one."""

    def decide(reader: Reader, _: object) -> Write:
        rows = [late for late, _ in read_duplicates(reader, encoded_key) if position in (None, late.position)]
        return combine(mark(late, records.VIA_RESOLVE, error=f"duplicate acknowledged: {note}") for late in rows)

    receipt = yield Decision(decide)
    return bool(receipt.write.records)


def mark(late: Row[StoredEffectEvent], via: Via, **fields: object) -> Write:
    """Return the write that marks a late outcome as dealt with. The copy keeps the time of the original."""
    return supersede(late, late.record.at, via=via, **fields)


def apply(ctx: Context, encoded_key: bytes | None = None) -> Steps[None]:
    """Apply the late outcomes that can be applied, of one effect or of all."""
    for late in (yield from Read(partial(read_pending, encoded_key=encoded_key))):
        decide = partial(_decide, late, ctx.now())
        if (yield from Read(partial(decide, cache={}))).records:
            yield Decision(decide)


def _decide(late: Row[StoredEffectEvent], at: int, reader: Reader, cache: dict[object, object]) -> Write:
    key = late.record.key
    state = ledger.read_effect(reader, key)
    is_app_effect = next(reading.read_callers(reader, "effect", key), None) is not None
    if not is_app_effect or is_duplicate(late.record, state):
        return Write()
    marked = mark(late, records.VIA_RECONCILE)
    if state is not None and _may_accept(late.record, state.record):
        entry = ledger.follow(state, records.ACCEPTED, at, records.VIA_RESOLVE, proof=late.record.proof, reason=REASON)
    elif state is not None and _may_fail(reader, late.record, state.record):
        if not reading.read_waiters(reader, Topic.RESOLUTION + key):
            # Unless a job is parked for the effect, nothing would run it again, so it is left to an operator.
            return Write() if _may_yet_park(reader, key) else marked
        entry = ledger.follow(state, records.FAILED, at, records.VIA_RESOLVE, reason=FAILURE_REASON)
    else:
        return marked
    write = combine([ledger.advance(state, [entry], SpaceClass.OUTCOME), marked])
    return waking_jobs(write, entry).decide(reader, cache)


def _may_accept(late: StoredEffectEvent, entry: StoredEffectEvent) -> bool:
    # A success has no proof if its result was rejected. `first_at` changes if the key is cleared.
    if not is_success(late) or late.proof is None or entry.first_at != late.first_at:
        return False
    if entry.phase is records.UNCERTAIN:
        return entry.via is not records.VIA_RESOLVE
    return entry.phase in (records.FAILED, records.RELEASED)


def _may_fail(reader: Reader, late: StoredEffectEvent, entry: StoredEffectEvent) -> bool:
    """Return whether a late failure proves that an uncertain effect did not happen."""
    is_given_up = entry.phase is records.UNCERTAIN and entry.via is not records.VIA_RESOLVE
    if late.guarantee is not records.AT_MOST_ONCE or not is_given_up or not is_same_attempt(late, entry):
        return False
    return not any(is_success(row.record) for row in read_late_events(reader, entry.key))


def _may_yet_park(reader: Reader, encoded_key: bytes) -> bool:
    """Return whether an unfinished job has called an effect, and has not gone on without its outcome."""
    calls = [row.record for row in reading.read_callers(reader, "effect", encoded_key)]
    jobs = get_all(reader, [JOBS + call.job for call in calls if call.job and not call.seen_outcome])
    return any(job and job.record.status in records.UNFINISHED for job in jobs.values())
