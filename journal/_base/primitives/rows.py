"""Reading many rows, and joining several writes into one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final, TypeVar

from journal._base import storage as store
from journal._base.storage import Reader, SpaceClass, StoredRow, Write
from journal._base.support.generics import T

KEYS_PER_READ: Final = 2_048
"""Bounds the size of one reply from a remote store."""
_ITEMS_PER_READ: Final = 32
"""The items whose reads `read_each` sends together. Each of them can add a large record to the reply."""
_NO_POSITION: Final = 1 << 62
"""A guard that no row matches."""

_Item = TypeVar("_Item")


def pages(items: Iterable[T], size: int = store.PAGE_RECORDS) -> Iterator[list[T]]:
    """Yield items in lists that are small enough for one read or commit."""
    remaining = iter(items)
    while page := list(islice(remaining, size)):
        yield page


def get_all(reader: Reader, wanted: Iterable[bytes]) -> dict[bytes, StoredRow[Any] | None]:
    """Read any number of rows, by key."""
    found: dict[bytes, StoredRow[Any] | None] = {}
    for page in pages(dict.fromkeys(wanted), KEYS_PER_READ):
        found.update(zip(page, reader.get(page), strict=True))
    return found


def read_each(reader: Reader, read: Callable[[Any, _Item], T], items: Iterable[_Item]) -> Iterator[T]:
    """Yield `read(reader, item)` for each item. If `reader` is from `Store.for_report`, the calls share round trips.

    `read` may be interrupted at any read and called again, so it must use the reader that it is given, and only read.
    """
    for page in pages(items, _ITEMS_PER_READ):
        rehearse(reader, read, page)
        yield from (read(reader, item) for item in page)


def rehearse(reader: Reader, read: Callable[[Any, _Item], object], items: Iterable[_Item]) -> None:
    """Prepare a report's reader for the calls that `read_each` would make. Any other reader is left alone."""

    def read_item(item: _Item, each: Reader) -> object:
        return read(each, item)

    if isinstance(reader, store.ReportReader):
        for page in pages(items, _ITEMS_PER_READ):
            reader.rehearse([partial(read_item, item) for item in page])


def all_rows(reader: Reader, prefix: bytes) -> list[StoredRow[Any]]:
    """Read all rows with a prefix."""
    return list(store.checked(store.scan_all(reader, prefix)))


def combine(writes: Iterable[Write]) -> Write:
    """Return one atomic write with the contents of several, and the highest of their space classes.

    If they expect different versions of a row, one of them is out of date, so the result conflicts.
    """
    guards: dict[bytes, int] = {}
    records: list[Any] = []
    rows: list[tuple[bytes, bytes | None]] = []
    space_class, restore_id, restored_at = SpaceClass.NEW_WORK, "", None
    for write in writes:
        for key, position in write.guards.items():
            if guards.setdefault(key, position) != position:
                guards[key] = _NO_POSITION
        records += write.records
        rows += write.rows
        space_class = max(space_class, write.space_class)
        restore_id = restore_id or write.restore_id
        if write.restored_at is not None:
            restored_at = write.restored_at
    return Write(guards, records, rows, space_class, restore_id=restore_id, restored_at=restored_at)
