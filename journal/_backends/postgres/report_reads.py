"""The reads of one report, which doesn't send a query again as long as the journal is unchanged.

Reports rely on the order of their reads, and some repeat a read to notice a concurrent commit. To keep that working,
all results are dropped when a reply shows a new version of the journal. A remembered result is then the same as if its
query had been part of the latest round trip. The exception is the outbox, whose new entries
don't change the version.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from journal._backends.postgres.decisions import Results, UnknownResultError, first_queries
from journal._backends.postgres.format import unpack
from journal._backends.postgres.reader import Query, QueryReader
from journal._backends.postgres.recent import Send
from journal._backends.postgres.session import ServerSession
from journal._base.storage import PAGE_BYTES_MAX, KeyRange, Reader, ReportReader, Store

_BYTES_MAX: Final = 4 * PAGE_BYTES_MAX
"""A report may scan the whole journal, so its results are dropped when they exceed this size."""
_ROUNDS_MAX: Final = 12
"""Each round of a rehearsal starts the functions again, which isn't worth it for a long chain of reads."""


class ReportStore(QueryReader, ReportReader):
    """The result of `Store.for_report`. Whatever isn't a query, such as an owner's status, comes from the store."""

    def __init__(self, store: Store, session: ServerSession, send: Send) -> None:
        self._store = store
        self._session = session
        self._send = send
        self._results: Results = {}
        self._bytes = 0
        self._version = session.witness.version
        self._has_changed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def for_report(self) -> ReportStore:
        return self

    def fetch(self, query: Query, ranges: Iterable[KeyRange]) -> Any:
        self._load([query])
        return unpack(self._results[query])

    def prefetch(self, functions: Sequence[Callable[[Reader], Any]]) -> Reader:
        self._load(first_queries(functions))
        return self

    def rehearse(self, functions: Sequence[Callable[[Any], object]]) -> None:
        for _ in range(_ROUNDS_MAX):
            rehearsal = _Rehearsal(self._store, self._results)
            for function in functions:
                with contextlib.suppress(UnknownResultError, Exception):  # An error is left for the real call to raise.
                    function(rehearsal)
            unknown = [query for query in rehearsal.queries if query not in self._results]
            if not unknown or self._bytes > _BYTES_MAX:
                return
            # In a busy journal, the next reply will probably make us drop the earlier results. Ask for them again.
            self._load(list(rehearsal.queries) if self._has_changed else unknown)

    def _load(self, queries: list[Query]) -> None:
        """Send some queries together, unless all of their results are known."""
        if all(query in self._results for query in queries):
            return
        # Another thread may see a newer version than our reply has, before we get to look. If we took that for the
        # version of these results, we would keep them after they have changed. Note the version before sending.
        before = self._session.witness.version
        replies = self._send(queries)
        self._has_changed = self._session.witness.version != self._version
        if self._has_changed or self._bytes > _BYTES_MAX:
            self._results, self._bytes = {}, 0
        self._version = before
        self._results.update(zip(queries, replies, strict=True))
        self._bytes += sum(map(len, replies))


class _Rehearsal(QueryReader):
    """Collects the `queries` of functions, and ends each function at the first read that would need the server."""

    def __init__(self, store: Store, results: Results) -> None:
        self.queries: dict[Query, None] = {}
        self.journal_id, self.is_restored = store.journal_id, store.is_restored
        self._results = results

    def __getattr__(self, name: str) -> Any:
        raise UnknownResultError

    def fetch(self, query: Query, ranges: Iterable[KeyRange]) -> Any:
        self.queries[query] = None
        if query not in self._results:
            raise UnknownResultError
        return unpack(self._results[query])
