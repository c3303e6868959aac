"""Reading what belongs together: the versions of a record, the history of an effect, and the effects of an event."""

from __future__ import annotations

from journal._base.codec.keys import decode_key, encode_prefix, has_prefix
from journal._base.format.packing import digest
from journal._base.format.records import PrunedRecord
from journal._base.format.tables import EFFECTS, OPEN, STEPS, identity_key, shorten, superseded
from journal._base.storage import Reader, Row, checked, scan_all
from journal._engine.effects import reading as effect_reading
from journal._engine.effects.ledger import read_effect
from journal._engine.log.reading import records_at


def linked_outcomes(reader: Reader, stream: str) -> dict[int, list[tuple[str, bytes]]]:
    """Map each event's position to `("effect" or "step", encoded key)` pairs. This reads all effects.

    A key belongs to an event if `recover` ran it for that event, or if it came from `Committed.effect_key`.
    """
    linked: dict[int, list[tuple[str, bytes]]] = {}
    prefix = encode_prefix((stream,))
    for kind, table in (("effect", OPEN), ("effect", EFFECTS), ("step", STEPS + prefix)):
        for row in checked(scan_all(reader, table)):
            position = getattr(row.record, "event_position", 0)
            if not position and has_prefix(row.record.key, prefix):
                position = event_position_in_key(reader, row.record.key)
            if position:
                linked.setdefault(position, []).append((kind, row.record.key))
    return linked


def forgotten_with_effects(reader: Reader, stream: str) -> list[int]:
    """Return the positions of a stream's forgotten events that still have an effect. This reads all effects."""
    stream_hash = digest(stream.encode())
    entries = (row.record for table in (OPEN, EFFECTS) for row in checked(scan_all(reader, table)))
    positions = {entry.event_position for entry in entries if entry.event_position and entry.stream_hash == stream_hash}
    return [position for position, row in records_at(reader, positions) if isinstance(row.record, PrunedRecord)]


def event_position_in_key(reader: Reader, encoded_key: bytes) -> int:
    """If a key comes from `Committed.effect_key`, return that event's position. Otherwise return 0."""
    match decode_key(encoded_key):
        case (str(stream), int(epoch), str(op_id), *_):
            (row,) = reader.get([identity_key(stream, epoch, op_id)])
            return row.position if row else 0
    return 0


def read_versions(reader: Reader, row: Row) -> list[Row]:
    """Read a record and those that it superseded, newest first. The list ends before one that was deleted."""
    rows = [row] if row.position else []
    while rows and (position := superseded(rows[-1].position, rows[-1].record)):
        (earlier,) = checked(reader.read_log(position - 1, 1))
        if isinstance(earlier.record, PrunedRecord):
            break
        rows.append(earlier)
    return rows


def read_outcomes(reader: Reader, kind: str, encoded_key: bytes) -> list[Row]:
    """Read a step's result or an effect's records, current state first. `kind` is "step" or "effect"."""
    if kind == "step":
        return list(filter(None, reader.get([STEPS + shorten(encoded_key)])))
    rows: list[Row] = effect_reading.read_current_events(reader, encoded_key, read_effect)
    if not rows:
        return []
    for late in effect_reading.read_late_events(reader, encoded_key):
        rows += read_versions(reader, late)
    return rows
