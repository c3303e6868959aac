"""Keeps the library's connections to one journal open from one test to the next.

The server compiles the journal's routines again for each new connection, which takes most of a short test's time.
"""

import os
import threading
from typing import Any, Self

import psycopg
import pytest
from psycopg.pq import TransactionStatus

from journal._backends.postgres.client import Client, Connection
from journal._backends.postgres.url import parse_url


class ConnectionPool:
    """The idle connections to the journal at one URL. A forked child opens its own."""

    def __init__(self, url: str) -> None:
        self._address = parse_url(url)
        self._pid = os.getpid()
        self._idle: list[_PooledConnection] = []

    def install(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Make the handles of this process take their connections to the journal from the pool."""
        connect = Client.connect

        def connect_through_pool(client: Client) -> Connection:
            is_own = client.address == self._address and client._factory is None and os.getpid() == self._pid
            # A listener subscribes to a channel, and shuts its socket down when it stops.
            is_listener = threading.current_thread().name == "journal-listener"
            if is_listener or not is_own:
                return connect(client)
            return Connection(self._take(client._parameters), client.address)

        monkeypatch.setattr(Client, "connect", connect_through_pool)

    def keep(self, connection: "_PooledConnection") -> bool:
        """Add a connection to the pool unless it is broken or in the middle of a statement. Return whether it was."""
        is_reusable = os.getpid() == self._pid and connection.pgconn.transaction_status == TransactionStatus.IDLE
        if is_reusable:
            connection._notice_handlers.clear()
            self._idle.append(connection)
        return is_reusable

    def close(self) -> None:
        while self._idle:
            self._idle.pop().disconnect()

    def _take(self, defaults: dict[str, Any]) -> "_PooledConnection":
        try:
            return self._idle.pop()
        except IndexError:
            return _PooledConnection.open(self, defaults | self._address.parameters)


class _PooledConnection(psycopg.Connection[Any]):
    _owner: ConnectionPool

    @classmethod
    def open(cls, owner: ConnectionPool, parameters: dict[str, Any]) -> Self:
        connection = cls.connect(**parameters)
        connection._owner = owner
        return connection

    def close(self) -> None:
        if not self._owner.keep(self):
            self.disconnect()

    def disconnect(self) -> None:
        super().close()
