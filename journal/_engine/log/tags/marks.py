"""The rows that record which tags are complete, and the decisions that change them. No function of a tag runs here."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from journal._base.format.packing import encode
from journal._base.format.records import RequiredTag, RequiredTags, TagMarkRow, TagsRecord
from journal._base.format.tables import TAG_COMPLETE
from journal._base.storage import Reader, StoredRow, Write, decode_row
from journal._engine.log.tag_declarations import DeclaredTag


def mark_of(row: StoredRow | None) -> TagMarkRow:
    """Return the mark in a row. A tag without one is new."""
    if row is None:
        return TagMarkRow()
    mark = decode_row(row, TagMarkRow)
    return replace(mark, since=row.position) if mark.since == 0 else mark


def read_mark(reader: Reader, declared: DeclaredTag) -> TagMarkRow:
    """Read the mark of a tag."""
    return mark_of(reader.get([declared.mark_key])[0])


def required_of(row: StoredRow | None) -> RequiredTags:
    """Return the tags in the row `TAG_COMPLETE`."""
    return {} if row is None else decode_row(row, RequiredTags)


def require(declared: DeclaredTag, at: int, reader: Reader, _: object) -> Write:
    """Return the write after which every writer adds the rows of a tag, or marks it as behind."""
    mark_row, required_row = reader.get([declared.mark_key, TAG_COMPLETE])
    mark = mark_of(mark_row)
    # Another build may have required the tag since our caller read the mark. Moving `since` forward
    # would put it past the end of that build, which would then finish without completing the tag.
    if mark.since is not None:
        return Write()
    required = required_of(required_row)
    required[declared.mark_key] = RequiredTag(declared.tag.name, declared.stored_names)
    rows = [(declared.mark_key, encode(replace(mark, since=0))), (TAG_COMPLETE, encode(required))]
    return Write(records=[TagsRecord((declared.tag.name,), at, "building")], rows=rows)


class Backfill(msgspec.Struct, frozen=True):
    """The keys of a tag's rows for the events in a range of positions, and `Store.restored_at` before those were read.

    Attributes:
        earlier_keys: One key from each earlier part, if the rows were split.
        is_partial: Whether another part follows, so that the mark must not advance yet.
    """

    after: int
    through: int
    row_keys: list[bytes]
    restored_at: int
    left_out: tuple[str, ...]
    earlier_keys: list[bytes] = []
    is_partial: bool = False

    def split(self, size: int) -> Iterator[Backfill]:
        """Yield at least one part, with at most `size` rows in each."""
        keys = sorted(self.row_keys)  # Every build then divides the rows of an event in the same way.
        for start in range(0, len(keys) or 1, size):
            end = start + size
            yield replace(self, row_keys=keys[start:end], earlier_keys=keys[:start:size], is_partial=end < len(keys))


def add_rows(declared: DeclaredTag, backfill: Backfill, at: int, reader: Reader, _: object) -> Write:
    """Return the write that adds some missing rows of a tag, and advances its mark."""
    mark = read_mark(reader, declared)
    continues_mark = backfill.after <= mark.through < backfill.through
    # The rows were computed without the writer lock. If another build has passed them since, we would move the
    # mark back. If `reindex` has dropped the tag's rows, we would mark earlier events as indexed that aren't.
    if not continues_mark:
        return Write()
    has_lost_part = backfill.earlier_keys and None in reader.get(backfill.earlier_keys)
    # `reindex` may have run between two parts of the first page. The mark is at 0 both before and after that,
    # so the check above passes, and we would mark the page as indexed although its earlier parts are gone.
    if has_lost_part:
        return Write()
    if not backfill.is_partial:
        left_out = tuple(sorted({*mark.left_out, *backfill.left_out}))
        mark = TagMarkRow(backfill.through, mark.since, left_out)
    rows = [(key, b"") for key in backfill.row_keys]
    rows.append((declared.mark_key, encode(mark)))
    record = TagsRecord((declared.tag.name,), at, "complete" if mark.is_complete else "building")
    return Write(records=[record], rows=rows, restored_at=backfill.restored_at)


def mark_behind(find_lacking: Callable[[RequiredTags], list[bytes]], at: int, reader: Reader, _: object) -> Write:
    """Return the write that marks a writer's missing tags as behind. Its answer has the remaining required tags."""
    required = required_of(reader.get([TAG_COMPLETE])[0])
    lacking = find_lacking(required)
    if not lacking:  # Another writer has marked them.
        return Write()
    head = reader.head()
    rows = []
    for key, mark in zip(lacking, map(mark_of, reader.get(lacking)), strict=True):
        through = max(mark.through, head) if mark.is_complete else mark.through
        rows.append((key, encode(replace(mark, through=through, since=None))))
    names = {required.pop(key).name for key in lacking}
    rows.append((TAG_COMPLETE, encode(required)))
    return Write(records=[TagsRecord(tuple(sorted(names)), at, "behind")], rows=rows, answer=required)
