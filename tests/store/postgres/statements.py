"""Commits writes directly, and counts or loses their statements."""

import threading
from collections.abc import Callable
from typing import Any

import pytest

from journal import Journal
from journal._base.codec.keys import encode_key
from journal._base.format.records import StepRecord
from journal._base.format.tables import CURSORS, STEPS
from journal._base.storage import Decision, Pending, Write
from tests.support.postgres_modules import import_postgres


class Network:
    """Counts statements. `faults` has the fate of the next ones: "request" or "reply" is lost, or `None`."""

    def __init__(self) -> None:
        self.count = 0
        self.faults: list[str | None] = []

    def round_trips(self, function: Callable[[], object]) -> int:
        before = self.count
        function()
        return self.count - before


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Network:
    client, network = import_postgres("client"), Network()
    execute = client.Connection.execute

    def intercept(*arguments: Any) -> Any:
        if threading.current_thread() is not threading.main_thread():
            return execute(*arguments)
        network.count += 1
        fault = network.faults.pop(0) if network.faults else None
        reply = None if fault == "request" else execute(*arguments)
        if fault:
            raise client.StatementError(client.CONNECTION_LOST, f"the {fault} was lost")
        return reply

    monkeypatch.setattr(client.Connection, "execute", intercept)
    return network


def commit(j: Journal, *requests: Write | Decision) -> list[Any]:
    j._handle.group.commit(batch := [Pending(request) for request in requests])
    return [pending.result for pending in batch]


def step(name: str, **fields: Any) -> Write:
    """Return a write that conflicts if it is repeated."""
    key = encode_key(name)
    return Write({STEPS + key: 0, CURSORS + b"shared": 0}, [StepRecord(key, 1, b"1")], **fields)
