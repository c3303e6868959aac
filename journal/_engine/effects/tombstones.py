"""The tombstones that `prune_effects` leaves in `PRUNED`, so that nothing runs again."""

from __future__ import annotations

from typing import Any

from journal._base.format.records import ACCEPTED, ERASED, VIA_RESOLVE, PrunedRecord, StoredEffectEvent
from journal._base.format.tables import index_keys
from journal._base.storage import StoredRow, Write


def accepted_event(tombstone: PrunedRecord, encoded_key: bytes) -> StoredEffectEvent:
    """Return a record that can take the place of an effect's tombstone. Its result counts as erased."""
    guarantee: Any = tombstone.guarantee
    return StoredEffectEvent(
        phase=ACCEPTED,
        key=encoded_key,
        at=tombstone.at,
        previous=0,
        first_at=tombstone.at,
        attempts=tombstone.attempts,
        guarantee=guarantee,
        owner=0,
        via=VIA_RESOLVE,
        proof=ERASED,
        reason="its record had been deleted",
    )


def remove_key(row: StoredRow[Any], at: int) -> Write:
    """Return the write that removes the tombstone of a row."""
    rows = [(key, None) for key in index_keys(row.record)]
    return Write({row.key: row.position}, rows=rows, rewrites=[(row.position, PrunedRecord(row.position, at))])
