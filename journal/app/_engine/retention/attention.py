"""Whether a worker or an operator still has to act on an app's effect."""

from __future__ import annotations

from collections.abc import Iterable

from journal import _store as store
from journal._core.effects import ledger
from journal._core.removal.dependents import has_row_in
from journal._core.stored_jobs.waking import is_resend_due
from journal._format import records
from journal._format.records import CallRecord, JobRecord, StoredEffectEvent
from journal._store import Row


def is_unsettled(state: Row[StoredEffectEvent], calls: list[CallRecord], jobs: list[Row[JobRecord]]) -> bool:
    """Return whether a worker or an operator still has to act on an effect. `jobs` are those of its `calls`.

    An app's effect that certainly did not happen is settled if its caller received that failure. So is a failed
    idempotent effect of cancelled jobs, which any later caller can retry.
    """
    entry = state.record
    if not has_row_in(state, store.OPEN, store.UNRESOLVED):
        return any(is_resend_due(call, state) for call in calls)
    if entry.phase is not records.FAILED or not calls or any(call.resend for call in calls):
        return True
    if entry.guarantee is records.IDEMPOTENT and sum(job.record.status == "cancelled" for job in jobs) == len(calls):
        return False
    is_unseen = entry.via is records.VIA_RECONCILE and any(not call.job for call in calls)
    return is_unseen or ledger.is_open(state)


def is_unattended(
    state: Row[StoredEffectEvent], calls: list[CallRecord], jobs: list[Row[JobRecord]], *, has_worker: bool
) -> bool:
    """Return whether an effect is unsettled, and no job or worker will continue it.

    An effect that did not happen needs an operator only if it is an app's, and no caller has received that outcome.
    """
    if any(will_continue(job.record) for job in jobs):
        return False
    if any(call.due_at is not None for call in calls):  # It waits for a worker's lookup or resend.
        return not has_worker and ledger.is_open(state)
    return is_unsettled(state, calls, jobs) and (bool(calls) or ledger.is_open(state))


def will_continue(job: JobRecord) -> bool:
    """Return whether a job will settle the effects that it has begun, by itself or once it is retried."""
    return job.status in records.UNFINISHED and job.reason != "uncertain"


def has_pending_outcome(late_events: Iterable[Row[StoredEffectEvent]]) -> bool:
    """Return whether an app's effect has a late success that a worker must apply, or an operator acknowledge."""
    return any(has_row_in(late, store.PENDING_OUTCOMES) for late in late_events)
