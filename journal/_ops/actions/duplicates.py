"""Acknowledging an effect that is known to have happened twice."""

from __future__ import annotations

from msgspec.structs import replace

from journal._base.format.records import VIA_RESOLVE, StoredEffectEvent
from journal._base.format.tables import index_keys
from journal._base.primitives.requests import Steps
from journal._base.primitives.rows import combine
from journal._base.storage import Decision, Reader, StoredRow, Write
from journal._engine.effects.duplicates import read_duplicates


def acknowledge(encoded_key: bytes, position: int | None, note: str) -> Steps[bool]:
    """Acknowledge an effect's known duplicates, or only the one at `position`. Return whether there was one."""

    def decide(reader: Reader, _: object) -> Write:
        rows = [late for late, _ in read_duplicates(reader, encoded_key) if position in (None, late.position)]
        return combine(_acknowledgement(late, note) for late in rows)

    receipt = yield Decision(decide)
    return bool(receipt.write.records)


def _acknowledgement(late: StoredRow[StoredEffectEvent], note: str) -> Write:
    """Return the write that supersedes a late success with a copy, which keeps the time of the original."""
    record = replace(late.record, previous=late.position, via=VIA_RESOLVE, error=f"duplicate acknowledged: {note}")
    keys = index_keys(late.record)
    deleted = [(key, None) for key in keys]
    return Write(guards={keys[0]: late.position}, records=[record], rows=deleted)
