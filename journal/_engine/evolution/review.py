"""Reviews the types of a release against a journal, for `open` and `verify(deep=True)`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

import msgspec

from journal._base import storage
from journal._base.codec.errors import TypeMismatchError
from journal._base.codec.fields import lacks_field
from journal._base.codec.payloads import decode_json
from journal._base.format import tables
from journal._engine.evolution import nameless_events
from journal._engine.evolution.changes import ChangedDefault, Comparison, Misreading
from journal._engine.evolution.history import ShapeHistory, read_histories
from journal._engine.log import outbox
from journal._engine.log.reading import Scan
from journal._engine.log.schemas import Schema
from journal._engine.timers.reports import scan_timers
from journal.errors import CompactedCursorError, CorruptRecordError

_SEARCH_PAGES_MAX: Final = 16
"""The pages of events in which to look for a changed type. A developer's journal has fewer, and `open` stays fast."""


class ShapeReview(msgspec.Struct):
    """How a release differs from the recorded ones.

    Attributes:
        recorded: The histories that were read.
        to_record: The histories to save if the release is accepted.
        refusals: The changes that would make one of the releases misread an event.
        risks: The changes that affect no stored value, but would affect one that another open writer stored.
        added_fields: `Class.key` for each new field that an earlier release would ignore, and must not.
        has_other_writers: Whether another handle may be open for writing. It is only set if that matters.
    """

    recorded: list[ShapeHistory] = []
    to_record: list[ShapeHistory] = []
    refusals: list[Misreading] = []
    risks: list[Misreading] = []
    added_fields: list[str] = []
    changed_defaults: list[ChangedDefault] = []
    has_other_writers: bool = False


class _SearchTooLongError(Exception):
    """The journal has too many events or timers to prove that none of them has a type."""


def review_types(store: storage.Store, schema: Schema) -> ShapeReview:
    """Compare types with their recorded shapes. Unless one has changed, this takes at most one round trip."""
    if not schema.shapes:
        return ShapeReview()
    recorded, restore, head = storage.read_together(
        store, read_histories, storage.read_restored, lambda reader: reader.head()
    )
    restore_id = "" if restore is None else restore.restore_id

    comparison = Comparison(schema, recorded, restore_id)
    review = ShapeReview(recorded)
    review.to_record += comparison.changed_histories()
    review.changed_defaults += comparison.changed_defaults()
    if comparison.needs_event_check:
        review.refusals += _misread_nameless_events(store, schema, recorded)
    review.added_fields += dict.fromkeys(comparison.added_fields())
    misreadings = dict.fromkeys(comparison.misreadings())
    # Check for other writers before the search. In the other order, the old release could append an event
    # after our search and close before this check, and we would accept a type that misreads that event.
    if misreadings or review.added_fields:
        review.has_other_writers = store.has_other_writers()
    for misreading in misreadings:
        if _may_affect_values(store, schema, misreading, head):
            review.refusals.append(misreading)
        elif head and review.has_other_writers:
            review.risks.append(misreading)
    return review


def _misread_nameless_events(reader: storage.Reader, schema: Schema, recorded: list[ShapeHistory]) -> list[Misreading]:
    """Report the first event of a former sole class that would be misread. Such events are usually the oldest."""
    soles = nameless_events.former_soles(schema, recorded)
    if not soles:
        return []
    # Only an event that was found justifies an error, so a long or damaged journal still opens.
    for payloads in (_events_of_timers(reader), _events(reader, past_compacted=("",))):
        with contextlib.suppress(_SearchTooLongError, CorruptRecordError, msgspec.DecodeError, UnicodeDecodeError):
            for payload in payloads:
                if misreading := nameless_events.find_misreading(schema, soles, payload):
                    return [misreading]
    return []


def _may_affect_values(store: storage.Store, schema: Schema, misreading: Misreading, head: int) -> bool:
    """Return false if no affected value exists, so that a developer can still edit a new class freely."""
    if outbox.first_page(store, tables.UNCHECKED):
        return True
    if not head:
        return False
    stored_values = chain(_events_of_timers(store), _events(store))
    try:
        return any(_is_affected(misreading, schema, value) for value in stored_values)
    except (_SearchTooLongError, CompactedCursorError, CorruptRecordError, TypeMismatchError, msgspec.DecodeError):
        return True


def _events(reader: storage.Reader, *, past_compacted: tuple[str, ...] = ()) -> Iterator[bytes]:
    scan = Scan(reader, None, 0, past_compacted=past_compacted)
    for _ in range(_SEARCH_PAGES_MAX):
        for envelope in scan.next_envelopes():
            yield bytes(envelope.data)
        if scan.is_done:
            return
    raise _SearchTooLongError


def _events_of_timers(reader: storage.Reader) -> Iterator[bytes]:
    timers = scan_timers(reader)
    for timer in islice(timers, _SEARCH_PAGES_MAX * storage.PAGE_RECORDS):
        if timer.state != "unreadable":
            yield timer.payload
    if next(timers, None) is not None:
        raise _SearchTooLongError


def _is_affected(misreading: Misreading, schema: Schema, value: bytes) -> bool:
    if not _may_be(misreading.cls, schema, value):
        return False
    default = misreading.changed_default
    if default is None:
        return True
    data, _ = schema.apply_upcasts(decode_json(value))
    return lacks_field(data, schema.decode(value), default.cls, default.key)


def _may_be(cls: type | None, schema: Schema, value: bytes) -> bool:
    if cls is None or schema.is_upcast(value):
        return True
    data = decode_json(value)
    if schema.names.unknown_name(data) is not None:  # It belongs to another service.
        return False
    return not schema.names.rules_out(data, (cls,), schema.upcasts)
