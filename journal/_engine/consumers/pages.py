"""Which events a read model applies together. These rules need no owner.

The log does not mark the end of a commit, but the events of one commit are adjacent and have the same time.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from itertools import chain, islice
from sys import maxsize
from typing import Final

from journal._base import storage
from journal._base.primitives.requests import RoundAbortedError
from journal._base.support.contexts import context_manager
from journal._engine.log.metadata import IMPORTED
from journal._engine.log.pacing import Pace, grown
from journal._engine.log.reading import Scan, unless_lost
from journal._engine.log.schemas import Schema
from journal.errors import CorruptRecordError, InvalidOperationError
from journal.values import Committed

_READS_MAX: Final = 40
"""Bounds a page to about 160 MiB."""
_COMMIT_EVENTS_MAX: Final = 10_000
"""A larger commit is split. Under a frozen clock, the whole log looks like one commit."""


class Pager:
    """Reads the events of one read model in rounds, and divides each round into pages.

    Attributes:
        has_more: Whether the last read ended before the end of the log.
        last_compacted: The position of the last event that this read left out because of `past_compacted`, or 0.
    """

    def __init__(self, monotonic: Callable[[], float], past_compacted: tuple[str, ...] = ()) -> None:
        self.has_more = False
        self.last_compacted = 0
        self._past_compacted = past_compacted
        self._pace = Pace(monotonic)
        self._current = range(0)  # the cursors from which the page that is being applied has unread events
        self._failed = range(0)  # the same for the last page that failed

    def _size(self) -> int:
        return storage.PAGE_RECORDS if self._failed else self._pace.size

    def read(self, reader: storage.Reader, schema: Schema, stream: str | None, after: int) -> list[Committed]:
        """Check a cursor, and return whole commits of up to `Pace.size` events in all, or else one larger commit.

        After a page has failed, return its commits one at a time, to narrow down which of them causes the failure.
        """
        size = self._size()
        # The extra event shows whether a commit goes on.
        scan = Scan(reader, stream, after, size=size + 1, past_compacted=self._past_compacted)
        scan.check_start(maxsize)
        events = _read_commits(reader, scan, schema, stream, after)
        self.has_more = not scan.is_done
        self.last_compacted = scan.last_compacted
        self._pace.start()
        return events[: _page_end(events, 0, 1 if after in self._failed else size)] if events else []

    def pages(self, events: list[Committed], after: int) -> Iterator[list[Committed]]:
        """Yield the result of `read` in pages of up to `PAGE_RECORDS` events or one commit.

        Stop early if applying the pages takes so long that the remaining events should be read again.
        """
        pace = self._pace
        while pace.count < len(events) and (not pace.count or pace.is_fresh()):
            page = events[pace.count : _page_end(events, pace.count, storage.PAGE_RECORDS)]
            pace.count += len(page)
            self._current = range(after, page[-1].position)
            after = page[-1].position
            yield page
        pace.finish()

    @context_manager
    def applying(self) -> Iterator[None]:
        """Remember the last page that a block has taken from `pages`, if the block raises."""
        self._current = range(0)
        try:
            yield
        except RoundAbortedError:
            raise
        except Exception:
            if self._current and self._current.start not in self._failed:
                self._failed = self._current
            raise
        if self._current.stop >= self._failed.stop:  # A later rebuild gets full pages.
            self._failed = range(0)


def _read_commits(
    reader: storage.Reader, scan: Scan, schema: Schema, stream: str | None, after: int
) -> list[Committed]:
    """Return the events of the next commits. Raise only if the first commit has an event that cannot be read."""
    events: list[Committed] = []
    pages = scan.pages(schema, maxsize)
    try:
        for page in islice(unless_lost(reader, pages, after), _READS_MAX):
            events += page
            if not scan.is_done and (complete := _without_last_commit(events, len(events) - len(page))):
                return complete
            if len(events) > _COMMIT_EVENTS_MAX:
                break
            scan.size = min(grown(max(len(page), storage.PAGE_RECORDS)), _COMMIT_EVENTS_MAX + 1 - len(events))
    except (CorruptRecordError, InvalidOperationError):
        with contextlib.suppress(CorruptRecordError):
            # The empty prefix covers all streams. This scan only finds the commit of the unreadable event.
            if events and (unreadable := Scan(reader, stream, events[-1].position, past_compacted=("",)).first()):
                events.append(unreadable)
        if complete := _without_last_commit(events):
            scan.is_done = False  # The next read raises the error.
            return complete
        raise
    return events


def _without_last_commit(events: list[Committed], searched: int = 0) -> list[Committed]:
    """Return the events before the last commit. The first `searched` events are known to belong to one commit."""
    ends = reversed(range(max(searched, 1), len(events)))
    return next((events[:end] for end in ends if _is_boundary(events, end)), [])


def _page_end(events: list[Committed], start: int, size: int) -> int:
    """Return the index after the last commit that ends within `size` events of `start`, or else after the first."""
    limit = min(start + size, len(events))
    ends = chain(range(limit, start, -1), range(limit + 1, len(events) + 1))
    return next(end for end in ends if end == len(events) or _is_boundary(events, end))


def _is_boundary(events: list[Committed], index: int) -> bool:
    """Return whether a commit starts at an index. An imported event stands alone: its time is from another system."""
    previous, event = events[index - 1], events[index]
    return previous.at_ns != event.at_ns or IMPORTED in previous.metadata or IMPORTED in event.metadata
