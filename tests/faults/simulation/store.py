"""A memory store that can hold gaps. The library's own has no need to, because it cannot be restored."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from journal._backends.memory import MemoryStore
from journal._base.format.records import GapRecord, LogRecord


class RestoredStore(MemoryStore):
    """A `MemoryStore` whose log takes no space for the positions in a gap."""

    def __init__(self) -> None:
        super().__init__()
        self._log: Any = _SparseList()

    def _records(self, after: int) -> Iterator[tuple[int, LogRecord]]:
        return ((index + 1, record) for index, record in self._log.items.items() if index >= after and record)

    def _append(self, records: Sequence[LogRecord]) -> list[int]:
        if records and isinstance(records[0], GapRecord):
            self._log.length = records[0].last - 1
        return super()._append(records)


class _SparseList:
    def __init__(self) -> None:
        self.items: dict[int, Any] = {}
        self.length = 0

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int | slice) -> Any:
        indexes = range(self.length)
        if isinstance(index, slice):
            return [self.items[each] for each in indexes[index]]
        return self.items[indexes[index]]

    def __setitem__(self, index: int, item: Any) -> None:
        self.items[range(self.length)[index]] = item

    def append(self, item: Any) -> None:
        self.items[self.length] = item
        self.length += 1
