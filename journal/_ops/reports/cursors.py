"""How far each saved cursor is behind, and what blocks it."""

from __future__ import annotations

from datetime import datetime
from itertools import islice
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from journal import errors
from journal._base import storage
from journal._base.format import records, tables
from journal._base.support.times import to_due_datetime, to_nanoseconds
from journal._engine.consumers.events import crashes
from journal._engine.consumers.progress import delays, ownership
from journal._engine.consumers.progress.failures import WAITING
from journal._engine.consumers.repairs import cursor_actions, resolutions
from journal._engine.effects import ledger
from journal._engine.log import cursors, reading, restores, streams
from journal._engine.log.metadata import stored_at
from journal._ops.reports.action_lists import action_of, read_listing
from journal._ops.reports.cursor_advice import (
    FAILED_RETRY_ADVICE,
    OLDER_CODE_ADVICE,
    PAUSED_ADVICE,
    STOPPED_ADVICE,
    UNORDERED_ADVICE,
    advice_for,
    with_next_attempt,
)
from journal._ops.reports.cursor_failures import (
    STUCK_SECONDS,
    WAITING_NANOSECONDS_MAX,
    describe_grace,
    has_retried_too_long,
    infer_failure,
    is_recovery_stuck,
    with_failure,
)
from journal._ops.reports.holds import blocking_holds, describe_blocking
from journal._ops.reports.outages import Outages, is_explained_by_outage
from journal._ops.reports.stalls import first_crash, is_stopped, stops_before, with_stall
from journal._ops.reports.waiting import LISTED_MAX, FailedRetries, WaitingRows
from journal.values import Committed
from journal.values.admin import CursorAction, CursorStatus, WaitingEvent

_PAGES_MAX: Final = 4
"""How much of the log is searched for an event. Any number of effects can follow an abandoned cursor."""
_STREAMS_MAX: Final = 250
"""The most streams that are then searched one by one, because each takes several reads."""
_UNKEYED_ERROR: Final = (
    "ordered_by raised an exception for this event. It has no effects so far, but an earlier event may give it some."
)
_ENDLESS_ERROR: Final = (
    "The consumer has been working on this event for a week, and it has neither finished nor failed."
)
_ENDLESS_ADVICE: Final = (
    "Restart the process, and give a timeout to whatever can block in intents, a handler, a condition or a command."
)


class Selection(msgspec.Struct, frozen=True):
    """The failed events to list: those of one stream or of all, and how many of them."""

    stream: str | None = None
    limit: int = LISTED_MAX


_FIRST_OF_ALL: Final = Selection()


def cursor_statuses(
    store: storage.Store,
    now: int,
    indexes: cursor_actions.Indexes,
    unsettled: list[ledger.State],
    selection: Selection = _FIRST_OF_ALL,
) -> list[CursorStatus]:
    """Return the status of each saved cursor, sorted by name."""
    rows = {row.key[1:].decode(errors="replace"): row for row in storage.scan_all(store, tables.CURSORS)}
    effects = [state.record for state in unsettled]
    return [_status(store, name, rows[name], effects, now, indexes=indexes, selection=selection) for name in rows]


def consumer_state(status: CursorStatus) -> str:
    """Return the name that the commands and the pages give to a consumer's state."""
    if status.is_paused and not status.is_stuck:
        return "paused"
    if is_stopped(status) and not status.is_stuck:
        return "stopped"
    if status.reason == WAITING and not status.is_stuck:
        return "waiting"
    if status.reason:
        return "stuck" if status.is_stuck else "delayed"
    if status.is_running:
        return "running"
    return "behind" if status.lag_seconds else "idle"


def _status(
    store: storage.Store,
    name: str,
    stored: storage.Row,
    effects: list[records.StoredEffectEvent],
    now: int,
    *,
    indexes: cursor_actions.Indexes,
    selection: Selection,
) -> CursorStatus:
    status = CursorStatus(name, 0, 0.0, is_running=False)
    try:
        row = storage.decode_row(stored, records.CursorRow)
        owner = ownership.live_owner(store, row.owner)
        age = max(now - row.at, 0) / 1e9
        status = CursorStatus(name, row.cursor, age, owner is not None, kind=row.kind, unread_seconds=age)
        if owner is not None:
            status = replace(status, pid=owner.pid, host=owner.host)
        listing = read_listing(store, name, row.revision, indexes)
        parked = cursor_actions.read_parked(store, listing.parked)
        status = replace(status, parked=_list_parked(store, row, parked), actions=listing.actions)
        waiting = WaitingRows(store, name, row, indexes[name], parked)
        status = waiting.with_counts(status)
        pause = indexes[name].pause
        if pause is not None:  # It is not expected to make progress, so that is no sign of a stall.
            row = replace(row, active_at=now)
        status = _Diagnosis(store, row, waiting, effects, now, indexes).add_to(status, selection)
        if pause is not None:
            status = _with_pause(status, now - pause.at)
    except (errors.CorruptRecordError, errors.CompactedCursorError, errors.InvalidCursorError) as error:
        reason = "corrupt" if isinstance(error, errors.CorruptRecordError) else "unusable"
        status = replace(status, error=f"{type(error).__name__}: {error}", is_stuck=True, reason=reason)
        return replace(status, advice=advice_for(status))
    return status


def _with_pause(status: CursorStatus, nanoseconds: int) -> CursorStatus:
    """Add a pause that has lasted for some time. It hides no failure, but the advice about retries does not apply."""
    if status.reason == WAITING:  # Nothing is polled, and later events wait for the pause.
        status = replace(status, reason=None, retry_at=None, is_stuck=False)
    return replace(
        status,
        is_paused=True,
        reason=status.reason or "paused",
        advice=f"{PAUSED_ADVICE} After that: {status.advice}" if status.is_stuck else PAUSED_ADVICE,
        is_stuck=status.is_stuck or nanoseconds >= WAITING_NANOSECONDS_MAX,
    )


class _Diagnosis(msgspec.Struct, frozen=True):
    """Finds the event that a cursor's status names, and its cause. `CursorStatus` gives the order of the causes."""

    store: storage.Store
    row: records.CursorRow
    waiting: WaitingRows
    effects: list[records.StoredEffectEvent]
    now: int
    indexes: cursor_actions.Indexes

    def add_to(self, status: CursorStatus, selection: Selection) -> CursorStatus:
        """Complete a status that has the cursor's own fields and counts."""
        first, is_known = _next_event(self.store, self.row, self.waiting.passed_through())
        status = self._at(status, first) if is_known else replace(status, reason="distant")
        unread = first
        if status.deferred_events:
            unread, _ = _next_event(self.store, self.row, self.row.last_read)
        if is_known:
            status = replace(status, unread_seconds=self._age(unread))
        if not status.deferred_events:
            return self._with_advice(self._own_cause(status, first))

        to_resolve = self._needing_resolution(status.name)
        outages = Outages(status, self.waiting, to_resolve)
        status = replace(outages.add_to_status(), waiting=self._list_waiting(status, selection, to_resolve))
        found = self._own_cause(status, self._due_event(status, first, unread))
        # Describe the first of these: a stuck consumer, a stuck event, the consumer's failure, an event's failure.
        candidates = [each for each in status.waiting if each.is_stuck]
        if not candidates and not found.error:
            candidates = list(status.waiting)
        if candidates and not found.is_stuck:
            found = self._at_waiting(status, candidates[0])
        oldest = self._at_oldest_trouble(status)
        if selection.stream is None:
            found = self._with_circuits(found, outages, oldest=oldest)
        is_overdue = oldest.lag_seconds * 1e9 >= WAITING_NANOSECONDS_MAX and selection.stream is None
        # A busy consumer reaches its limit within seconds of an outage, and leaves it by itself afterwards.
        is_long_at_limit = self._is_at_own_limit(status) and oldest.lag_seconds >= STUCK_SECONDS
        if status.waiting and (is_long_at_limit or is_overdue):
            found = replace(found, is_stuck=True)
        elif is_overdue and not found.reason and self.now - self.row.at >= WAITING_NANOSECONDS_MAX:
            # The other streams keep the consumer active, so nothing else shows that its first event never ends.
            found = replace(status, is_stuck=True, reason="hung", error=_ENDLESS_ERROR, advice=_ENDLESS_ADVICE)
        if not found.reason:
            found = self._at_poll(found, selection)
        found = self._with_advice(replace(found, lag_seconds=status.lag_seconds))
        if not found.is_running:
            return found
        # The advice about one of an outage's events would suggest that it needs attention of its own.
        is_redundant = selection.stream is None and is_explained_by_outage(found) and found.retry_at is None
        paragraphs = [*outages.advise(found.outages), None if is_redundant else found.advice]
        return replace(found, advice=_join(paragraphs))

    def _at_oldest_trouble(self, status: CursorStatus) -> CursorStatus:
        """Let a status name the event by whose age a problem is judged, which is normally its oldest one.

        An event that isn't ready may be of any age. That must neither hide a later problem, nor make it seem old.
        """
        poll = self.waiting.first_polls.get(status.position or 0)
        if poll is None:
            return status
        behind_circuits = (each.first_waiting for each in self.waiting.saved.open_circuits if each.first_waiting)
        if troubled := self._first_readable(sorted({*self.waiting.first_failures, *behind_circuits})):
            return self._at(status, troubled)
        return replace(status, lag_seconds=self._seconds_since(poll.retry_at))  # The poll itself may never return.

    def _at_poll(self, status: CursorStatus, selection: Selection) -> CursorStatus:
        """Let a status name the first selected event that isn't ready, if there is one."""
        polls = dict(self.waiting.polls()) if selection.stream else self.waiting.first_polls
        event = self._first_readable(list(polls), selection.stream)
        if event is None:
            return status
        retry_at = to_due_datetime(polls[event.position].retry_at)
        return replace(self._at(status, event), reason=WAITING, retry_at=retry_at)

    def _at_own_poll(self, status: CursorStatus, event: Committed, poll_at: int) -> CursorStatus:
        """Describe a wait at which the whole cursor has stopped. It needs an operator if it delays other events."""
        # `recover` may have stopped here before a consumer with several workers starts. The events which that consumer
        # has read have either settled, or only count from the time of their own next try.
        later, _ = _next_event(self.store, self.row, max(event.position, self.row.last_read))
        due_times = self.waiting.due_times()
        overdue = [self._seconds_since(at) for position, at in due_times.items() if position > event.position]
        delay = max([self._age(later), *overdue])
        return replace(
            status,
            reason=WAITING,
            retry_at=to_due_datetime(poll_at) if poll_at else None,
            not_ready=max(status.not_ready, 1),
            unread_seconds=max(self._age(later), self._seconds_since(poll_at)),
            is_stuck=delay >= STUCK_SECONDS,
        )

    def _with_circuits(self, found: CursorStatus, outages: Outages, *, oldest: CursorStatus) -> CursorStatus:
        """Add the effect of the providers that are held back. `oldest` names the consumer's oldest event."""
        is_paused = self.indexes[found.name].pause is not None
        if not found.open_circuits or is_paused:
            return found
        # Don't go by the age of a failed event, for which its own `Retry` decides. It may be an old dead tenant's,
        # for example, which says nothing about a provider that has been down for a second.
        has_waited_long = any(
            self._seconds_waiting(each, outages) >= STUCK_SECONDS
            for each in self.waiting.saved.open_circuits
            if each.first_waiting and (each.is_at_limit or each.first_waiting == oldest.position)
        )
        return replace(found, reason=found.reason or "circuit-open", is_stuck=found.is_stuck or has_waited_long)

    def _seconds_waiting(self, circuit: records.CircuitRow, outages: Outages) -> float:
        """Return how long a circuit's first event has waited. It may have polled for hours before the outage began."""
        age = self._age(self._read_event(circuit.first_waiting))
        since = outages.failing_since(circuit.provider, self.effects)
        return age if since is None else min(age, self._seconds_since(since))

    def _is_at_own_limit(self, status: CursorStatus) -> bool:
        """Return whether an in-doubt limit stops all of the consumer's new events, and not only those of a provider."""
        return status.is_at_limit and self.waiting.saved.is_at_limit

    def _age(self, event: Committed | None) -> float:
        return 0.0 if event is None else max(self.now - stored_at(event), 0) / 1e9

    def _seconds_since(self, at: int) -> float:
        return max(self.now - at, 0) / 1e9 if at else 0.0

    def _at(self, status: CursorStatus, event: Committed | None) -> CursorStatus:
        if event is None:
            return replace(status, lag_seconds=0.0, stream=None, op_id=None, position=None)
        age = self._age(event)
        return replace(status, lag_seconds=age, stream=event.stream, op_id=event.op_id, position=event.position)

    def _read_event(self, position: int) -> Committed | None:
        return self._first_readable([position])

    def _first_readable(self, positions: list[int], stream: str | None = None) -> Committed | None:
        """Return the first of these events that hasn't been erased, and is in the given stream."""
        return next(resolutions.readable_envelopes(self.store, stream or self.row.stream, positions), None)

    def _due_event(self, status: CursorStatus, first: Committed | None, unread: Committed | None) -> Committed | None:
        """Return the event that a consumer with deferred events should have started first, if there is one."""
        if self.row.failure is not None or not (status.blocked_groups or status.not_ready):
            return first
        if not status.is_running and (untried := self.waiting.first_untried()):
            return self._read_event(untried)  # A process would probe it, however long the backoffs are.
        may_read_no_more = self._is_at_own_limit(status) or self.waiting.saved.first_unordered
        if status.is_running and may_read_no_more:
            unread = None
        unread_at = stored_at(unread) if unread else self.now
        due_earlier = sorted((at, position) for position, at in self.waiting.due_times().items() if at < unread_at)
        return next(filter(None, (self._read_event(position) for _, position in due_earlier)), unread)

    def _own_cause(self, status: CursorStatus, event: Committed | None) -> CursorStatus:
        """Add what stops the whole consumer at its next `event`: a crash, the failure in its own row, or a stall."""
        store, row, now = self.store, self.row, self.now
        failure = row.failure
        polled, poll_at = None, 0
        if failure and failure.reason == WAITING:
            polled, poll_at = self._read_event(failure.position), failure.not_before  # It may have been erased.
            event, failure = polled or event, None
        if failure and failure.position:
            event = self._read_event(failure.position)
        crash = first_crash(store, status.name, row, self.effects)
        if crash and not stops_before(failure, event, crash) and (crashing := self._read_event(crash.event_position)):
            event = crashing  # The cursor can be behind.
            failure = records.ConsumerFailure(crash.attempts, is_stuck=True, key=crash.key, reason=crashes.CRASHING)
        if status.reason is None or event is not None:
            status = self._at(replace(status, reason=None), event)
        if failure:
            status = replace(status, retry_at=self._end_of_delay(failure))
        if event is not None and failure and row.kind == cursors.RECOVER_KIND:
            failure = replace(failure, is_stuck=is_recovery_stuck(status, failure, self.effects, now))
        if event is not None and not (failure or polled or status.blocked_groups or status.not_ready):
            failure = infer_failure(status, event, self.effects, now)
        if failure:
            status = self._with_doubt(with_failure(store, status, failure, self.indexes), failure)
        elif polled:
            status = self._at_own_poll(status, polled, poll_at)
        elif due_at := self.waiting.due_times().get(status.position or 0):  # Only its overdue retry is work.
            status = replace(status, lag_seconds=(now - due_at) / 1e9)
        may_be_stalled = not status.is_stuck or status.reason in ("failed", "error", "orphaned", WAITING)
        if (event is not None or status.deferred_events or is_stopped(status)) and row.kind and may_be_stalled:
            status = with_stall(store, status, row, self.effects, now)
        if has_retried_too_long(status, row, self.effects, now):
            status = replace(status, is_stuck=True)
        return with_next_attempt(status, row.active_at, now)

    def _with_doubt(self, status: CursorStatus, failure: records.ConsumerFailure) -> CursorStatus:
        """Set `may_have_happened` if passing the event of a status needs force."""
        if status.position is None:
            return status
        row = replace(self.row, failure=failure)
        if row.read_through is not None:  # Parking passes only this event.
            row = replace(row, cursor=status.position - 1)
        # Of very many failed effects, `effects` has only the first.
        state = ledger.read_effect(self.store, failure.key) if failure.key and status.blocked_groups else None
        needs_force = any(cursor_actions.needs_force(status.name, row, status.position, each) for each in self.effects)
        return replace(status, may_have_happened=needs_force or ledger.is_open(state))

    def _list_waiting(
        self, status: CursorStatus, selection: Selection, to_resolve: list[int]
    ) -> tuple[WaitingEvent, ...]:
        """Describe the first failed events that are selected, and those that must not be left out."""
        waiting, saved = self.waiting, self.waiting.saved
        rows = dict(islice(waiting.failures(), None if selection.stream else selection.limit))
        stuck = (position for position, each in waiting.first_failures.items() if each.failure.is_stuck)
        for position in (
            next(stuck, 0),
            saved.first_stuck,
            saved.first_unordered,
            next(filter(waiting.failure, to_resolve), 0),
        ):
            if failed := waiting.failure(position):
                rows[position] = failed
        positions = set(rows)
        if saved.first_unkeyed and waiting.is_waiting(saved.first_unkeyed):
            positions.add(saved.first_unkeyed)
        events = resolutions.readable_envelopes(self.store, selection.stream or self.row.stream, sorted(positions))
        return tuple(self._describe(status, event, rows.get(event.position)) for event in events)

    def _needing_resolution(self, name: str) -> list[int]:
        """Return the events that are stuck at their first failure, because they need a resolution."""
        own = (each for each in self.effects if each.consumer == name and not ledger.is_continued(each))
        to_resolve = (each for each in own if each.phase is records.UNCERTAIN or ledger.has_succeeded(each))
        return sorted(each.event_position for each in to_resolve)

    def _describe(self, status: CursorStatus, event: Committed, failed: records.FailedRow | None) -> WaitingEvent:
        """Describe a failed event, or an unkeyed one, which has no row."""
        if failed is None:
            failed = records.FailedRow(records.ConsumerFailure(0, is_stuck=False))
            cause = replace(status, reason="unordered", error=_UNKEYED_ERROR)
        else:
            cause = with_failure(self.store, status, failed.failure, self.indexes)
        is_resend = event.position in self.waiting.parked
        is_overdue = not is_resend and self.now - stored_at(event) >= WAITING_NANOSECONDS_MAX
        return WaitingEvent(
            position=event.position,
            stream=event.stream,
            op_id=event.op_id,
            key=cause.key,
            reason=cause.reason,
            error=cause.error,
            attempts=failed.failure.count,
            retry_at=to_due_datetime(failed.retry_at) if failed.retry_at else None,
            behind=failed.behind,
            is_stuck=cause.is_stuck or is_overdue,
            # The row keeps its provider if a later try fails in `intents`, but that failure isn't the provider's.
            provider=None if failed.failure.key is None else failed.provider,
        )

    def _at_waiting(self, status: CursorStatus, event: WaitingEvent) -> CursorStatus:
        """Let a status name one of its waiting events."""
        status = replace(status, stream=event.stream, op_id=event.op_id, position=event.position)
        if failed := self.waiting.failure(event.position):
            status = self._with_doubt(with_failure(self.store, status, failed.failure, self.indexes), failed.failure)
            status = replace(status, retry_at=self._end_of_delay(failed.failure))
        status = replace(status, key=event.key, reason=event.reason, error=event.error, is_stuck=event.is_stuck)
        due_at = to_nanoseconds(event.retry_at) if event.retry_at else 0
        return with_next_attempt(status, due_at, self.now)

    def _end_of_delay(self, failure: records.ConsumerFailure) -> datetime | None:
        ends_at = delays.read_end(self.store, failure, self.now)
        return None if ends_at is None else to_due_datetime(ends_at)

    def _with_advice(self, status: CursorStatus) -> CursorStatus:
        advice = advice_for(status)
        if grace := describe_grace(status, self.effects, self.now):
            advice = f"{grace} {advice}"
        if holders := blocking_holds(self.store, status):
            blocks_all_streams = all(event.position != status.position for event in status.waiting)
            advice = describe_blocking(holders, blocks_all_streams=blocks_all_streams)
        last = self.waiting.parked.get(status.position or 0)
        if status.error and last is not None and last.action == "failed":
            advice = FAILED_RETRY_ADVICE
        is_unordered = status.error and status.position == self.waiting.saved.first_unordered
        may_be_older = status.error and status.is_running and self.row.unreadable
        is_paused = self.indexes[status.name].pause is not None
        needs_start = is_stopped(status) and not is_paused and status.reason not in ("unattended", "crashing")
        paragraphs = [
            STOPPED_ADVICE if needs_start else None,
            OLDER_CODE_ADVICE if may_be_older else None,
            UNORDERED_ADVICE if is_unordered else None,
            advice,
        ]
        return replace(status, advice=_join(paragraphs))


def _join(paragraphs: list[str | None]) -> str | None:
    """Return the value of `CursorStatus.advice`, which has a line for each paragraph."""
    return "\n".join(filter(None, paragraphs)) or None


def _list_parked(
    reader: storage.Reader, row: records.CursorRow, parked: dict[int, records.ActionRow]
) -> tuple[CursorAction, ...]:
    """Return the public form of each parked event's last action, and mark the retries that wait for a failed one."""
    listed = {position: action_of(last) for position, last in parked.items()}
    queued = [position for position, last in parked.items() if last.action == "retry"]
    failed = FailedRetries(reader, row, parked if queued else {})
    for position in queued:
        listed[position] = replace(listed[position], waits_for=failed.before(position, parked[position].stream))
    return tuple(listed.values())


def _next_event(reader: storage.Reader, row: records.CursorRow, cursor: int) -> tuple[Committed | None, bool]:
    """Return the event at which `recover` would continue from a position, and whether the search was complete."""
    after = restores.surviving_cursor(reader, cursor, reader.head())
    # Only a read model's code knows which compacted events it needs. Its process reports those as a failure.
    is_read_model = row.kind == "read_model"
    past_compacted = ("",) if is_read_model else ()  # The empty prefix covers all streams.
    streams.check_cursor(reader, row.stream, after, may_be_compacted=is_read_model)
    scan = reading.Scan(reader, row.stream, after, past_compacted=past_compacted)
    event = scan.first(_PAGES_MAX)
    if event is not None or scan.is_done or row.stream is not None:
        return event, event is not None or scan.is_done
    tails = list(islice(storage.checked(storage.scan_all(reader, tables.STREAMS)), _STREAMS_MAX + 1))
    if len(tails) > _STREAMS_MAX:
        return None, False
    epochs = streams.read_epochs(reader, {tail.key[1:].decode() for tail in tails if tail.position > after})
    starts = {name: max(after, epoch.last_dropped) for name, epoch in epochs.items()}
    events = [reading.Scan(reader, name, start).first() for name, start in starts.items()]
    return min(filter(None, events), key=attrgetter("position"), default=None), True
