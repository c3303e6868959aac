"""Detects that the server has lost commits, as after a failover or a restore.

Every request carries a *witness*: the latest state that the handle knows to be durable. The server checks that it still
has that state, and that its cluster, timeline, database and log table are the same as before. Checking only new
connections would miss a failover behind a connection pooler.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any, Final

import msgspec

from journal._storage.postgres.client import HISTORY_LOST, Client, StatementError
from journal._storage.postgres.format import bytea, to_json

READ: Final = "CALL :schema.read_v1($1, $2, NULL)"
READ_UNCONFIRMED: Final = "SELECT :schema.read_unconfirmed_v1($1, $2)"
COMMIT: Final = "CALL :schema.commit_v1($1, $2, NULL)"
MANAGE: Final = "CALL :schema.manage_v1($1, $2, NULL)"

decode_reply: Final = msgspec.msgpack.Decoder(tuple[int, int, int, bytes | None, msgspec.Raw]).decode


class Witness(msgspec.Struct, frozen=True, gc=False):
    """The latest state that a handle knows to be durable, sent as the SQL type `witness` to detect lost commits."""

    journal_id: str
    failover: str | None
    restored_at: int = 0
    changed_at: int = -1
    head: int = 0
    digest: str | None = None


class ServerSession:
    """Sends a handle's reads and commits, and keeps the latest durable state from the replies in `witness`.

    Attributes:
        is_restored: As in `Store`.
        on_restored: Called when the journal turns out to have been marked as restored.
    """

    def __init__(self, client: Client, journal_id: str, *, readonly: bool) -> None:
        self.client = client
        self.witness = Witness(journal_id, None if readonly else client.address.failover)
        self.is_restored = False
        self.on_restored: Callable[[], None] = lambda: None
        self._lock = threading.RLock()

    def read(self, sql: str, query: dict[str, Any]) -> msgspec.Raw:
        """Run a query with retries, and return its result as MessagePack."""
        try:
            return self.client.retry(lambda seconds: self.send(sql, self.witness, query, seconds))
        except StatementError as error:
            raise self.client.public_error(error) from None

    def send(self, sql: str, witness: Witness, request: dict[str, Any], seconds: float) -> msgspec.Raw:
        """Send a request, and return its result as MessagePack. Connection failures are not retried."""
        parameters = (to_json(witness), to_json(request))
        try:
            reply = self.client.execute(sql, parameters, seconds)
        except StatementError as error:
            if error.code != HISTORY_LOST or witness.failover is None:
                raise
            self.client.execute(MANAGE, (b"review_history", parameters[0]), seconds)
            reply = self.client.execute(sql, parameters, seconds)
        restored_at, changed_at, head, digest, result = decode_reply(reply)
        with self._lock:
            known = self.witness
            if sql is not READ_UNCONFIRMED and (restored_at, changed_at) > (known.restored_at, known.changed_at):
                if restored_at > known.restored_at:
                    self.is_restored = True
                    self.on_restored()
                link = bytea(digest) if digest else None
                self.witness = Witness(known.journal_id, known.failover, restored_at, changed_at, head, link)
        return result
