"""Keeps one handle subscribed to the notices with which PostgreSQL announces the events of other processes."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable

from journal._base.storage import Store
from journal._engine.logging.log_writer import EventLog


class Subscription:
    """Starts at most once, and lasts until the handle closes. It does nothing on a local store."""

    def __init__(self, store: Store, log: EventLog) -> None:
        self._store = store
        self._log = log
        self._may_start = store.is_remote
        self._listening = contextlib.ExitStack()
        # The poller may be in `start` while another thread closes the handle. Without this lock, `close` could finish
        # just before the listener is added, and its thread and connection would never end. The lock is reentrant
        # because a signal handler may close the handle during another `close`.
        self._lock = threading.RLock()

    def start(self, on_event: Callable[[int], None]) -> None:
        """Begin to listen in another thread, unless `start` or `close` was called before. See `Store.listen`."""
        with self._lock:
            if self._may_start:
                self._may_start = False
                listener = self._store.listen(on_event=on_event, on_lost=self._log_loss)
                self._listening.enter_context(listener)

    def close(self) -> None:
        """Stop listening for good."""
        with self._lock:
            self._may_start = False
            self._listening.close()

    def _log_loss(self, reason: str) -> None:
        self._log.emit("warning", "listener_lost", reason=reason)
