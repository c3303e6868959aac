"""Writes the new journal, which nothing can open until it's complete and verified."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final, TypeVar, cast

from contents import Contents, Log
from dump import ConversionError, OldHeader
from msgspec.structs import replace

from journal._backends.lmdb.endpoint import LmdbEndpoint, _LmdbTarget
from journal._backends.lmdb.reader import Snapshot
from journal._backends.lmdb.verify import record_at
from journal._backends.verify import INCOMPLETE, LogItem
from journal._base.format import records
from journal._base.format.chain import chain, first_link
from journal._base.format.packing import encode, pack_u64
from journal._base.format.tables import index_changes

T = TypeVar("T")
_PAGE_BYTES: Final = 1_000_000
"""Roughly how much we write in one commit."""


def write(directory: Path, old: OldHeader, contents: Contents) -> None:
    """Create a journal with the ID of the old one, from which idempotency keys are derived."""
    header = records.Header(records.FORMAT_VERSION, old.journal_id, old.created_at, records.LEVEL)
    with closing(LmdbEndpoint(str(directory))) as endpoint:
        # Without its indexes, a journal would treat every effect as new. The mark of an incoming move keeps programs
        # out until we delete it, even if we're killed.
        target = cast("_LmdbTarget", endpoint.receive(header, records.MoveRow("incoming", "", ""), earlier=None))
        for rows in _pages((row, len(row.key) + len(row.value)) for row in contents.rows):
            target.put_rows(rows)
        after = 0
        items = _chained(old.journal_id, _linked(_without_holes(contents.log, old)))
        for page in _pages((item, len(item[2])) for item in items):
            target.put_log(after, page)
            target.environment.write(_put_indexes, page)
            after = page[-1][0]
        for finding in endpoint.verify():
            if finding != INCOMPLETE:
                raise ConversionError(f"The converted journal isn't valid: {finding}. Please report this as a bug.")
        target.delete_mark()


def _put_indexes(snapshot: Snapshot, page: list[LogItem]) -> None:
    """Derive the index rows of some records, as `reindex` does. That call itself refuses a journal with our mark."""
    log = [(position, cast("records.LogRecord", record)) for position, record, _, _ in page]
    for key, row in index_changes(log, partial(record_at, snapshot)).items():
        if row is None:
            snapshot.delete(key)
        else:
            snapshot.put(key, pack_u64(row[0]) + row[1])


def _pages(sized_items: Iterable[tuple[T, int]]) -> Iterator[list[T]]:
    page: list[T] = []
    total = 0
    for item, size in sized_items:
        page.append(item)
        total += size
        if total >= _PAGE_BYTES:
            yield page
            page, total = [], 0
    if page:
        yield page


def _without_holes(log: Log, old: OldHeader) -> Log:
    """Cover the positions that have lost their records with pruned records, so that no other position changes."""
    last, at = 0, old.created_at
    for position, record in log:
        at = record.at
        if isinstance(record, records.PrunedRecord):
            yield position, replace(record, first=last + 1)
        else:
            if (before := records.first_position(position, record) - 1) > last:
                yield before, records.PrunedRecord(last + 1, at)
            yield position, record
        last = position
    if last < old.head:  # A cursor may point there, and would skip any new event at such a position.
        yield old.head, records.PrunedRecord(last + 1, at)


def _linked(log: Log) -> Log:
    """Let each compaction or reset supersede the last one of its stream that we have kept."""
    latest: dict[str, int] = {}
    for position, record in log:
        if isinstance(record, records.EpochRecord):
            yield position, replace(record, previous=latest.get(record.stream, 0))
            latest[record.stream] = position
        else:
            yield position, record


def _chained(journal_id: str, log: Log) -> Iterator[LogItem]:
    link = first_link(journal_id)
    for position, record in log:
        body = encode(record)
        link = chain(link, position, record, body)
        yield position, record, body, link
