"""The writes of an open journal that no caller is waiting for."""

from __future__ import annotations

import contextlib
import contextvars
import threading
import time
from collections.abc import Callable
from typing import Final

from journal._base import storage
from journal._base.format import records, tables
from journal._base.primitives.requests import Context
from journal._engine.effects import late_records
from journal._engine.effects.ledger import follow
from journal._engine.logging.log_writer import EventLog
from journal._engine.runtime.group_commit import GroupCommit
from journal._engine.runtime.singleflight import SingleFlight
from journal._engine.runtime.threads import ThreadCall, ThreadPool
from journal.errors import JournalError

_RETRY_SECONDS: Final = 0.5
"""How often a local journal retries its postponed writes. Other processes wait for them, and a failure is cheap."""


class BackgroundWrites:
    """Commits in other threads what a storage error or a failover has left behind, and drains unchecked entries.

    Attributes:
        repairs: The decisions to commit whenever a remote store turns out to have lost commits.
        may_have_lost_outcomes: Whether that has happened since the last heartbeat.
        drain_unchecked: Drains the outbox entries that wait for this handle's checks, if it has any.
    """

    def __init__(
        self, ctx: Context, group: GroupCommit, pool: ThreadPool, log: EventLog, in_flight: SingleFlight
    ) -> None:
        self.repairs: list[storage.Decision] = []
        self.may_have_lost_outcomes = False
        self.drain_unchecked: Callable[[], None] | None = None
        self._ctx = ctx
        self._store = ctx.store
        self._group = group
        self._pool = pool
        self._log = log
        self._in_flight = in_flight
        self._draining: ThreadCall | None = None
        self._retry_lock = threading.Lock()

    def on_heartbeat(self) -> None:
        """Start the work that a remote store has waiting."""
        if self.may_have_lost_outcomes:
            self.may_have_lost_outcomes = False
            self._pool.start(ThreadCall(self._release_ended_intents))
        elif self._has_unsent():
            self._pool.start(ThreadCall(self.commit_unsent))
        if self.drain_unchecked is not None and (self._draining is None or self._draining.is_done):
            self._draining = ThreadCall(self.drain_unchecked)  # If it fails, the next heartbeat tries again.
            self._pool.start(self._draining)

    def _release_ended_intents(self) -> None:
        """Release this handle's intents that appear to be running only because a failover lost their outcomes.

        Otherwise other hosts would wait for these effects until this handle closes. Also commit `repairs`.
        """
        for decision in self.repairs:
            self._ctx.postpone(decision)
        try:
            for row in storage.scan_all(self._store, tables.OPEN):
                is_own = (
                    row.problem is None and row.record.phase is records.INTENT and row.record.owner == self._store.owner
                )
                if is_own and tables.EFFECTS + tables.shorten(row.record.key) not in self._in_flight.calls:
                    release = follow(row, records.RELEASED, self._ctx.now(), reason="outcome-unrecorded")
                    late_records.postpone(self._ctx, row.record, release)
        except JournalError:
            self.may_have_lost_outcomes = True
        self.commit_unsent()

    def _has_unsent(self) -> bool:
        return bool(self._ctx.unsent or self._ctx.postponed) and self._store.closed_reason is None

    def start_retries(self) -> None:
        """Keep retrying the postponed writes of a local store, which has no heartbeat."""
        # If no thread can be started, as at exit, the next call for the key or `close` still commits the write.
        with contextlib.suppress(RuntimeError):
            self._pool.start(ThreadCall(self._retry_unsent, context=contextvars.Context()))

    def _retry_unsent(self) -> None:
        """Retry the postponed writes until they are committed or the store closes, unless another thread does so."""
        while self._has_unsent() and self._retry_lock.acquire(blocking=False):
            try:
                time.sleep(_RETRY_SECONDS)
                self.commit_unsent()
            finally:
                self._retry_lock.release()

    def commit_unsent(self) -> None:
        """Try to end the intents and repeat the decisions that a storage error has left behind."""
        writes = [
            storage.Pending(late_records.commit_decision(self._ctx, unsent))
            for unsent in self._ctx.unsent.copy().values()
        ]
        postponed = {key: storage.Pending(decision) for key, decision in self._ctx.postponed.copy().items()}
        if (writes or postponed) and self._store.closed_reason is None:
            self._group.commit([*writes, *postponed.values()])
        for key, write in postponed.items():
            if isinstance(write.result, storage.Receipt):
                self._ctx.postponed.pop(key, None)
                self._log.committed(write.result, None)
        for write in writes:
            if isinstance(write.result, storage.Receipt):
                late_records.mark_sent(self._ctx, write.result.write.answer)
                self._log.committed(write.result, None)
