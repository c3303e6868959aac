"""Notices an edit that nothing has sent, because the keys of the row's effects lack its version."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from journal._base import storage
from journal._base.format.records import OperationRecord
from journal._base.format.tables import ACCEPTED_LINKS
from journal._engine.effects import ledger, links
from journal._engine.effects.calls import EffectCall
from journal._engine.log import reading
from journal._engine.log.append import is_repeat
from journal._engine.log.schemas import Schema
from journal.values import Committed


def check_sent(schema: Schema, event: Committed, reused: Sequence[EffectCall], reader: storage.Reader) -> None:
    """Raise `ValueError` unless one of the effects that a version has reused was sent with that version's data.

    That is so if an earlier turn of this version has sent it, or if the row was changed back before anything else was.
    """
    senders = {_read_sender(reader, event.stream, call) for call in reused}
    if event.position in senders:
        return
    records = {at: row.record for at, row in reading.records_at(reader, {event.position, *senders} - {0})}
    own = records.pop(event.position)
    if not isinstance(own, OperationRecord) or not own.payload:  # It was erased meanwhile.
        return
    draft = own.payload, schema.decode(own.payload)
    equal = [at for at, each in records.items() if isinstance(each, OperationRecord) and is_repeat(schema, each, draft)]
    if not equal or _has_sent_since(reader, event.stream, max(equal)):
        raise ValueError(
            f"the row has changed or returned, but nothing was sent, because {reused[0].key!r} has already run. "
            "To send each change, add row.version to that key. If this change needn't be sent, pass the values that "
            "must not change as the effect's request=."
        )


def _has_sent_since(reader: storage.Reader, row_id: str, position: int) -> bool:
    """Return whether a later version has sent anything, such as a deletion, which a change back would have to undo."""
    later = [each.position for each in reading.envelopes(reader, row_id, position)]
    reads = [partial(links.read_span, table=ACCEPTED_LINKS, first=each, last=each) for each in later]
    return any(storage.read_together(reader, *reads))


def _read_sender(reader: storage.Reader, row_id: str, call: EffectCall) -> int:
    """Return the position of the version that has sent an effect, or 0 if that isn't known."""
    closed, tombstone, _ = reader.get(ledger.row_keys(call.encoded_key))
    if tombstone is None:
        return closed.record.event_position if closed else 0
    # A tombstone keeps no event, and a lookup can succeed after later edits. It's only clear if none came before.
    earlier = [each for each in reading.envelopes(reader, row_id, 0) if each.position < tombstone.position]
    return earlier[0].position if [each.sequence for each in earlier] == [1] else 0
