"""Detects that the server has lost commits, as after a failover or a restore.

Every request carries a *witness*: the latest state that the handle knows to be durable. The server checks that it still
has that state, and that its cluster, timeline, database and log table are the same as before. Checking only new
connections would miss a failover behind a connection pooler.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Final

import msgspec

from journal._backends.postgres import binary
from journal._backends.postgres.binary import BIGINT
from journal._backends.postgres.client import HISTORY_LOST, Client, StatementError
from journal._backends.postgres.format import to_hex
from journal._backends.postgres.reader import HEAD_QUERY

READ: Final = "CALL :schema.read_v6($1, $2, NULL)"
READ_UNCONFIRMED: Final = "SELECT :schema.read_unconfirmed_v6($1, $2)"
COMMIT: Final = "CALL :schema.commit_v6($1, $2, NULL)"
MANAGE: Final = "CALL :schema.manage_v6($1, $2, NULL)"

_pack_witness_start: Final = struct.Struct(">i iiq iiq iiq").pack

Version = tuple[int, int]
"""A state's `restored_at` and `changed_at`. It grows with each commit, but not when an event is enqueued."""


class Witness(msgspec.Struct, frozen=True, gc=False):
    """The latest state that a handle knows to be durable, sent as the SQL type `witness` to detect lost commits."""

    journal_id: str
    failover: str | None
    fsync: str = "required"
    restored_at: int = 0
    changed_at: int = -1
    head: int = 0
    digest: bytes | None = None

    @property
    def version(self) -> Version:
        """The version of this state."""
        return self.restored_at, self.changed_at

    def to_composite(self) -> bytes:
        """Return the parameter of a read or commit. For speed, its field count and numbers are packed in one call."""
        start = _pack_witness_start(7, BIGINT, 8, self.restored_at, BIGINT, 8, self.changed_at, BIGINT, 8, self.head)
        return start + binary.bytea(self.digest) + _encode_names(self.journal_id, self.failover, self.fsync)

    def to_jsonb(self) -> bytes:
        """Return the parameter of `MANAGE`."""
        digest = None if self.digest is None else to_hex(self.digest)
        return binary.to_jsonb(msgspec.structs.asdict(self) | {"digest": digest})


@lru_cache
def _encode_names(journal_id: str, failover: str | None, fsync: str) -> bytes:
    return binary.text(journal_id) + binary.text(failover) + binary.text(fsync)


class Reply(msgspec.Struct, frozen=True, array_like=True):
    """The state that a read saw or a commit left, and its result as MessagePack.

    Attributes:
        follows_witness: Whether this is a commit that was applied directly to the state of its witness, and that has
            left the outbox empty. The server sends this field only if it is true.
    """

    restored_at: int
    changed_at: int
    head: int
    digest: bytes | None
    result: msgspec.Raw
    follows_witness: bool = False

    @property
    def version(self) -> Version:
        """The version of this state."""
        return self.restored_at, self.changed_at


decode_reply: Final = msgspec.msgpack.Decoder(Reply).decode
split_results: Final = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class ServerSession:
    """Sends a handle's reads and commits, and keeps the latest durable state from the replies in `witness`.

    Attributes:
        is_restored: As in `Store`.
        latest_version: The highest version in any reply, even if it isn't known to be durable.
        on_restored: Called when the journal turns out to have been marked as restored.
    """

    def __init__(self, client: Client, journal_id: str, *, readonly: bool) -> None:
        self.client = client
        self.witness = Witness(journal_id, None if readonly else client.address.failover, client.address.fsync)
        self.is_restored = False
        self.latest_version: Version = (0, 0)
        self.on_restored: Callable[[], None] = lambda: None
        self._lock = threading.RLock()

    def read_unconfirmed(self, queries: Sequence[bytes]) -> list[msgspec.Raw]:
        """Run queries in one snapshot with retries. A crash can still remove the state that they saw."""
        return split_results(self.run(READ_UNCONFIRMED, queries).result)

    def run(self, sql: str, queries: Sequence[bytes]) -> Reply:
        """Send `READ` or `READ_UNCONFIRMED` with retries. `READ` returns once the state that it saw is durable."""
        request = binary.to_array(queries)
        try:
            reply = self.client.retry(lambda seconds: self.send(sql, self.witness, request, seconds))
        except StatementError as error:
            raise self.client.public_error(error) from None
        if reply.restored_at > self.witness.restored_at:
            # An unconfirmed read has seen a restore that may not be durable yet. If we made it our witness and the
            # server then crashed, our next request would report lost commits. Read again with the barrier.
            self.run(READ, [HEAD_QUERY])
        return reply

    def send(self, sql: str, witness: Witness, request: bytes, seconds: float) -> Reply:
        """Send a request. Connection failures are not retried."""
        parameters = (witness.to_composite(), request)
        try:
            packed = self.client.execute(sql, parameters, seconds)
        except StatementError as error:
            if error.code != HISTORY_LOST or witness.failover is None:
                raise
            self.client.execute(MANAGE, (b"review_history", witness.to_jsonb()), seconds)
            packed = self.client.execute(sql, parameters, seconds)
        reply = decode_reply(packed)
        self._advance(reply, is_durable=sql is not READ_UNCONFIRMED)
        return reply

    def _advance(self, reply: Reply, *, is_durable: bool) -> None:
        version = reply.version
        with self._lock:
            self.latest_version = max(self.latest_version, version)
            known = self.witness
            if not is_durable or version <= known.version:
                return
            if reply.restored_at > known.restored_at:
                self.is_restored = True
                self.on_restored()
            self.witness = msgspec.structs.replace(
                known, restored_at=reply.restored_at, changed_at=reply.changed_at, head=reply.head, digest=reply.digest
            )
