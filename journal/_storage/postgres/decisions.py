"""The reads of the decisions in one batch.

Other commits of the handle wait while a decision reads, so round trips are saved in two ways: equal queries are sent once,
and the first queries of all decisions are sent together. The server repeats each query under the writer lock, so a result
that is out of date only causes a retry.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from typing import Any, Final

import msgspec

from journal._storage.postgres.format import unpack
from journal._storage.postgres.reader import HEAD_QUERY, QueryReader
from journal._storage.postgres.session import ServerSession
from journal._store import Decision, KeyRange, Pending, Reader

_PREFETCH_DECISIONS_MAX: Final = 64
"""Bounds the size of a reply, to which each decision can add a page."""

Results = dict[bytes, msgspec.Raw]
"""The result of each query that has been sent."""


class DependencyError(BaseException):
    """Ends a decision that reads a key which an unsent write changes."""


class DecisionReader(QueryReader):
    """The reader of one decision. `changed` has the sorted keys that the earlier writes of its batch change.

    Attributes:
        reads: The SHA-256 hash of the result of each query that the server must repeat.
        ranges: The keys that the results depend on.
    """

    def __init__(self, session: ServerSession, results: Results, changed: list[bytes]) -> None:
        self.reads: dict[bytes, bytes] = {}
        self.ranges: list[KeyRange] = []
        self._session = session
        self._results = results
        self._changed = changed

    def fetch(self, query: bytes, ranges: Iterable[KeyRange]) -> Any:
        """Run a query, unless its result is known. Raise `DependencyError` if `ranges` contain a changed key."""
        for low, high in ranges:
            if bisect_left(self._changed, low) < bisect_left(self._changed, high):
                raise DependencyError
            self.ranges.append((low, high))
        if query is HEAD_QUERY:
            return unpack(self._session.read_unconfirmed([query])[0])
        if query not in self._results:
            (self._results[query],) = self._session.read_unconfirmed([query])
        self.reads[query] = sha256(self._results[query]).digest()
        return unpack(self._results[query])


class _UnknownResultError(BaseException):
    """Ends a function at the first query that has not been sent."""


class _PrefetchReader(QueryReader):
    """Runs functions up to their first query that has no result yet, and collects those queries in `unsent`."""

    def __init__(self, results: Results) -> None:
        self.unsent: dict[bytes, None] = {}
        self.has_read = False
        self._results = results

    def run(self, function: Callable[[Reader], Any]) -> bool:
        """Run a function, and return whether it was interrupted. `has_read` is then whether it got any result."""
        self.has_read = False
        try:
            function(self)
        except _UnknownResultError:
            return True
        return False

    def fetch(self, query: bytes, ranges: Iterable[KeyRange]) -> Any:
        if query not in self._results:
            self.unsent[query] = None
            raise _UnknownResultError
        self.has_read = True
        return unpack(self._results[query])


def prefetch(session: ServerSession, writes: Sequence[Pending]) -> Results:
    """Send the first queries of the decisions among `writes`, with one round trip for each level of `Decision.prefetch`.

    If a decision raises an exception that cannot be caused by an outdated read, that becomes its result.
    """
    results: Results = {}
    waiting = [(pending, pending.request) for pending in writes if isinstance(pending.request, Decision)]
    del waiting[_PREFETCH_DECISIONS_MAX:]
    level = 0
    while True:
        level += 1
        waiting = [(pending, decision) for pending, decision in waiting if decision.prefetch >= level]
        if len(waiting) < 2:
            return results
        reader = _PrefetchReader(results)
        waiting = [(pending, decision) for pending, decision in waiting if _decide_ahead(pending, decision, reader)]
        if reader.unsent:
            results.update(zip(reader.unsent, session.read_unconfirmed(list(reader.unsent)), strict=True))


def first_queries(functions: Iterable[Callable[[Reader], Any]]) -> list[bytes]:
    """Return the first queries of functions. The functions must read something, and do nothing else before."""
    reader = _PrefetchReader({})
    for function in functions:
        reader.run(function)
    return list(reader.unsent)


def _decide_ahead(pending: Pending, decision: Decision, reader: _PrefetchReader) -> bool:
    """Run a decision up to its first unsent query, and return whether it has one."""
    try:
        return reader.run(lambda source: decision.decide(source, {}))
    except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
        if not (reader.has_read and isinstance(error, Exception)):
            pending.result = error
    return False
