import threading
from collections import Counter
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

import pytest

from journal._backends.lmdb.store import LmdbStore
from journal._engine.runtime.watcher import Watcher
from tests.support.postgres_modules import import_postgres
from tests.support.timed_work import NEVER_SECONDS


@pytest.fixture
def counts(monkeypatch: pytest.MonkeyPatch, no_timed_work: None) -> Counter[str]:
    """Count the traffic of all threads to PostgreSQL, except for the part that depends on the elapsed time.

    Waiting calls need the watcher's polls and the listener to find the commits of other handles, so those two keep
    running, but aren't counted. All other periodic work is turned off.
    """
    counted: Counter[str] = Counter()
    is_polling = ContextVar("is_polling", default=False)
    client, commit = import_postgres("client").Client, import_postgres("session").COMMIT
    execute = client.execute
    poll = Watcher._poll

    def count(self: Any, sql: str, *arguments: Any) -> Any:
        reply = execute(self, sql, *arguments)
        is_listening = threading.current_thread().name == "journal-listener"
        if not is_polling.get() and not is_listening:
            counted.update(trips=1, commits=int(sql is commit), received_bytes=len(reply or b""))
        return reply

    def poll_uncounted(*arguments: Any) -> None:
        is_polling.set(True)
        try:
            poll(*arguments)
        finally:
            is_polling.set(False)

    monkeypatch.setattr(client, "execute", count)
    monkeypatch.setattr(Watcher, "_poll", poll_uncounted)
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", NEVER_SECONDS)
    monkeypatch.setattr("journal._engine.runtime.watcher._TURN_SECONDS", NEVER_SECONDS)
    return counted


@pytest.fixture
def lmdb_reads(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the "reads" of all LMDB stores, and the "rows" that they return."""
    counted: Counter[str] = Counter()

    def count(method: str, size: Callable[[Any], int]) -> None:
        read = getattr(LmdbStore, method)

        def read_and_count(*arguments: Any, **options: Any) -> Any:
            result = read(*arguments, **options)
            counted.update(reads=1, rows=size(result))
            return result

        monkeypatch.setattr(LmdbStore, method, read_and_count)

    for method in ("get", "scan", "scan_back", "read_log", "read_records"):
        count(method, len)
    count("locate", lambda ranges: len(ranges) + sum(map(len, ranges)))
    count("read_operations", lambda page: len(page.operations))
    count("count", int)
    return counted
