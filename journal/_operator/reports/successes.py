"""The events of successful effects, read in pages for a long listing."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from journal._codec.keys import encode_key
from journal._format.records import OperationRecord, StoredEffectEvent
from journal._log.reading import records_at
from journal._primitives.rows import get_all, pages
from journal._retention.history import event_position_in_key
from journal._storage import EFFECTS, Reader, read_together, shorten
from journal.values import EffectRecord


def event_ids(reader: Reader, listed: Iterable[EffectRecord]) -> dict[int, str | None]:
    """Return the ID of the event behind each successful effect, or `None` if it has none, by the effect's position.

    An effect that has changed or was pruned since it was listed is left out.
    """
    successes = {EFFECTS + shorten(encode_key(each.key)): each for each in listed if each.phase == "accepted"}
    event_positions: dict[int, int] = {}
    unlinked: dict[int, bytes] = {}
    for key, row in get_all(reader, successes).items():
        if row and row.position == successes[key].position and isinstance(row.record, StoredEffectEvent):
            event_positions[row.position] = row.record.event_position
            if not row.record.event_position:
                unlinked[row.position] = row.record.key
    for page in pages(unlinked.items()):
        reads = [partial(event_position_in_key, encoded_key=key) for _, key in page]
        event_positions.update(zip(dict(page), read_together(reader, *reads), strict=True))
    ids = {
        position: row.record.op_id
        for position, row in records_at(reader, filter(None, event_positions.values()))
        if isinstance(row.record, OperationRecord)
    }
    return {position: ids.get(event_position) for position, event_position in event_positions.items()}
