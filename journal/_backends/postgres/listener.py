"""Receives the notices with which commits wake the consumers of other processes.

A notice has the form "<kinds> <owner> <head>", and no other data. `send_notice` in `sql/writes.sql` sends it.

Notices are only hints. They can be lost, they arrive before their commit is durable, and any role can forge one. So
a notice only makes a consumer read sooner, and the watcher's polls find whatever is not announced.
"""

from __future__ import annotations

import contextlib
import re
import socket
import threading
import time
from collections.abc import Callable
from hashlib import sha256
from typing import Final

from journal._backends.postgres.client import REPLY_SECONDS, Connection, StatementError
from journal._backends.postgres.session import ServerSession
from journal._base.support import processes

EVENT: Final = "e"
"""The kind of a notice whose commit has appended an event. The kind "j" is reserved."""

_NOTICE: Final = re.compile(rb"([ej]{1,2}) (\d{1,19}) (\d{1,19})")
_PAUSE_SECONDS_MIN: Final = 0.001
_PAUSE_SECONDS_MAX: Final = 0.05
"""The pause after receiving notices doubles while the log does not grow. False ones then cost no more than polls."""
_NOTICES_MAX: Final = 1_000
"""More notices at once count as a flood. The listener then disconnects, so that the server can discard the rest."""
_RECONNECT_SECONDS: Final = 5.0
"""Polls find the work meanwhile, so the listener does not compete for connections when a server has just started."""
_SILENCE_SECONDS: Final = 30.0
"""After this long without a notice, a statement checks that the connection still works."""
_WAIT_SECONDS: Final = 0.5
"""The longest wait for a notice, after which the thread ends even on a system where `stop` cannot interrupt it."""
_STOP_SECONDS: Final = 1.0
"""How long `stop` waits for the thread. One that is connecting to an unreachable server ends later."""


class Listener:
    """A thread that listens on a connection of its own. `Store.listen` documents the callbacks."""

    def __init__(
        self,
        session: ServerSession,
        owner: int,
        on_event: Callable[[int], None],
        on_lost: Callable[[str], None],
    ) -> None:
        self._session = session
        self._owner = owner
        self._on_event = on_event
        self._on_lost = on_lost
        self._is_lost = False
        self._stopped = threading.Event()
        # Set only while the thread waits. At any other time, libpq could close the descriptor and another thread could
        # reuse its number, and `stop` would then shut down an unrelated socket.
        self._socket: int | None = None
        self._socket_lock = threading.RLock()
        self._thread = threading.Thread(target=self._serve, name="journal-listener", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Make the thread close its connection and end."""
        self._stopped.set()
        with self._socket_lock, contextlib.suppress(OSError):
            if self._socket is not None:
                with socket.socket(fileno=socket.dup(self._socket)) as duplicate:
                    duplicate.shutdown(socket.SHUT_RD)  # This ends the thread's wait.
        self._thread.join(_STOP_SECONDS)

    def _serve(self) -> None:
        while self._is_needed():
            try:
                with contextlib.closing(self._session.client.connect()) as connection:
                    # A pooler would leave the subscription on a server connection that it lends to other clients.
                    if connection.is_pooled():
                        return
                    connection.execute(f"LISTEN {channel(self._session.witness.journal_id)}", None, REPLY_SECONDS)
                    self._is_lost = False
                    self._receive(connection)
            except StatementError as error:
                self._report_loss(error)
            self._stopped.wait(_RECONNECT_SECONDS)

    def _is_needed(self) -> bool:
        return not self._stopped.is_set() and not self._session.client.closed_reason

    def _report_loss(self, error: StatementError) -> None:
        """Report the first failure of an outage. One during a shutdown is no loss."""
        if self._is_needed() and not self._is_lost:
            self._is_lost = True
            self._on_lost(str(error))

    def _receive(self, connection: Connection) -> None:
        """Pass on notices until `stop` is called or a flood begins. Raise `StatementError` if the connection fails."""
        pause, last_head, answered_at = _PAUSE_SECONDS_MIN, -1, time.monotonic()
        while self._wait(connection):
            payloads = connection.take_notices(_NOTICES_MAX)
            if len(payloads) >= _NOTICES_MAX:
                return
            if payloads:
                answered_at = time.monotonic()
                head = self._session.witness.head
                pause = min(2 * pause, _PAUSE_SECONDS_MAX) if head == last_head else _PAUSE_SECONDS_MIN
                last_head = head
                self._announce(payloads)
                time.sleep(pause)
            elif time.monotonic() > answered_at + _SILENCE_SECONDS:
                connection.execute("SELECT 1", None, REPLY_SECONDS)
                answered_at = time.monotonic()

    def _wait(self, connection: Connection) -> bool:
        """Wait until there may be a notice. Return false if `stop` was called."""
        descriptor = connection.socket()
        with self._socket_lock:
            self._socket = descriptor
        try:
            if not self._stopped.is_set():
                wait_for_notice(descriptor)
        finally:
            with self._socket_lock:
                self._socket = None
        return not self._stopped.is_set()

    def _announce(self, payloads: list[bytes]) -> None:
        """Call `on_event` at most once. Ignore malformed notices, and those of this handle."""
        event_head = 0
        for notice in filter(None, map(_NOTICE.fullmatch, payloads)):
            kinds, owner, head = notice[1].decode(), int(notice[2]), int(notice[3])
            if owner == self._owner:
                continue
            if EVENT in kinds:
                event_head = max(event_head, head)
        if event_head:
            self._on_event(event_head)


def channel(journal_id: str) -> str:
    """Return the name of a journal's channel, which `send_notice` computes in the same way."""
    return f"journal_{sha256(journal_id.encode()).hexdigest()[:32]}"


def wait_for_notice(descriptor: int) -> None:
    """Sleep until the server sends something, or for a short time."""
    processes.wait_for_socket(descriptor, _WAIT_SECONDS, or_writable=False)
