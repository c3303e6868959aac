"""The effect state machine.

An effect's state is its last event, so each transition is one new `EffectEntry`, computed from the one before. In this
package, a `state` is the index row of the last event, or `None` if the key has no events.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import sha256
from typing import Any, Final

import msgspec

from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._records import (
    ACCEPTED,
    AT_MOST_ONCE,
    CLEARED,
    FAILED,
    INTENT,
    RELEASED,
    UNCERTAIN,
    VIA_RESOLVE,
    VIA_RUN,
    EffectEntry,
    Guarantee,
    Phase,
    Via,
)
from journal._store import (
    DIGEST_BYTES,
    EFFECTS,
    NAME_BYTES_MAX,
    OPEN,
    PHASES,
    PRUNED,
    Reader,
    Row,
    SpaceClass,
    Write,
    index_keys,
    scan_all,
    shorten,
)
from journal.errors import CorruptRecordError, EffectPrunedError, Key
from journal.values import EffectEvent, EffectRecord

SETTLED: Final = (ACCEPTED, UNCERTAIN)

NEVER_RAN: Final = ("passed", "not-started")
"""Reasons of a `failed` event without a run: `recover` passed the effect, or withdrew an intent before running it."""

_OUTCOMES: Final = frozenset({ACCEPTED, UNCERTAIN, FAILED})

TRANSITIONS: Final[dict[Phase | None, frozenset[Phase]]] = {
    None: frozenset({INTENT, FAILED}),
    INTENT: _OUTCOMES | {INTENT, RELEASED, CLEARED},
    RELEASED: _OUTCOMES | {INTENT, CLEARED},
    FAILED: _OUTCOMES | {INTENT, CLEARED},
    UNCERTAIN: _OUTCOMES | {CLEARED},
    ACCEPTED: frozenset({CLEARED}),
    CLEARED: frozenset({INTENT, FAILED}),
}
"""The events that may follow each event."""

OPERATOR_ONLY: Final = frozenset((UNCERTAIN, outcome) for outcome in _OUTCOMES)
"""Transitions that only `resolve` makes."""

IDEMPOTENT_ONLY: Final = frozenset({(INTENT, INTENT), (RELEASED, INTENT)} | {(FAILED, after) for after in _OUTCOMES})
"""Transitions that repeat an open effect, or reconcile a failed one. `resolve` can also change any failed effect."""


class InvalidTransitionError(AssertionError):
    """Raised if the library attempts a transition that the tables forbid. This is a bug."""


def check_transition(before: Phase | None, after: Phase, guarantee: Guarantee, via: Via | None) -> None:
    """Raise `InvalidTransitionError` unless one event may follow the other."""
    pair = (before, after)
    is_restricted = pair in OPERATOR_ONLY or (guarantee is AT_MOST_ONCE and pair in IDEMPOTENT_ONLY)
    if after not in TRANSITIONS[before] or (is_restricted and via is not VIA_RESOLVE):
        raise InvalidTransitionError(f"{before!r} to {after!r} for {guarantee!r} via {via!r}")


def restart(last: EffectEntry, position: int, first: EffectEntry) -> EffectEntry:
    """Return the intent for another attempt. `last` is the key's latest event, which is stored at `position`.

    `first` is the new intent, built as if the key had no history. The result adds that history, such as the attempts.
    """
    check_transition(last.phase, first.phase, first.guarantee, None)
    if last.phase is CLEARED:
        return msgspec.structs.replace(first, previous=position)
    return msgspec.structs.replace(
        first,
        previous=position,
        first_at=last.first_at if last.attempts else first.at,
        attempts=last.attempts + 1,
        request=first.request or last.request,
        operation=first.operation or last.operation,
        may_have_happened=may_have_happened(last),
    )


def follow(state: Row[EffectEntry], phase: Phase, at: int, via: Via | None = None, **fields: Any) -> EffectEntry:
    """Build the next event after `state`, with the given `phase` and `fields`. For an intent, use `restart`."""
    last = state.record
    check_transition(last.phase, phase, last.guarantee, via)
    if phase is RELEASED or phase is FAILED:
        fields.update(grace=last.grace, not_after=last.not_after, started_at=last.started_at or last.at)
    return EffectEntry(
        phase,
        last.key,
        at,
        state.position,
        last.first_at,
        last.attempts,
        last.guarantee,
        last.owner,
        last.request,
        last.operation,
        via=via,
        **fields,
    )


def accept(started: Row[EffectEntry], at: int, proof: bytes) -> EffectEntry:
    """Build the `ACCEPTED` event for a successful run of the intent `started`. This is a faster form of `follow`."""
    intent = started.record
    return msgspec.structs.replace(
        intent,
        phase=ACCEPTED,
        at=at,
        previous=started.position,
        grace=0,
        not_after=0,
        via=VIA_RUN,
        proof=proof,
        may_have_happened=False,
    )


def advance(
    state: Row[EffectEntry] | None, entries: Sequence[EffectEntry], space_class: SpaceClass = SpaceClass.NEW_WORK
) -> Write:
    """Return a write that appends one effect's `entries`, and conflicts unless `state` is still its last event."""
    if state is None:
        closed, pruned, opened = row_keys(entries[0].key)
        return Write({closed: 0, pruned: 0, opened: 0}, entries, (), space_class)
    last = state.record
    if last.phase is INTENT and len(last.key) <= NAME_BYTES_MAX:  # the common case of `index_keys`
        opened = OPEN + last.key
        return Write({opened: state.position}, entries, ((opened, None),), space_class)
    keys = index_keys(last)
    return Write({keys[0]: state.position}, entries, [(key, None) for key in keys], space_class)


def row_keys(encoded_key: bytes) -> tuple[bytes, bytes, bytes]:
    """Return an effect's row keys in the tables `(EFFECTS, PRUNED, OPEN)`. At most one of these rows exists."""
    name = encoded_key if len(encoded_key) <= NAME_BYTES_MAX else shorten(encoded_key)
    closed = EFFECTS + name
    return closed, PRUNED + sha256(closed).digest()[:DIGEST_BYTES], OPEN + name


def read_state(reader: Reader, encoded_key: bytes) -> Row[EffectEntry] | None:
    """Read a key's state.

    Raises:
        EffectPrunedError: The effect was pruned.
        CorruptRecordError: Its state is corrupt.
    """
    try:
        return pick_state(reader.get(row_keys(encoded_key)), encoded_key)
    except CorruptRecordError as error:
        raise CorruptRecordError(error.position, error.reason, decode_key(encoded_key)) from error


def pick_state(rows: Sequence[Row | None], encoded_key: bytes) -> Row[EffectEntry] | None:
    """Return the row of an effect's last event, or `None`. Raise `EffectPrunedError` if the effect was pruned.

    `rows` has the effect's rows in the tables `EFFECTS`, `PRUNED` and `OPEN`, in that order.
    """
    closed, tombstone, opened = rows
    if tombstone is not None:
        raise EffectPrunedError(decode_key(encoded_key), tombstone.position)
    return closed or opened


def phase_prefix(phase: Phase) -> bytes:
    """Return the prefix of the rows that list the open (`INTENT`), failed, uncertain or cleared effects."""
    return OPEN if phase is INTENT else PHASES + bytes([phase])


def scan_phases(reader: Reader, *phases: Phase) -> Iterator[Row[EffectEntry]]:
    """Yield the states of all effects in the given phases, corrupt ones included."""
    for phase in phases:
        yield from scan_all(reader, phase_prefix(phase))


def may_have_happened(entry: EffectEntry) -> bool:
    """Return whether an unfinished effect may have reached its recipient."""
    return entry.phase is not FAILED or entry.may_have_happened


def is_permanent(entry: EffectEntry) -> bool:
    """Return whether an effect failed with an exception that was declared as permanent."""
    return entry.via is VIA_RUN and entry.reason == "permanent"


def phase_of(state: Row[EffectEntry] | None) -> str:
    """Return the public name of a state's phase, or "none"."""
    phase = CLEARED if state is None else state.record.phase
    return {CLEARED: "none", RELEASED: "intent"}.get(phase, phase.label)


def record_of(state: Row[EffectEntry] | None) -> EffectRecord | None:
    """Return the public form of a state, or `None` if the key is new."""
    if state is None or state.record.phase is CLEARED:
        return None
    event = event_of(state)
    return EffectRecord(
        key=event.key,
        guarantee=event.guarantee,
        phase=phase_of(state),
        attempts=event.attempt,
        first_at=state.record.first_at,
        last_at=event.at,
        proof=event.proof,
        via=event.via,
        reason=event.reason,
        error=event.error,
        owner=event.owner,
        position=event.position,
    )


def event_of(row: Row[EffectEntry]) -> EffectEvent:
    """Return the public form of an event. Raise `CorruptRecordError` if its key or proof does not decode."""
    entry = row.record
    key: Key | None = None
    try:
        key = decode_key(entry.key)
        proof = decode_json(entry.proof) if entry.proof else None
    except (ValueError, msgspec.DecodeError) as error:
        raise CorruptRecordError(row.position, "its key or proof cannot be decoded", key) from error
    return EffectEvent(
        position=row.position,
        at=entry.at,
        key=key,
        phase=entry.phase.label,
        attempt=entry.attempts,
        guarantee=entry.guarantee.label,
        via=None if entry.via is None else entry.via.label,
        proof=proof,
        reason=entry.reason,
        error=entry.error,
        owner=f"{entry.owner:016x}" if entry.owner else "",
    )


def read_effect(reader: Reader, encoded_key: bytes) -> Row[EffectEntry] | None:
    """Read an effect's state, or `None` if it is new or pruned."""
    closed, _, opened = reader.get(row_keys(encoded_key))
    return closed or opened


def is_open(state: Row[EffectEntry] | None) -> bool:
    """Return whether an effect may have happened and has no final outcome."""
    if state is None or state.record.phase in (*SETTLED, CLEARED):
        return False
    return may_have_happened(state.record) and not is_permanent(state.record)
