"""Finds what would make a read of a tag omit an event or fail, for `verify(deep=True)`.

A finding names the event and not its value, which may be personal data.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from msgspec.structs import replace

from journal._base.format.packing import pack_u64
from journal._base.format.tables import TAG_COMPLETE, tag_value_key
from journal._base.primitives.requests import Read, Steps
from journal._base.storage import Reader
from journal._engine.log.hooks import Hooks
from journal._engine.log.reading import head
from journal._engine.log.streams import find_compacted
from journal._engine.log.tag_declarations import DeclaredTag
from journal._engine.log.tags import marks
from journal._engine.log.tags.building import TagScan
from journal.errors import CorruptRecordError, InvalidOperationError
from journal.values import Committed, Finding

_REPAIR: Final = "give the tag a new name, or call j.store.reindex() on a local journal"


def check_tags(hooks: Hooks) -> Steps[list[Finding]]:
    """Return the problems of a handle's tags. Being new or behind is none, and nothing is built."""
    findings = []
    for name, declared in hooks.tags.items():
        try:
            findings += yield from Read(partial(_check_declaration, declared))
            findings += yield from _check_rows(hooks, declared)
        except CorruptRecordError as error:
            findings.append(Finding("tags", error.position, f"tag {name!r} cannot be read: {error.reason}"))
    return findings


def _check_declaration(declared: DeclaredTag, reader: Reader) -> list[Finding]:
    """Check that writers know of a tag that relies on them, and that no stream which it needs is compacted."""
    tag = declared.tag
    problems = []
    mark_row, required_row = reader.get([declared.mark_key, TAG_COMPLETE])
    relies_on_writers = marks.mark_of(mark_row).since is not None
    is_known_to_writers = declared.mark_key in marks.required_of(required_row)
    if relies_on_writers and not is_known_to_writers:
        problems.append(
            f"tag {tag.name!r} is missing from the list of complete tags, so a process that lacks it can append events "
            f"that it would never find; {_REPAIR}"
        )
    if stream := find_compacted(reader, 0, tag.past_compacted):
        problems.append(
            f"tag {tag.name!r} may need the compacted events of stream {stream!r}. "
            "If it can do without them, add a prefix of the stream to its past_compacted="
        )
    return [Finding("tags", None, problem) for problem in problems]


def _check_rows(hooks: Hooks, declared: DeclaredTag) -> Steps[list[Finding]]:
    """Report the events that lack a row in one finding, and the first event that cannot be tagged in another."""
    name = declared.tag.name
    lenient = replace(declared, tag=replace(declared.tag, past_compacted=("",)))  # Those streams have been reported.
    scan = yield from Read(lambda reader: TagScan(reader, hooks, lenient, 0, head(reader)))
    findings = []
    first: Committed | None = None
    count = 0
    try:
        while not scan.is_done:
            for event in (yield from Read(lambda reader: list(_lacking_rows(reader, declared, scan)), is_long=True)):
                first = first or event
                count += 1
    except InvalidOperationError as error:
        findings.append(Finding("tags", error.position, f"tag {name!r} cannot be built: {error}"))
    if first is not None:
        events = "1 event," if count == 1 else f"{count:,} events, such as"
        problem = (
            f"tag {name!r} lacks {events} {first.op_id!r} of stream {first.stream!r} at position {first.position}, "
            f"because its function has changed or an index entry was lost; {_REPAIR}"
        )
        findings.append(Finding("tags", first.position, problem))
    return findings


def _lacking_rows(reader: Reader, declared: DeclaredTag, scan: TagScan) -> Iterator[Committed]:
    """Yield the events of the next page for which the mark promises rows that a read would not find."""
    name = declared.tag.name
    page = [(event, [tag_value_key(name, value) for value in values]) for event, values in scan.next_page()]
    # Read the mark together with the rows. If we read it afterwards, a build in another process
    # could add rows and advance the mark in between, and we would report those rows as lost.
    keys = {declared.mark_key}
    for event, value_keys in page:
        keys.update(value_keys)
        keys.update(key + pack_u64(event.position) for key in value_keys)
    rows = dict(zip(keys, reader.get(list(keys)), strict=True))
    mark = marks.mark_of(rows[declared.mark_key])

    def is_found(position: int, value_key: bytes) -> bool:
        value_row = rows[value_key]
        end_of_read = max(mark.through, value_row.position if value_row else 0)
        return position <= end_of_read and rows[value_key + pack_u64(position)] is not None

    for event, value_keys in page:
        if mark.covers(event.position) and not all(is_found(event.position, key) for key in value_keys):
            yield event
