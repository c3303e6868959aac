"""Pages of streams and of their events, for operators. Only the searches read every stream or effect."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain, islice
from operator import attrgetter
from typing import Final

import msgspec

from journal import _store
from journal._effects.ledger import State, idempotency_key, record_of
from journal._effects.reading import checked_record, effect_pages, read_late_events, state_pages
from journal._format.records import OperationRecord, StoredEffectEvent
from journal._log.streams import Epoch, read_epoch, read_epochs, sequence_of
from journal._operator.reports.commands import EventCommand, commands_of
from journal._store import Reader, Row
from journal.values import EffectRecord

_PAGE_EVENTS: Final = 20
"""Each event takes six reads, which are round trips on a remote store."""
_EFFECTS_MAX: Final = 10
"""The effects shown for one event, which may have any number of them."""


class BrowsedEvent(msgspec.Struct, frozen=True):
    """An event with its commands and first effects. `record` is `None` if it was erased, or has a `problem`."""

    position: int
    problem: str | None = None
    record: OperationRecord | None = None
    effects: list[EffectRecord] = []
    has_more_effects: bool = False
    commands: list[EventCommand] = []

    @property
    def work(self) -> list[EffectRecord | EventCommand]:
        """The effects and the commands, in the order in which they started."""
        return sorted([*self.effects, *self.commands], key=_start_of)


def streams(reader: Reader, prefix: str, after: str, limit: int) -> Iterator[tuple[str, Epoch, int]]:
    """Yield the name, epoch and last sequence of each stream after a name, reading `limit` at a time."""
    start = _store.STREAMS + max(prefix, after + "\x00").encode()
    rows = _store.scan_valid(reader, start, _store.prefix_end(_store.STREAMS + prefix.encode()), limit)
    while sequences := {row.key[1:].decode(): sequence_of(row) for row in islice(rows, limit)}:
        epochs = read_epochs(reader, sequences)
        yield from ((name, epoch, sequences[name]) for name, epoch in epochs.items())


def event_page(reader: Reader, stream: str, through: int) -> tuple[list[BrowsedEvent], int | None]:
    """Return a stream's last events through a position, newest first, and `through` for the next page, if any."""
    rows: list[Row] = []
    free_bytes = _store.PAGE_BYTES_MAX
    position = reader.last_operation(stream, through)
    while position and len(rows) < _PAGE_EVENTS and free_bytes > 0:
        rows += reader.read_records([position])
        free_bytes -= len(getattr(rows[-1].record, "payload", b""))
        position = reader.last_operation(stream, position - 1)
    hidden = read_epoch(reader, stream).hidden_through
    return _events(reader, rows, hidden), position if position > hidden else None


def find_event(reader: Reader, stream: str, op_id: str) -> list[BrowsedEvent]:
    """Return a list that has the event with an ID, or is empty."""
    found = reader.get([_store.identity_key(stream, read_epoch(reader, stream).number, op_id)])
    hidden = read_epoch(reader, stream).hidden_through
    return _events(reader, [row for row in found if row], hidden)


def events_with_id(reader: Reader, op_id: str, streams_max: int | None = None) -> Iterator[tuple[str, int]]:
    """Yield the stream and position of each event with an ID. Each page of streams takes three reads."""
    rows = islice(_store.checked(_store.scan_all(reader, _store.STREAMS)), streams_max)
    while names := [row.key[1:].decode() for row in islice(rows, _store.PAGE_RECORDS)]:
        keys = [_store.identity_key(name, epoch.number, op_id) for name, epoch in read_epochs(reader, names).items()]
        found = zip(names, reader.get(keys), strict=True)
        yield from ((name, row.position) for name, row in found if row)


def search_references(store: _store.Store, text: str) -> Iterator[tuple[list[State], list[EffectRecord]]]:
    """Yield each page of effects, and those in it that have `text` as their idempotency key or as words of a result.

    No index has either. Case is ignored, because a bank's statement may change it.

    Raises:
        CorruptRecordError: An effect cannot be read, so it may be the one that is sought.
    """
    sent_key = text.lower().replace("-", "")  # Some providers show it as a UUID.
    quoted = msgspec.json.encode(text).decode()[1:-1].casefold()
    # Results are searched as JSON, in which a line break ends with a letter.
    words = re.compile(rf"(?:(?<![\w-])|(?<=\\[nrt])){re.escape(quoted)}(?![\w-])")

    def is_in_result(entry: StoredEffectEvent) -> bool:
        result = (entry.proof or b"").decode(errors="replace").casefold()
        return quoted in result and words.search(result) is not None  # The first test is much faster.

    # An effect that has happened twice has a second result.
    repeated = {row.record.key for row in read_late_events(store) if is_in_result(row.record)}

    def is_match(entry: StoredEffectEvent) -> bool:
        return entry.key in repeated or is_in_result(entry) or idempotency_key(store.journal_id, entry.key) == sent_key

    for page in state_pages(store):
        records = (checked_record(row) for row in page if row.problem is not None or is_match(row.record))
        yield page, list(filter(None, records))


def _start_of(item: EffectRecord | EventCommand) -> tuple[int, int]:
    return item.at if isinstance(item, EventCommand) else item.first_at, item.position


def _events(reader: Reader, rows: list[Row], hidden: int) -> list[BrowsedEvent]:
    # No index leads from an event to an effect whose key the application chose freely. Those that have not
    # succeeded are few, and matter most.
    pages = (
        reader.scan(table, _store.prefix_end(table), _store.PAGE_RECORDS) for table in (_store.OPEN, _store.PHASES)
    )
    unaccepted = [row for row in chain(*pages) if row.problem is None]
    return [_event(reader, row, unaccepted) for row in rows if row.position > hidden]


def _event(reader: Reader, row: Row, unaccepted: list[Row[StoredEffectEvent]]) -> BrowsedEvent:
    record = row.record
    if not isinstance(record, OperationRecord) or not record.payload:
        return BrowsedEvent(row.position, row.problem)
    linked = [record_of(each) for each in unaccepted if each.record.event_position == row.position]
    identity = (record.stream, record.epoch, record.op_id)
    pages = effect_pages(reader, None, identity, None, _store.PAGE_RECORDS)
    by_key = {each.key: each for each in chain(linked, *pages) if each}
    effects = sorted(by_key.values(), key=attrgetter("first_at", "position"))
    return BrowsedEvent(
        position=row.position,
        problem=None,
        record=record,
        effects=effects[:_EFFECTS_MAX],
        has_more_effects=len(effects) > _EFFECTS_MAX,
        commands=commands_of(reader, identity),
    )
