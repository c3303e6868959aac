"""Permanent failures, and what a consumer does once an operator has resolved its effect."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.format import stop_causes
from journal._base.format.records import FAILED, ActionRow, StoredEffectEvent
from journal._engine.consumers.progress import deferred
from journal._engine.consumers.repairs import cursor_actions, resolutions
from journal._engine.effects import ledger
from journal._engine.log.cursors import ROWS_KIND, read_row
from journal._engine.log.streams import read_stream
from journal._ops import checks
from journal.errors import CorruptRecordError, Key

REPLAY_WARNING: Final = (
    "A retry sends the same idempotency key, so a provider that stores failures repeats them until the key expires."
)
UNWANTED_ADVICE: Final = (
    "If that many cancellations are plausible, you don't need to do anything. Otherwise, fix the effect's give_up_if, "
    "deploy that, and resend the effects. The condition is asked again, so don't remove it, or the cancelled ones "
    "will run too. Effects that went to an on_permanent_failure are listed as handled, and can't be resent."
)
REPEATED_ADVICE: Final = (
    "Each of the ten has failed permanently, or is uncertain. Check whether they have a common cause, such as an "
    "outage or an empty account. If you expected them, as when you retry declined cards, nothing is wrong. "
    "This alarm ends when the effect succeeds, for example for a test order. It also ends when you resolve or dismiss "
    "the failures, unless on_permanent_failure has handled them."
)
IN_DOUBT_ADVICE: Final = (
    "An earlier attempt may have succeeded before the effect failed for good. For example, a customer may have paid "
    "although the retry was declined. This doesn't block other events, but check with the provider what happened."
)

_EventState = Literal["unread", "queued", "parked", "dismissed", "passed", "gone"]
_AFTER_ACTION: Final[dict[str, _EventState]] = {"dismiss": "dismissed", "retry": "queued"}


class ConsumedEvent(msgspec.Struct, frozen=True):
    """The event for which a consumer has attempted an effect.

    Attributes:
        state: "unread" if the consumer will read it, "queued" if it will retry it, "parked" if that needs
            `journal retry`, "passed" if it counts as finished, "dismissed" if an operator chose that, or "gone" if the
            consumer can no longer read it.
        later_events: The number of events that were appended to its stream after it.
        is_row: Whether it is a version of a row, so that the row's state decides what to do about it.
        cause: Why the event has last stopped at this effect, if it has, even if it was parked since. See `stop_causes`.
        obstacle: What may keep the event's next try from reaching the effect, however that is resolved.
    """

    consumer: str
    position: int
    state: _EventState
    later_events: int = 0
    is_row: bool = False
    cause: str | None = None
    obstacle: str | None = None


class Failures(NamedTuple):
    """The permanent failures that an operator can act on, newest first. Their events weren't dismissed or deleted.

    Attributes:
        of_consumers: Those of events that certainly didn't happen. Under a numeric cursor, their consumer is "".
        in_doubt: Those of consumers or direct calls that may have happened after all.
    """

    of_consumers: list[ledger.State]
    in_doubt: list[ledger.State]


def find_failures(
    reader: storage.Reader,
    indexes: cursor_actions.Indexes,
    failed_max: int | None = None,
    includes: Callable[[str], bool] = lambda _: True,
) -> Failures:
    """Search the first `failed_max` failed effects, of the consumers whose names `includes` accepts.

    They can be many, so `Admin.status` leaves them out.
    """
    failed = _scan(reader, failed_max)
    unhandled = [state for state in failed if ledger.is_unhandled(state.record) and includes(state.record.consumer)]
    unhandled.sort(key=attrgetter("position"), reverse=True)
    listed = {state.position for state, _ in _with_open_events(reader, indexes, unhandled)}
    kept = [state for state in unhandled if state.position in listed or not state.record.consumer]
    return Failures(
        of_consumers=[state for state in kept if state.record.event_position and not state.record.may_have_happened],
        in_doubt=[state for state in kept if state.record.may_have_happened],
    )


def repeatable(reader: storage.Reader, indexes: cursor_actions.Indexes, *, with_unwanted: bool) -> list[ledger.State]:
    """Return the failures that one resolution may cover: they haven't happened, and their events weren't set aside."""
    states = (
        state
        for state in _scan(reader, None)
        if ledger.is_unhandled(state.record) or (with_unwanted and is_unwanted(state.record))
    )
    found = _with_open_events(reader, indexes, states)
    undecided = (state for state, last in found if last is None or last.action == "failed")
    return [state for state in undecided if not state.record.may_have_happened]


def _scan(reader: storage.Reader, failed_max: int | None) -> Iterator[ledger.State]:
    """Yield the first `failed_max` failed effects, without the corrupt ones."""
    return (state for state in islice(ledger.scan_phases(reader, FAILED), failed_max) if state.problem is None)


def _with_open_events(
    reader: storage.Reader, indexes: cursor_actions.Indexes, candidates: Iterable[ledger.State]
) -> Iterator[tuple[ledger.State, ActionRow | None]]:
    """Yield each failure whose event can be read and was not dismissed, with the last action if it is parked."""
    failures = defaultdict(list)
    for state in candidates:
        if state.record.consumer:
            failures[state.record.consumer].append(state)
    for name, states in failures.items():
        with contextlib.suppress(CorruptRecordError):  # The rest of a status must still be shown.
            row = resolutions.cursor_of(reader, states[0].record)
            if row is None:
                continue
            index = cursor_actions.read_index(reader, name, indexes)
            # Dismissed failures pile up over the years, so leave them out before reading anything about their events.
            positions = {state.record.event_position for state in states} - (index.passed - index.parked)
            passed = cursor_actions.read_lasts(reader, name, positions, index)
            readable = {position for position, _ in resolutions.readable_events(reader, row.stream, positions)}
            for state in states:
                if state.record.event_position in readable:
                    yield state, passed.get(state.record.event_position)


def is_unwanted(entry: StoredEffectEvent) -> bool:
    """Return whether an effect was certainly dropped by its `give_up_if`, and can be resent if that was wrong."""
    return entry.is_finished_failure and not ledger.is_handled(entry)


def consumed_event(reader: storage.Reader, key: Key, indexes: cursor_actions.Indexes) -> ConsumedEvent | None:
    """Return an effect's event, or `None` if the effect has no consumer with an intact cursor."""
    with contextlib.suppress(CorruptRecordError):  # `journal status` reports it.
        return _consumed_event(reader, key, indexes)
    return None


def _consumed_event(reader: storage.Reader, key: Key, indexes: cursor_actions.Indexes) -> ConsumedEvent | None:
    state = ledger.read_effect(reader, encode_key(key))
    if state is None or (row := resolutions.cursor_of(reader, state.record)) is None:
        return None
    name, position = state.record.consumer, state.record.event_position
    event = resolutions.readable_event(reader, row, position)
    if event is None:
        return ConsumedEvent(name, position, "gone")
    later_events = read_stream(reader, event.stream)[1] - event.sequence
    progress = read_progress(reader, name, position, indexes)
    consumed = ConsumedEvent(name, position, progress, later_events, row.kind == ROWS_KIND)
    failure = checks.read_failure(reader, name, row, position)
    last = cursor_actions.read_last(reader, name, position, indexes)
    # A failure without a position is that of the cursor's next event, which a parked one is not.
    if failure is not None and (failure.position or progress == "unread"):
        return _with_stop(consumed, failure.reason or stop_causes.ERROR, is_here=failure.key == state.record.key)
    if progress == "unread":
        return consumed
    is_here = last is None or last.key == state.record.key
    return _with_stop(consumed, resolutions.last_cause(last, state.record), is_here=is_here)


def _with_stop(event: ConsumedEvent, cause: str | None, *, is_here: bool) -> ConsumedEvent:
    if cause is None:
        return replace(event, obstacle="whatever stopped it before")
    rule = stop_causes.rule_for(cause)
    return replace(event, cause=cause if is_here else None, obstacle=None if rule.reaches_effect else rule.obstacle)


def read_progress(reader: storage.Reader, name: str, position: int, indexes: cursor_actions.Indexes) -> _EventState:
    """Return `ConsumedEvent.state` for an event that a consumer can read."""
    if last := cursor_actions.read_last(reader, name, position, indexes):
        return _AFTER_ACTION.get(last.action, "parked")
    row = read_row(reader, name)
    return "passed" if row and deferred.has_passed(reader, name, row, position) else "unread"


def event_position(reader: storage.Reader, key: Key) -> int:
    """Return the position of the event for which a consumer has attempted an effect, or 0."""
    state = ledger.read_effect(reader, encode_key(key))
    return state.record.event_position if state is not None and state.record.consumer else 0
