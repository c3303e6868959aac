"""What a status has read about one cursor. The collectors of its problems start from these facts."""

from __future__ import annotations

import copy
import sys
from collections.abc import Iterable
from functools import cached_property
from itertools import chain, islice
from operator import attrgetter
from typing import Any, Final

import msgspec

from journal._base import storage
from journal._base.format import records, tables
from journal._base.format.stop_causes import WAITING
from journal._engine.consumers.progress import delays
from journal._engine.consumers.repairs import cursor_actions, resolutions
from journal._engine.effects import ledger
from journal._engine.log import cursors, reading, restores, streams
from journal._engine.log.metadata import stored_at
from journal._ops.reports.action_lists import read_listing
from journal._ops.reports.waiting import COUNTED_MAX, LISTED_MAX, WaitingRows
from journal.values import Committed
from journal.values.problems import Problem

WAITING_NANOSECONDS_MAX: Final = 7 * 86_400 * 10**9
"""How long an event may be parked or waiting, which blocks all forgetting. Senders of webhooks give up earlier."""
STUCK_SECONDS: Final = 300
"""How long an effect may fail before a cursor is stuck. A program that calls `recover` has no `Retry` to use up."""

_PAGES_MAX: Final = 4
"""How much of the log is searched for an event. Any number of effects can follow a cursor."""
_STREAMS_MAX: Final = 250
"""The most streams that are then searched one by one, because each takes several reads."""
_TAILS_MAX: Final = 25_000
"""The most streams that are checked for events after the cursor, which takes one read for each page of them."""


class Selection(msgspec.Struct, frozen=True):
    """The failed and parked events to describe: those of one stream or of all, and how many of them."""

    stream: str | None = None
    limit: int = LISTED_MAX

    def includes(self, stream: str | None) -> bool:
        """Return whether the events of a stream are selected."""
        return self.stream in (None, stream)


class CursorSurvey(msgspec.Struct, frozen=True):
    """What the cursors of one status share. `unsettled` is a result of `unsettled_effects`."""

    store: storage.Store
    now: int
    indexes: cursor_actions.Indexes
    unsettled: list[ledger.State]
    selection: Selection


class CursorFacts:
    """The stored state of one cursor. `owner` is the live process that runs its consumer, if there is one.

    Attributes:
        effects: The unsettled effects of all callers, by key. Of very many failed ones, it has only the first.
        own_effects: Those of this cursor.
        failure: The failure in the cursor's own row, which stops all of its streams.
        poll: The wait in that row, if the whole cursor has stopped at an event that isn't ready.
        alarm_time: The time by which alarms go. It stands still during a pause, which so neither raises nor ends one.
        first: The first event that is unread or waits.
        is_first_known: Whether the search for that event was complete.
        unread: The first event that the consumer has not read.
    """

    def __init__(
        self, survey: CursorSurvey, name: str, row: records.CursorRow, owner: storage.OwnerStatus | None
    ) -> None:
        self.survey, self.name, self.row = survey, name, row
        self.store, self.now, self.selection = survey.store, survey.now, survey.selection
        self.effects: dict[bytes | None, records.StoredEffectEvent] = {
            state.record.key: state.record for state in survey.unsettled
        }
        self.own_effects = [each for each in self.effects.values() if each.consumer == name]
        self.is_running = owner is not None
        self.worker = owner.process if owner else None
        self.has_retry_loop = row.kind not in (None, *cursors.CALLED_KINDS)
        self.listing = read_listing(self.store, name, row.revision, survey.indexes)
        self.parked = cursor_actions.read_parked(self.store, self.listing.parked)
        self.pause = survey.indexes[name].pause
        self.alarm_time = self.pause.at if self.pause else self.now
        self.waiting = WaitingRows(self.store, name, row, survey.indexes[name], self.parked, is_running=self.is_running)
        self.poll = row.failure if row.failure and row.failure.reason == WAITING else None
        self.failure = None if self.poll else row.failure
        self.first, self.is_first_known = self._next_event(self.waiting.passed_through(), _TAILS_MAX)
        self.unread = self._next_event(row.last_read)[0] if self.waiting.deferred else self.first

    @cached_property
    def needing_resolution(self) -> set[int]:
        """The events that are stuck at their first failure, because they need a resolution."""
        own = (each for each in self.own_effects if not ledger.is_continued(each))
        return {each.event_position for each in own if each.phase is records.UNCERTAIN or ledger.has_succeeded(each)}

    @cached_property
    def in_doubt(self) -> set[int]:
        """The events with an unfinished effect that may have happened."""
        own = (each for each in self.effects.values() if each.consumer in (self.name, ""))
        return {each.event_position for each in own if ledger.may_have_happened(each)}

    @cached_property
    def delay_ends_at(self) -> int:
        """Until when the whole cursor waits because of a `RetryAfter`, or 0. A new owner waits just as long."""
        if self.failure:
            return delays.read_end(self.store, self.failure, self.now) or 0
        return self.poll.not_before if self.poll else 0

    @cached_property
    def after_poll(self) -> Committed | None:
        """The first unread event behind the one at which the whole cursor has stopped to poll."""
        return self._next_event(max(self.poll.position, self.row.last_read))[0] if self.poll else None

    @cached_property
    def backlog(self) -> tuple[list[Committed], bool]:
        """The first events after the cursor, and whether there are more."""
        events = chain.from_iterable(reading.Scan(self.store, self.row.stream, self.row.cursor).remaining(sys.maxsize))
        backlog = list(islice(events, COUNTED_MAX + 1))
        return backlog[:COUNTED_MAX], len(backlog) > COUNTED_MAX

    def is_attempting(self, entry: records.StoredEffectEvent) -> bool:
        """Return whether a process that hasn't ended is running an effect, although it may no longer respond."""
        return entry.phase is records.INTENT and self.store.owner_status(entry.owner) is not None

    def with_limit(self, limit: int) -> CursorFacts:
        """Return the same facts, but select another number of events."""
        facts = copy.copy(self)
        facts.selection = Selection(self.selection.stream, limit)
        return facts

    def problem(self, reason: str, summary: str, event: Committed | None = None, **fields: Any) -> Problem:
        """Return a problem of this cursor, which may concern an event."""
        if event is not None:
            fields = {
                "stream": event.stream,
                "op_id": event.op_id,
                "position": event.position,
                "since": event.at,
            } | fields
        return Problem(reason, summary, consumer=self.name, **fields)

    def age(self, event: Committed | None) -> float:
        """Return the seconds since an event was stored, or 0 without an event."""
        return self.seconds_since(stored_at(event)) if event else 0.0

    def seconds_since(self, at: int) -> float:
        """Return the seconds since a time, or 0 if that is 0 or in the future."""
        return max(self.now - at, 0) / 1e9 if at else 0.0

    def has_lasted(self, since: int, nanoseconds: int = STUCK_SECONDS * 10**9) -> bool:
        """Return whether something has lasted long enough for an alarm. It hasn't begun if `since` is 0."""
        return 0 < since <= self.alarm_time - nanoseconds

    def is_overdue(self, event: Committed) -> bool:
        """Return whether an event has waited for a week. The age of a parked one says nothing about its retry."""
        return event.position not in self.parked and self.has_lasted(stored_at(event), WAITING_NANOSECONDS_MAX)

    def has_stood_still_at(self, event: Committed) -> bool:
        """Return whether an event is overdue, and the cursor hasn't moved for a week. It may have reached it late."""
        return self.is_overdue(event) and self.has_lasted(self.row.at, WAITING_NANOSECONDS_MAX)

    def read_events(self, positions: Iterable[int]) -> list[Committed]:
        """Return those of some events that haven't been erased, in order."""
        return list(resolutions.readable_envelopes(self.store, self.row.stream, sorted(positions)))

    def read_event(self, position: int) -> Committed | None:
        """Return an event, unless it has been erased."""
        return next(iter(self.read_events([position])), None)

    def stopped_at(self, stop: records.ConsumerFailure) -> Committed | None:
        """Return the event that `failure` or `poll` concerns."""
        return self.read_event(stop.position) if stop.position else self.first

    def _next_event(self, cursor: int, tails_max: int = _STREAMS_MAX) -> tuple[Committed | None, bool]:
        """Return the event at which `recover` would continue from a position, and whether the search was complete."""
        reader, row = self.store, self.row
        after = restores.surviving_cursor(reader, cursor, reader.head())
        # Only a read model's code knows which compacted events it needs. Its process reports those as a failure.
        is_read_model = row.kind == "read_model"
        past_compacted = ("",) if is_read_model else ()  # The empty prefix covers all streams.
        streams.check_cursor(reader, row.stream, after, may_be_compacted=is_read_model)
        scan = reading.Scan(reader, row.stream, after, past_compacted=past_compacted)
        event = scan.first(_PAGES_MAX)
        if event is not None or scan.is_done or row.stream is not None:
            return event, event is not None or scan.is_done
        tails = list(islice(storage.checked(storage.scan_all(reader, tables.STREAMS)), tails_max + 1))
        names = {tail.key[1:].decode() for tail in tails if tail.position > after}
        if len(tails) > tails_max or len(names) > _STREAMS_MAX:
            return None, False
        starts = {name: max(after, epoch.last_dropped) for name, epoch in streams.read_epochs(reader, names).items()}
        events = [reading.Scan(reader, name, start).first() for name, start in starts.items()]
        return min(filter(None, events), key=attrgetter("position"), default=None), True
