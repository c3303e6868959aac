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

    def __init__(self, query: bytes) -> None:
        self.query = query


class _PrefetchReader(QueryReader):
    def __init__(self, results: Results) -> None:
        self.has_read = False
        self._results = results

    def fetch(self, query: bytes, ranges: Iterable[KeyRange]) -> Any:
        if query not in self._results:
            raise _UnknownResultError(query)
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
        queries: dict[bytes, None] = {}
        interrupted = []
        for pending, decision in waiting:
            query = _next_query(pending, decision, results)
            if query is not None:
                queries[query] = None
                interrupted.append((pending, decision))
        if queries:
            results.update(zip(queries, session.read_unconfirmed(list(queries)), strict=True))
        waiting = interrupted


def first_queries(functions: Iterable[Callable[[Reader], Any]]) -> list[bytes]:
    """Return the first query of each function. The functions must read something, and do nothing else before."""
    queries = []
    for function in functions:
        try:
            function(_PrefetchReader({}))
        except _UnknownResultError as unknown:
            queries.append(unknown.query)
    return queries


def _next_query(pending: Pending, decision: Decision, results: Results) -> bytes | None:
    reader = _PrefetchReader(results)
    try:
        decision.decide(reader, {})
    except _UnknownResultError as unknown:
        return unknown.query
    except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
        if not (reader.has_read and isinstance(error, Exception)):
            pending.result = error
    return None
