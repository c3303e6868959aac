"""Reading the events that have one value of a tag, for `Journal.read` and `Transaction.read`."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from operator import methodcaller
from typing import Any, Final

from journal._base.format.packing import pack_u64
from journal._base.format.records import TagMarkRow
from journal._base.format.tables import TAG_RESETS, tag_value_key
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.validation import check_bool, check_int, check_limit
from journal._base.storage import PAGE_RECORDS, OperationPage, Reader, read_ahead
from journal._engine.log.hooks import Hooks, as_hook
from journal._engine.log.reading import Scan, compacted_for_tag, unless_lost
from journal._engine.log.streams import check_covers, check_cursor, find_compacted, read_floor
from journal._engine.log.tags import marks
from journal._engine.log.tags.building import TagScan, build
from journal.errors import CompactedCursorError, CorruptRecordError, InvalidOperationError
from journal.values import Committed, Tagged

_NO_POSITION: Final = sys.maxsize
"""No row has this position, so a guard with it always fails."""


class TagSelection:
    """The checked arguments of one read of a tag's value. Run `start`, and then iterate over `pages`.

    Attributes:
        guards: They hold only while the result of the read is current. `start` sets them.
    """

    def __init__(
        self,
        ctx: Context,
        hooks: Hooks,
        tagged: Tagged[Any],
        *,
        after: int = 0,
        before: int | None = None,
        limit: int | None,
        backwards: bool,
        types: object = None,
    ) -> None:
        name = tagged.tag.name
        declared = hooks.tags.get(name)
        if declared is None or declared.tag != tagged.tag:
            raise ValueError(f"tag {name!r} is not one of this journal's tags. Add it to the tags= of open().")
        check_bool(backwards, "backwards")
        self._ctx = ctx
        self._hooks = hooks
        self._declared = declared
        self._value = tagged.value
        self._value_key = tag_value_key(name, tagged.value)
        self._after = check_covers(after, "cursor", None)
        self._through = _NO_POSITION - 1
        if before is not None:
            self._through = min(check_int(before, "before", 0) - 1, self._through)
        self.limit = check_limit(limit)
        self._backwards = backwards
        self._classes = (declared.types if types is None else hooks.schema.type_filter(types, "types")).classes
        self.guards: dict[bytes, int] = {}
        self._mark = TagMarkRow()
        self._indexed = 0  # The value's events through this position have rows.
        self._end = 0  # The read ends here. Events after `_indexed` are scanned.
        self._first_page: OperationPage | None = None

    def start(self, *, is_for_command: bool = False) -> Steps[None]:
        """Check `after`, build the tag if it is behind, and fetch the first page.

        A read-only handle scans the events instead. A command always builds the tag, because it cannot commit
        otherwise.
        """
        if self._after:
            yield from Read(partial(check_cursor, stream=None, cursor=self._after, may_be_compacted=True))
        yield from Read(self._read_start)
        may_write = bool(self._ctx.store.owner)
        if (may_write or is_for_command) and not self._mark.is_complete:
            yield from build(self._ctx, self._hooks, self._declared)
            yield from Read(self._read_start)

    def pages(self, reader: Reader) -> Iterator[list[Committed]]:
        """Iterate lazily over non-empty pages of the events. Raise only on reaching an invalid one."""
        pages = self._limited_pages(reader)
        return pages if self._backwards else unless_lost(reader, pages, self._after)

    def matches(self, event: Committed) -> bool:
        """Return whether an event has the value now. Its row may be from another declaration. Call it in `as_hook`."""
        ref = (event.stream, event.op_id, event.position or None)
        if not isinstance(event.data, self._classes):
            return False
        return self._value in self._hooks.tag_values(self._declared, ref, event.data)

    def _read_start(self, reader: Reader) -> None:
        """Read the guarded rows, and then the first page.

        In the other order, another writer could append a matching event between the two reads. The guards would
        include that event while the page didn't, and a command would commit without having seen it.
        """
        mark_key = self._declared.mark_key
        keys = [self._value_key, mark_key, TAG_RESETS]
        read_guarded = methodcaller("get", keys)
        read_page = self._page_read(self._after, self._through, min(self.limit, PAGE_RECORDS))
        reader = read_ahead(reader, read_guarded, read_page)
        rows = dict(zip(keys, read_guarded(reader), strict=True))
        self.guards = {key: row.position if row else 0 for key, row in rows.items()}
        self._mark = marks.mark_of(rows[mark_key])
        self._first_page = None
        if not self._mark.is_complete:
            # While the tag is incomplete, another writer can append a matching event without touching any guarded
            # row. A command would then commit without having seen that event, so give it a guard that fails.
            self.guards[mark_key] = _NO_POSITION
            self._indexed = self._mark.through
            self._end = reader.head()
            return
        self._indexed = self._end = max(self._mark.through, self.guards[self._value_key])
        if self._ctx.store.is_remote:  # It has answered both reads from one snapshot.
            self._first_page = read_page(reader)

    def _page_read(self, after: int, through: int, size: int) -> Callable[[Reader], OperationPage]:
        start = self._value_key + pack_u64(after + 1)
        end = self._value_key + pack_u64(through + 1)
        return methodcaller("read_tagged", start, end, size, self._backwards)

    def _check_left_out(self, reader: Reader) -> None:
        """Raise if a release with a wider `past_compacted` has built the tag without events that this one needs."""
        tag = self._declared.tag
        if not all(prefix.startswith(tag.past_compacted) for prefix in self._mark.left_out):
            self._check_not_compacted(reader, self._after)

    def _check_not_compacted(self, reader: Reader, after: int) -> None:
        tag = self._declared.tag
        if stream := find_compacted(reader, after, tag.past_compacted):
            raise compacted_for_tag(tag.name, stream, after, read_floor(reader, stream))

    def _limited_pages(self, reader: Reader) -> Iterator[list[Committed]]:
        self._check_left_out(reader)
        indexed = self._indexed_pages(reader, self._after, min(self._indexed, self._through))
        scanned = self._scanned_pages(reader, max(self._after, self._indexed), min(self._end, self._through))
        left = self.limit
        for part in (scanned, indexed) if self._backwards else (indexed, scanned):
            for events in part:
                found, failure = as_hook(_take, events, left)
                if found:
                    yield found
                if failure is not None:
                    raise failure
                left -= len(found)
                if not left:
                    return

    def _indexed_pages(self, reader: Reader, after: int, through: int) -> Iterator[Iterable[Committed]]:
        """Yield the events in a range by way of their rows. Those of each page are decoded lazily."""
        size = min(self.limit, PAGE_RECORDS)
        page = self._first_page
        while after < through:
            page = page or self._read_page(reader, after, through, size)
            if page is None:
                yield from self._scanned_pages(reader, after, through)
                return
            tag = self._declared.tag
            scan = Scan(reader, None, after, through=through, past_compacted=tag.past_compacted, tag=tag.name)
            yield filter(self.matches, scan.decode(self._hooks.schema, page, self._classes, backwards=self._backwards))
            if page.is_last:
                return
            if self._backwards:
                through = min(through, page.through - 1)
            else:
                after = page.through
            page = None
            size = min(2 * size, PAGE_RECORDS)  # Some rows had no matching event.

    def _read_page(self, reader: Reader, after: int, through: int, size: int) -> OperationPage | None:
        """Read the next rows. Return `None` if `reindex` or a failover may have removed some since the read began."""
        read_page = self._page_read(after, through, size)
        read_mark = methodcaller("get", [self._declared.mark_key])
        reader = read_ahead(reader, read_page, read_mark)
        (mark_row,) = read_mark(reader)
        page = read_page(reader)
        # Each read of a local store has its own snapshot. `reindex` can drop the rows just before
        # we read the page, and another reader can rebuild them just after. The mark would look
        # complete both times while our page lacks events, so require the very same row.
        if read_mark(reader) != [mark_row]:
            return None
        mark = marks.mark_of(mark_row)
        return page if mark.is_complete or mark.through >= through else None

    def _scanned_pages(self, reader: Reader, after: int, through: int) -> Iterator[Iterable[Committed]]:
        """Yield the events in a range without using rows. The log can only be scanned forwards."""
        scan = TagScan(reader, self._hooks, self._declared, after, through)
        latest: deque[Committed] = deque(maxlen=self.limit)
        while not scan.is_done:
            with_value = [event for event, values in scan.next_page() if self._value in values]
            events = [event for event in with_value if isinstance(event.data, self._classes)]
            if events and scan.has_left_out_compacted:  # The caller may stop before the last compacted event.
                self._check_not_compacted(reader, after)
            if self._backwards:
                latest.extend(events)
            else:
                yield events
        yield reversed(latest)


def _take(events: Iterable[Committed], limit: int) -> tuple[list[Committed], Exception | None]:
    """Return up to `limit` events, and the error that came before the next one, if any."""
    found: list[Committed] = []
    try:
        found.extend(islice(events, limit))
    except (CompactedCursorError, CorruptRecordError, InvalidOperationError) as error:
        return found, error
    return found, None
