"""Finds the effects that ran again, or were recorded as failed, before an earlier attempt reported its success."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal._base.format import packing, records
from journal._base.format.records import StoredEffectEvent
from journal._base.format.tables import PENDING_OUTCOMES
from journal._base.primitives.rows import all_rows
from journal._base.storage import Reader, StoredRow
from journal._engine.effects import ledger
from journal._engine.effects.reading import read_effects, read_events, read_late_events

DUPLICATE: Final = (
    "has happened twice, or succeeded after it was recorded as failed; "
    "use `journal effects acknowledge` once you have dealt with that"
)


def read_duplicates(
    reader: Reader, encoded_key: bytes | None = None
) -> Iterator[tuple[StoredRow[StoredEffectEvent], StoredRow[StoredEffectEvent]]]:
    """Yield the late success and the effect's state, for each known duplicate that no operator has acknowledged."""
    pending = read_pending(reader, encoded_key)
    states = read_effects(reader, [row.record.key for row in pending])
    for late, state in zip(pending, states, strict=True):
        if state is None or not is_duplicate(late.record, state):
            continue
        is_dealt_with = _was_cleared(reader, late, state) or _was_adopted(reader, late, state)
        if not is_dealt_with:
            yield late, state


def duplicated_keys(reader: Reader) -> set[bytes]:
    """Return the encoded keys of the known duplicates that no operator has acknowledged."""
    return {state.record.key for _, state in read_duplicates(reader)}


def _was_cleared(reader: Reader, late: StoredRow[StoredEffectEvent], state: StoredRow[StoredEffectEvent]) -> bool:
    """Return whether `clear_effect` has allowed another run when the late success was already in the history."""
    if late.record.first_at == state.record.first_at:
        return False
    later = (row.record for row in read_events(reader, state) if row.position > late.position)
    return any(entry.phase is records.CLEARED for entry in later)


def _was_adopted(reader: Reader, late: StoredRow[StoredEffectEvent], state: StoredRow[StoredEffectEvent]) -> bool:
    """Return whether an operator has responded to a late success by changing a failed effect to accepted."""
    is_resolved = state.record.phase is records.ACCEPTED and state.record.via is records.VIA_RESOLVE
    if not is_resolved or state.position < late.position:
        return False
    earlier = [row.record for row in read_events(reader, state) if row.record.phase is not records.ACCEPTED]
    return bool(earlier) and not ledger.may_have_happened(earlier[0])


def has_late_success(reader: Reader, entry: StoredEffectEvent) -> bool:
    """Return whether an attempt has reported its success late. Those from before `clear_effect` don't count."""
    reported = (row.record for row in read_late_events(reader, entry.key))
    return any(is_success(late) and late.first_at == entry.first_at for late in reported)


def read_pending(reader: Reader, encoded_key: bytes | None = None) -> list[StoredRow[StoredEffectEvent]]:
    """Read the late outcomes that have not been dealt with: those of one effect, or all."""
    prefix = PENDING_OUTCOMES if encoded_key is None else PENDING_OUTCOMES + packing.digest(encoded_key)
    return all_rows(reader, prefix)


def is_duplicate(late: StoredEffectEvent, state: StoredRow[StoredEffectEvent]) -> bool:
    """Return whether a success contradicts a recorded failure, or its effect may have had a forbidden second run."""
    if state.record.phase is records.CLEARED:
        return False
    if ledger.is_handled(state.record):
        return is_success(late)
    if state.record.phase is records.FAILED and not ledger.is_open(state):
        return is_success(late) and late.first_at == state.record.first_at
    # A provider only ignores an exact repeat. Of an effect and its correction, it may have performed either or both.
    was_replaced = state.record.corrected_by > late.event_position > 0
    if late.guarantee is not records.AT_MOST_ONCE and not was_replaced:
        return False
    return is_success(late) and not is_same_attempt(late, state.record)


def is_success(late: StoredEffectEvent) -> bool:
    """Return whether a late outcome reports that its attempt has succeeded."""
    return late.reason == records.ACCEPTED.label


def is_same_attempt(late: StoredEffectEvent, entry: StoredEffectEvent) -> bool:
    """Return whether a late outcome and a record of its effect describe the same attempt."""
    return (entry.owner, entry.attempts, entry.first_at) == (late.owner, late.attempts, late.first_at)
