"""The reads of the decisions in one batch.

Other commits of the handle wait while a decision reads, so round trips are saved in three ways: equal queries are sent
once, the first queries of all decisions are sent together, and a cursor's row comes from the handle's copy. The server
repeats each query under the writer lock, so a result that is out of date only causes a retry.
"""

from __future__ import annotations

import contextlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from typing import Any, Final, cast

import msgspec

from journal._backends.postgres.format import unpack
from journal._backends.postgres.reader import HEAD_QUERY, Query, QueryReader
from journal._backends.postgres.session import ServerSession
from journal._base.storage import BatchReader, Decision, KeyRange, Pending, Reader

DECISIONS_MAX: Final = 64
"""The decisions whose queries are sent together. Each can add a page to the reply."""

Results = dict[bytes, msgspec.Raw]
"""The result of each query that has been sent."""


class DependencyError(BaseException):
    """Ends a decision that reads a key which an unsent write changes."""


class DecisionReader(QueryReader, BatchReader):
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

    def send(self, queries: Iterable[bytes]) -> None:
        """Run those of some queries that have no result yet, in one round trip."""
        if new := [query for query in dict.fromkeys(queries) if query not in self._results]:
            self._results.update(zip(new, self._session.read_unconfirmed(new), strict=True))

    def prefetch(self, functions: Sequence[Callable[[Reader], Any]]) -> Reader:
        """See `BatchReader`."""
        self.send(first_queries(functions))
        return self

    def fetch(self, query: Query, ranges: Iterable[KeyRange]) -> Any:
        """Run a query, unless its result is known. Raise `DependencyError` if `ranges` contain a changed key."""
        for low, high in ranges:
            if bisect_left(self._changed, low) < bisect_left(self._changed, high):
                raise DependencyError
            self.ranges.append((low, high))
        if query is HEAD_QUERY:
            return unpack(self._session.read_unconfirmed([query])[0])
        if query not in self._results:
            self.send([query])
        self.reads[query] = sha256(self._results[query]).digest()
        return unpack(self._results[query])


class UnknownResultError(BaseException):
    """Ends a function at the first query that has not been sent."""


class _PrefetchReader(QueryReader):
    """Ends each function at its first query, and collects those queries in `unsent`."""

    def __init__(self) -> None:
        self.unsent: dict[Query, None] = {}

    def fetch(self, query: Query, ranges: Iterable[KeyRange]) -> Any:
        self.unsent[query] = None
        raise UnknownResultError


def prefetch(session: ServerSession, writes: Sequence[Pending], guess: Callable[[], Results]) -> Results:
    """Return the results for the first queries of the decisions among `writes` that have no guess of their own.

    The queries for which `guess` has no result are sent in one round trip. If a decision raises an exception before it
    reads, that becomes its result.
    """
    waiting = [each for each in writes if isinstance(each.request, Decision) and not each.request.guess]
    results = guess() if waiting else {}
    if len(waiting) < 2:
        return results
    reader = _PrefetchReader()
    for pending in waiting[:DECISIONS_MAX]:
        try:
            cast("Decision", pending.request).decide(reader, {})
        except UnknownResultError:
            pass
        except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
            pending.result = error
    DecisionReader(session, results, []).send(reader.unsent)
    return results


def first_queries(functions: Iterable[Callable[[Reader], Any]]) -> list[Query]:
    """Return the first queries of functions. The functions must read something, and do nothing else before."""
    reader = _PrefetchReader()
    for function in functions:
        with contextlib.suppress(UnknownResultError):
            function(reader)
    return list(reader.unsent)
