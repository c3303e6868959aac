"""The options of `Journal.read`: a range of positions, a direction, a limit and the types of the events."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from itertools import islice
from typing import Final

from journal._base.primitives.requests import Context
from journal._base.primitives.validation import check_bool, check_int, check_limit
from journal._base.storage import PAGE_RECORDS, Reader
from journal._engine.log.pacing import Pace
from journal._engine.log.reading import Scan, check_range, unless_lost
from journal._engine.log.restores import check_not_lost
from journal._engine.log.schemas import Schema
from journal._engine.log.streams import check_in_log, check_not_compacted, read_epoch
from journal.errors import CompactedCursorError, CorruptRecordError, InvalidOperationError
from journal.values import Committed

_SEARCH_RECORDS: Final = 2048
"""The events that a read by type examines at once. Most are skipped, so smaller pages would mostly cost round trips."""


class LogSelection:
    """The checked arguments of one call of `read`."""

    def __init__(
        self,
        ctx: Context,
        schema: Schema,
        stream: str | None,
        *,
        after: int,
        before: int | None,
        limit: int | None,
        backwards: bool,
        types: object,
    ) -> None:
        self._schema = schema
        self._stream, self._after = check_range(stream, after)
        self._through = sys.maxsize if before is None else check_int(before, "before", 0) - 1
        self._limit = check_limit(limit)
        self._types = None if types is None else schema.type_filter(types, "types")
        self._backwards = backwards
        check_bool(backwards, "backwards")
        if backwards and stream is None:
            raise ValueError("backwards=True needs a stream. Pass its name as the first argument.")
        self._pace = Pace(ctx.monotonic)
        self._may_grow = ctx.store.is_remote and before is None and types is None
        self._store = ctx.store
        self._checked_head = 0
        self._scan = self._new_scan(ctx.store)

    def check_start(self, reader: Reader) -> None:
        """Raise if `after` is invalid. A backward read may end before it reaches the compacted events."""
        if self._backwards:
            check_not_lost(reader, self._after, check_in_log(reader, self._after))
        else:
            self._scan.check_start(self._limit)
            self._checked_head = self._store.known_head()

    def checked_pages(self, reader: Reader) -> Iterator[list[Committed]]:
        """Act like `pages`, but call `check_start` when the iteration starts."""
        self.check_start(reader)
        yield from self.pages(reader)

    def pages(self, reader: Reader) -> Iterator[list[Committed]]:
        """Iterate lazily over non-empty pages of the events. Raise only on reaching an invalid one."""
        if self._backwards and self._stream is not None:
            return self._pages_backwards(reader, self._stream)
        return self._pages_forwards(reader)

    def _new_scan(self, reader: Reader) -> Scan:
        size = _SEARCH_RECORDS if self._types else None
        return Scan(reader, self._stream, self._after, through=self._through, types=self._types, size=size)

    def _pages_forwards(self, reader: Reader) -> Iterator[list[Committed]]:
        # `check_start` fetched the first page when `read` was called. If this handle has appended between that
        # call and the start of the iteration, fetch the page again, or the caller would miss its own events.
        is_current = self._store.known_head() == self._checked_head
        scan = self._scan if is_current else self._new_scan(reader)
        left = self._limit
        for page in unless_lost(reader, scan.pages(self._schema, left), self._after):
            left -= len(page)
            self._pace.start(len(page))
            yield page
            if self._may_grow:
                self._pace.finish()
                scan.size = min(self._pace.size, left) if left > PAGE_RECORDS else None

    def _pages_backwards(self, reader: Reader, stream: str) -> Iterator[list[Committed]]:
        """Read ever earlier ranges of the stream, and reverse each of them."""
        epoch = read_epoch(reader, stream)
        end = max(self._after, epoch.hidden_through)
        through = reader.last_operation(stream, max(self._through, 0))
        limit, size = self._limit, min(self._limit, PAGE_RECORDS)
        while limit and through > end:
            after = max(end, reader.last_operation(stream, through, size))
            scan = Scan(reader, stream, after, through=through, types=self._types, size=size)
            events = self._read_range(scan, size)
            if events is None:
                size //= 2
                continue
            if page := list(islice(reversed(events), limit)):
                yield page
            limit -= len(page)
            through, size = after, min(2 * size, PAGE_RECORDS)
        if limit:
            check_not_compacted(reader, stream, self._after)

    def _read_range(self, scan: Scan, size: int) -> list[Committed] | None:
        """Return the matches in a range of `size` events, or `None` if the range must be split.

        That is the case if they exceed the bytes of one page, or if one is invalid, because the later ones come first.
        """
        pages = scan.pages(self._schema, size)
        if size == 1:
            return next(pages, [])
        with contextlib.suppress(CompactedCursorError, CorruptRecordError, InvalidOperationError):
            events = next(pages, [])
            if next(pages, None) is None:
                return events
        return None
