"""Lets threads share reads, as `GroupCommit` lets them share commits.

While one request is on its way, the queries of other threads collect in the next. The first of those threads sends it.
A request is closed before it is sent, so every result comes from a snapshot that was taken after its caller began to
read.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from journal._backends.postgres.client import REPLY_SECONDS
from journal._backends.postgres.session import Reply, ServerSession, split_results
from journal.errors import JournalUnavailableError

_QUERIES_MAX: Final = 32
"""A request takes no more callers once it has this many queries, each of which can add a page to the reply."""


class SharedReads:
    """Sends `READ` or `READ_UNCONFIRMED` for any number of threads, on one connection at a time."""

    def __init__(self, session: ServerSession, sql: str) -> None:
        self._session = session
        self._sql = sql
        self._connection_lock = threading.RLock()
        self._thread_ids: list[int] = []  # one for each call of `turn` that holds the lock or waits for it
        self._next = _SharedRequest()

    def read(self, queries: Sequence[bytes]) -> list[msgspec.Raw]:
        """Run queries in one snapshot with retries."""
        _, results = self.read_with_reply(queries)
        return results

    def read_with_reply(self, queries: Sequence[bytes]) -> tuple[Reply, list[msgspec.Raw]]:
        """Act like `read`, and also return the reply, which has the state of the snapshot.

        If the sender fails or is interrupted, each of the other threads tries for itself.
        """
        since, request = time.monotonic(), self._next
        # Avoid a deadlock. A signal handler may have interrupted this thread while it holds the connection, for which
        # the sender of the next request is waiting. If the handler joined that request, each would wait for the other,
        # so it gets a request of its own.
        if threading.get_ident() in self._thread_ids:
            request = _SharedRequest()
        elif len(request.unsent) >= _QUERIES_MAX:
            request = self._next = _SharedRequest()
        request.unsent.extend(queries)
        with request.lock:
            answer = request.answer
            if answer is None or not answer.results.keys() >= set(queries):
                with self.turn(since):
                    answer = request.answer = self._send(request, queries)
        return answer.reply, [answer.results[query] for query in queries]

    def _send(self, request: _SharedRequest, own: Sequence[bytes]) -> _Answer:
        self._next = _SharedRequest()
        queries = list(dict.fromkeys([*request.unsent, *own]))
        request.unsent.clear()
        reply = self._session.run(self._sql, queries)
        return _Answer(reply, dict(zip(queries, split_results(reply.result), strict=True)))

    @contextlib.contextmanager
    def turn(self, since: float) -> Iterator[None]:
        """Wait for the connection. Raise `JournalUnavailableError` if the time, counted from `since`, is then up."""
        client = self._session.client
        # List the ID before taking the lock, and remove it after the release. Otherwise a signal handler could run
        # while we hold the lock unlisted, and cause the deadlock described in `read`. If an interrupt leaves the ID in
        # the list, this thread only stops sharing its reads.
        self._thread_ids.append(threading.get_ident())
        try:
            with self._connection_lock:
                if time.monotonic() > since + max(client.retry_seconds, REPLY_SECONDS):
                    raise JournalUnavailableError(client.address.location, "timed out waiting for earlier reads")
                yield
        finally:
            self._thread_ids.remove(threading.get_ident())


class _Answer(msgspec.Struct, frozen=True):
    """A reply, and the result of each of its queries."""

    reply: Reply
    results: dict[bytes, msgspec.Raw]


class _SharedRequest(msgspec.Struct):
    """The queries of several threads. Their sender holds `lock`, so the others wait for it there."""

    unsent: list[bytes] = []
    lock: threading.RLock = msgspec.field(default_factory=threading.RLock)
    answer: _Answer | None = None
