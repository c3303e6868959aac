"""The checks that decide a fault test."""

import os
import threading
from collections.abc import Callable, Iterable

import journal
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall

IS_FULL = os.environ.get("JOURNAL_POSTGRES_FAULTS") == "full"

Open = Callable[..., journal.Journal]
Restore = Callable[[], None]


class Audit:
    """Follows the log through a read-only handle while a test runs."""

    def __init__(self, url: str, provider: FileProvider) -> None:
        self._journal = journal.open(url, readonly=True, wait_timeout=TIMEOUT_SECONDS)
        self._provider = provider
        self._seen: list[journal.values.LogEntry] = []
        self._stopped = threading.Event()
        self._tail = BackgroundCall(self._follow)

    def _follow(self) -> None:
        is_last = False
        while not is_last:
            is_last = self._stopped.wait(0.1)
            self._seen += self._journal.store.log(after=len(self._seen))

    def check(self, keys: Iterable[str]) -> None:
        """Assert that exactly these keys were delivered, once each, and that the log is intact and was read in full."""
        self._stopped.set()
        self._tail.result()
        received = self._provider.received()
        assert [key for key, _ in received] == sorted(keys)
        for record in self._journal.effects(phase="accepted"):
            assert (record.key if isinstance(record.key, str) else record.key[-1], record.proof) in received
        assert self._seen == list(self._journal.store.log())
        assert list(self._journal.store.verify()) == []
        assert self._journal.admin.restored() is None

    def close(self) -> None:
        self._stopped.set()
        self._journal.close()
        self._tail.join()
