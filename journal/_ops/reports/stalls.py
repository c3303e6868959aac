"""Consumers that have stopped without saving a failure, because they hang, crash or do not run."""

from __future__ import annotations

from itertools import chain
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import decode_key
from journal._base.format import records
from journal._base.support.times import to_nanoseconds
from journal._engine.consumers.events import crashes
from journal._engine.consumers.progress.ownership import live_owner
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.effects import ledger
from journal._engine.log import cursors, reading
from journal._ops.reports.cursor_failures import STUCK_SECONDS, has_retry_loop
from journal.values import Committed
from journal.values.admin import CursorAction, CursorStatus

_SILENT_NANOSECONDS: Final = 3_600 * 10**9
"""How long a running consumer may have work and show no activity. An alert on the lag can be stricter."""
_ABSENT_NANOSECONDS: Final = STUCK_SECONDS * 10**9
"""How long a consumer may have work and no process. A restart of the service takes less."""
_OVERDUE_NANOSECONDS: Final = 60 * 10**9
"""How long an effect may outlast its `run_timeout`, which leaves time to record its outcome."""
_CRASHES_MAX: Final = 5
"""Fewer deaths in a row may be a deployment."""
STALLS: Final = {
    "hung": "An effect of the consumer has not returned.",
    "unattended": "No process runs the consumer.",
    "crashing": "The consumer's processes keep dying before they save any progress.",
}


def lacks_process(status: CursorStatus) -> bool:
    """Return whether a consumer needs a process of its own, and has none. One that is paused doesn't need any."""
    return has_retry_loop(status) and not status.is_running and not status.is_paused


def is_stopped(status: CursorStatus) -> bool:
    """Return whether a consumer has work, but no process that would do it."""
    has_work = bool(status.position or status.deferred_events or _queued_retries(status))
    return has_work and lacks_process(status)


def _queued_retries(status: CursorStatus) -> list[CursorAction]:
    """Return an operator's requests to retry parked events."""
    return [each for each in status.parked if each.action == "retry"]


def first_crash(
    reader: storage.Reader, name: str, row: records.CursorRow, effects: list[records.StoredEffectEvent]
) -> records.StoredEffectEvent | None:
    """Return the first effect of an unread event that keeps ending the processes of a consumer."""
    ahead = [each for each in effects if each.consumer == name and each.event_position > row.cursor]
    found = [each for each in ahead if crashes.is_crashing(reader, each) and cursor_actions.blocks_event(reader, each)]
    return min(found, key=attrgetter("event_position"), default=None)


def stops_before(
    failure: records.ConsumerFailure | None, event: Committed | None, crash: records.StoredEffectEvent
) -> bool:
    """Return whether the failure at a consumer's next event keeps it from repeating a crashing effect."""
    if failure is None or event is None:
        return False
    return event.position < crash.event_position or failure.reason in ("conflict", "orphaned")


def with_stall(
    reader: storage.Store,
    status: CursorStatus,
    row: records.CursorRow,
    effects: list[records.StoredEffectEvent],
    now: int,
) -> CursorStatus:
    """Mark a consumer that has work as stuck, if it has stopped without an exception."""
    has_died = bool(row.owner) and not status.is_running
    keeps_dying = row.crashes + has_died >= _CRASHES_MAX and status.lag_seconds >= STUCK_SECONDS
    # During a delay, no owner can save any progress.
    is_delayed = status.retry_at is not None and now < to_nanoseconds(status.retry_at)
    if keeps_dying and not is_delayed:
        return _stalled(status, "crashing")

    own = [each for each in effects if each.consumer == status.name]
    running = _running_effects(reader, status, row, own)
    for entry in sorted(running, key=attrgetter("event_position")):
        if is_hung(entry, now):
            # The saved cursor can be behind.
            if event := reading.Scan(reader, row.stream, entry.event_position - 1).first(1):
                status = replace(status, stream=event.stream, op_id=event.op_id, position=event.position)
            if status.pid is None and (caller := reader.owner_status(entry.owner)):
                status = replace(status, pid=caller.pid, host=caller.host)
            return replace(_stalled(status, "hung"), key=decode_key(entry.key))

    if row.kind == cursors.RECOVER_KIND:  # Its program may run only once a night.
        return status
    # A program that keeps calling `recover` at a failing effect would make the alarm for a missing process flap.
    is_only_retrying = not status.is_running and row.failure is not None
    if running and not is_only_retrying:  # Each of them still has time.
        return status
    if status.retry_at is not None:  # A new owner has replaced `active_at`, but waits for the same delay.
        row = replace(row, active_at=max(row.active_at, to_nanoseconds(status.retry_at)))
    patience = _SILENT_NANOSECONDS if status.is_running else _ABSENT_NANOSECONDS
    is_work_recent = _age_of_work(status, now) < patience
    if is_work_recent or _was_active(reader, status, row, own, since=now - patience):
        return status
    return _stalled(status, "hung" if status.is_running else "unattended")


def _age_of_work(status: CursorStatus, now: int) -> float:
    """Return for how many nanoseconds a consumer has had something to do."""
    ages = [status.lag_seconds * 1e9]
    # Once a consumer with several workers has deferred a retry, its backoff decides when it's due.
    if not status.is_running and not status.deferred_events:
        ages += [now - to_nanoseconds(each.at) for each in _queued_retries(status)]
    return max(ages)


def _running_effects(
    reader: storage.Store, status: CursorStatus, row: records.CursorRow, own: list[records.StoredEffectEvent]
) -> list[records.StoredEffectEvent]:
    """Return those of a consumer's effects that a live process is running."""
    intents = [each for each in own if each.phase is records.INTENT]
    if row.kind == cursors.RECOVER_KIND:  # Any process may run its effects.
        return [each for each in intents if reader.owner_status(each.owner)]
    # A call of `recover` may be catching up before the consumer starts. A silent process doesn't count, because that is
    # all that PostgreSQL ever knows of a killed container.
    if not status.is_running:
        return [each for each in intents if live_owner(reader, each.owner)]
    # An intent of an earlier owner was interrupted, so it is not a running effect.
    return [each for each in intents if each.owner == row.owner]


def is_hung(entry: records.StoredEffectEvent, now: int) -> bool:
    """Return whether a running effect is a minute past its `run_timeout`, or has run for an hour without one."""
    if entry.not_after:
        return now >= entry.not_after + _OVERDUE_NANOSECONDS
    return now >= entry.at + _SILENT_NANOSECONDS


def _was_active(
    reader: storage.Reader,
    status: CursorStatus,
    row: records.CursorRow,
    unsettled: list[records.StoredEffectEvent],
    *,
    since: int,
) -> bool:
    """Return whether a consumer's cursor, its unsettled effects or the log's last page show activity after `since`."""
    if max(row.at, row.active_at) > since:
        return True
    # One event can have effects for hours, and the consumer may be between two of them.
    recent = reader.read_log(max(reader.head() - storage.PAGE_RECORDS, 0), storage.PAGE_RECORDS)
    entries = (each.record for each in recent if isinstance(each.record, records.StoredEffectEvent))
    own = [each for each in chain(unsettled, entries) if each.consumer == status.name and each.at > since]
    if status.is_running:
        return bool(own)
    # A consumer's own retries set `active_at`. Those of `recover` must not hide that it has no process.
    return any(ledger.is_final(each) for each in own)


def _stalled(status: CursorStatus, reason: str) -> CursorStatus:
    error = f"{STALLS[reason]} Its last error: {status.error}" if status.is_stuck and status.error else STALLS[reason]
    return replace(status, error=error, is_stuck=True, reason=reason, retry_at=None, advice=None)
