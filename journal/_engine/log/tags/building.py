"""Adding the rows that a new tag, or one that has fallen behind, lacks."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain
from typing import Final

from journal._base.format.packing import pack_u64
from journal._base.format.tables import tag_value_key
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.storage import Decision, Reader
from journal._engine.log.hooks import Hooks, as_hook
from journal._engine.log.reading import Scan, head
from journal._engine.log.tag_declarations import DeclaredTag
from journal._engine.log.tags import marks
from journal.errors import InvalidOperationError
from journal.values import Committed

_BUILD_EVENTS: Final = 1_024
"""The events whose rows one commit adds. This bounds how long other writers wait, and how much work a crash loses."""
_BUILD_ROWS: Final = 50_000
"""The most rows that one commit adds. Events can have so many values that a commit of a whole page would time out."""


def build(ctx: Context, hooks: Hooks, declared: DeclaredTag) -> Steps[None]:
    """Add the missing rows of all events that were stored before this call.

    The tag is then complete, unless a writer that lacks it has appended meanwhile. Several builds may run at once.

    Raises:
        InvalidOperationError: An event cannot be read or tagged. The rows of earlier pages stay.
        CompactedCursorError: An event was compacted, and the tag's `past_compacted` does not cover its stream.
    """
    read_mark = Read(partial(marks.read_mark, declared=declared))
    restored_at = ctx.store.restored_at
    end: int | None = None  # It is fixed, so that busy writers cannot keep the build running.
    while True:
        mark = yield from read_mark
        if mark.is_complete:
            return
        # A failover since the last page may have lost the end of the log. Choose the end of the build again, or
        # we would keep working toward a position from the lost history, with writes that the store rejects.
        if ctx.store.restored_at != restored_at:
            restored_at = ctx.store.restored_at
            end = None
            continue
        if end is None:
            if mark.since is None:
                yield Decision(partial(marks.require, declared, ctx.now()))
                mark = yield from read_mark
            # A writer that lacks the tag may have marked it as behind between our write and the read above, which
            # clears `since`. Build up to the head then, because competing with that writer might never end.
            end = mark.since or int((yield from Read(head)))
        if mark.through >= end:
            return
        read_backfill = partial(_next_backfill, hooks, declared, mark.through, end, restored_at)
        backfill = yield from Read(read_backfill, is_long=True)
        for part in backfill.split(_BUILD_ROWS):
            yield Decision(partial(marks.add_rows, declared, part, ctx.now()))


def _next_backfill(
    hooks: Hooks, declared: DeclaredTag, after: int, end: int, restored_at: int, reader: Reader
) -> marks.Backfill:
    scan = TagScan(reader, hooks, declared, after, end)
    row_keys = []
    for event, values in scan.next_page():
        row_keys += [tag_value_key(declared.tag.name, value) + pack_u64(event.position) for value in values]
    left_out = declared.tag.past_compacted if scan.has_left_out_compacted else ()
    return marks.Backfill(
        after=after, through=scan.position, row_keys=row_keys, restored_at=restored_at, left_out=left_out
    )


class TagScan:
    """One pass over the events in a range of positions, which computes their values without using the tag's rows.

    Attributes:
        position: The position through which the events have been read.
    """

    def __init__(self, reader: Reader, hooks: Hooks, declared: DeclaredTag, after: int, through: int) -> None:
        self._hooks = hooks
        self._declared = declared
        self._through = through
        self._scan = Scan(
            reader,
            None,
            after,
            through=through,
            types=declared.types,
            size=_BUILD_EVENTS,
            past_compacted=declared.tag.past_compacted,
            tag=declared.tag.name,
        )
        self._unread: Iterator[tuple[Committed, list[str]]] | None = None  # the rest of the last read of the store
        self.position = after

    @property
    def is_done(self) -> bool:
        """Whether the whole range has been read."""
        return self.position >= self._through

    @property
    def has_left_out_compacted(self) -> bool:
        """Whether an event may have been left out because of the tag's `past_compacted`."""
        return self._scan.was_below_floor or self._scan.last_compacted > 0

    def next_page(self) -> list[tuple[Committed, list[str]]]:
        """Read the store at most once, and return events of the tag's classes with their values.

        An event with more than `_BUILD_ROWS` values has a page of its own. No other page has so many. Errors are as in
        `build`.
        """
        events = self._unread or self._with_values(self._scan.next_envelopes())
        return as_hook(self._take_page, events)

    def _take_page(self, events: Iterator[tuple[Committed, list[str]]]) -> list[tuple[Committed, list[str]]]:
        page: list[tuple[Committed, list[str]]] = []
        row_count = 0
        for event, values in events:
            row_count += len(values)
            if page and row_count > _BUILD_ROWS:
                self._unread = chain([(event, values)], events)
                self.position = event.position - 1
                return page
            page.append((event, values))
        self._unread = None
        self.position = self._through if self._scan.is_done else self._scan.position
        return page

    def _with_values(self, envelopes: Iterator[Committed]) -> Iterator[tuple[Committed, list[str]]]:
        schema = self._hooks.schema
        for envelope in envelopes:
            try:
                event = next(schema.decode_matches([envelope], self._declared.types.classes), None)
            except InvalidOperationError as error:
                if schema.is_foreign(envelope.data):  # It belongs to another service or release.
                    continue
                error.reason = (
                    f"tag {self._declared.tag.name!r} has to examine it, but it is unreadable: {error.reason}"
                )
                raise
            if event is not None:
                ref = (event.stream, event.op_id, event.position)
                yield event, self._hooks.tag_values(self._declared, ref, event.data)
