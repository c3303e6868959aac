"""Finds the effects of some events. No index leads from an event to an effect whose key the application chose."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterable
from itertools import chain
from typing import Final, NamedTuple

from journal._base import storage
from journal._base.codec.keys import decode_key, encode_prefix
from journal._base.format import tables
from journal._base.format.records import OperationRecord, StoredEffectEvent
from journal._base.primitives.rows import get_all
from journal._base.storage import Reader, Row
from journal._engine.effects.reading import state_pages
from journal.errors import CorruptRecordError

_SEARCHED_PAGES_MAX: Final = 40
"""The pages of the log in which the effects of the shown events are sought. That is about 10,000 records."""
_LARGE_PAGE_BYTES: Final = 1_000_000
"""A page of the log with more bytes of events than this ends the search for an event's effects."""
_SCANNED_EFFECTS_MAX: Final = 20_000
"""If a journal has no more finished effects than this, all of them are read when the log is too long."""
_SCANNED_BYTES_MAX: Final = 20_000_000
"""That search is abandoned once it has read this many bytes of results."""
_KEY_NAMES_MAX: Final = 10
"""How many first parts of keys, such as "charge", are tried with a stream's name and with its events' IDs."""
_KEYS_PER_PREFIX_MAX: Final = 100

_Link = tuple[int, bytes]
"""The position of an event, and the key of one of its effects."""


class EffectKeys(NamedTuple):
    """The keys of the effects by their events' positions. An event before `complete_from` may have other effects."""

    by_position: dict[int, list[bytes]]
    complete_from: int


def find_effect_keys(reader: Reader, events: list[Row], *, is_exhaustive: bool = False) -> EffectKeys:
    """Return the keys of some events' effects. Unless `is_exhaustive`, the number of reads is limited.

    Most effects are recorded soon after their event. For those that ran after a backlog, a small journal is searched
    completely. A large one is searched for the effects that haven't succeeded, and for keys that name the event.
    """
    positions = sorted(row.position for row in events)
    links, complete_from = _search_log(reader, positions)
    if positions and positions[0] < complete_from:
        all_links = _search_all_effects(reader, set(positions), is_exhaustive=is_exhaustive)
        if all_links is not None:
            links += all_links
            complete_from = 0
        else:
            links += _search_likely_keys(reader, events, links)
            for table in (tables.OPEN, tables.PHASES):
                links += _links_in(reader.scan(table, storage.prefix_end(table), storage.PAGE_RECORDS))

    keys: dict[int, list[bytes]] = {position: [] for position in positions}
    for position, key in dict.fromkeys(links):  # An effect has several records.
        if position in keys:
            keys[position].append(key)
    return EffectKeys(keys, complete_from)


def _search_all_effects(reader: Reader, positions: set[int], *, is_exhaustive: bool) -> list[_Link] | None:
    """Return the effects of the events at some positions, or `None` if there is too much to read."""
    if not is_exhaustive and not _has_few_effects(reader):
        return None
    links: list[_Link] = []
    free_bytes = _SCANNED_BYTES_MAX
    for page in state_pages(reader):
        if free_bytes <= 0 and not is_exhaustive:
            return None
        links += [(position, key) for position, key in _links_in(page) if position in positions]
        free_bytes -= sum(len(getattr(row.record, "proof", None) or b"") for row in page)
    return links


def _has_few_effects(reader: Reader) -> bool:
    try:
        (keys,) = reader.locate([(tables.EFFECTS, storage.prefix_end(tables.EFFECTS))], _SCANNED_EFFECTS_MAX + 1)
    except CorruptRecordError:  # A damaged effect must not hide the stream.
        return False
    return len(keys) <= _SCANNED_EFFECTS_MAX


def _search_likely_keys(reader: Reader, events: list[Row], seen: list[_Link]) -> list[_Link]:
    """Return the finished effects whose keys start like `(stream,)`, `("charge", stream)` or `("charge", op_id)`."""
    records = [row.record for row in events if isinstance(row.record, OperationRecord) and row.record.payload]
    subjects = {each.stream for each in records} | {each.op_id for each in records}
    latest = reader.read_log(max(reader.head() - storage.PAGE_RECORDS, 0), storage.PAGE_RECORDS)
    names = _common_names({key for _, key in seen + _links_in(latest)})
    prefixes: list[tuple[str, ...]] = [(subject,) for subject in subjects]
    prefixes += [(name, subject) for name in names for subject in subjects]
    starts = []
    for prefix in prefixes:
        with contextlib.suppress(ValueError):  # No effect can have a key that is too long.
            starts.append(tables.EFFECTS + encode_prefix(prefix)[: tables.NAME_BYTES_MAX])
    ranges = [(start, storage.prefix_end(start)) for start in starts]
    with contextlib.suppress(CorruptRecordError):  # It must not hide the stream, whose page says that it's incomplete.
        found = chain.from_iterable(reader.locate(ranges, _KEYS_PER_PREFIX_MAX) if ranges else ())
        return _links_in(filter(None, get_all(reader, list(found)).values()))
    return []


def _common_names(keys: set[bytes]) -> list[str]:
    """Return the first parts that occur with the most second parts, which sets an action apart from a stream."""
    starts = set()
    for key in keys:
        with contextlib.suppress(ValueError, CorruptRecordError):
            match decode_key(key):
                case (str(name), str(subject), *_):
                    starts.add((name, subject))
    counts = Counter(name for name, _ in sorted(starts))
    return [name for name, _ in counts.most_common(_KEY_NAMES_MAX)]


def _search_log(reader: Reader, positions: list[int]) -> tuple[list[_Link], int]:
    """Read a limited number of the log's pages after some sorted positions, and return the effects in them.

    Also return `complete_from`, the position after which the whole log was read. An earlier event may have effects in
    a part that was left out.
    """
    head = reader.head()
    links: list[_Link] = []
    searched_through = 0
    complete_from = 0
    free_pages = _SEARCHED_PAGES_MAX
    for index, position in enumerate(positions):
        if position > searched_through + 1:
            complete_from = position
        searched_through = max(searched_through, position)
        # Each event leaves a share for the later ones, whose effects may be anywhere else in the log.
        share = free_pages // (len(positions) - index)
        for _ in range(share):
            if searched_through >= head:
                break
            page = reader.read_log(searched_through, storage.PAGE_RECORDS)
            if not page:
                searched_through = head
                break
            links += _links_in(page)
            searched_through = page[-1].position
            free_pages -= 1
            if sum(map(payload_bytes, page)) > _LARGE_PAGE_BYTES:
                break
    if searched_through < head:
        complete_from = head
    return links, complete_from


def _links_in(rows: Iterable[Row]) -> list[_Link]:
    return [(row.record.event_position, row.record.key) for row in rows if isinstance(row.record, StoredEffectEvent)]


def payload_bytes(row: Row) -> int:
    """Return the size of a row's event, or 0 for any other record."""
    return len(getattr(row.record, "payload", b""))
