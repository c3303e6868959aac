import threading
from collections import Counter
from typing import Any

import pytest

from journal._runtime.handle import import_postgres


@pytest.fixture
def counts(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the traffic of all threads, except for heartbeats."""
    counted: Counter[str] = Counter()
    client, commit = import_postgres("client").Client, import_postgres("session").COMMIT
    execute = client.execute

    def count(self: Any, sql: str, *arguments: Any) -> Any:
        reply = execute(self, sql, *arguments)
        if threading.current_thread().name != "journal-heartbeat":
            counted.update(trips=1, commits=int(sql is commit), received_bytes=len(reply or b""))
        return reply

    monkeypatch.setattr(client, "execute", count)
    return counted
