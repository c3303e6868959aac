"""Owner liveness and the server's clock. Missing heartbeats never prove that an owner has ended."""

from __future__ import annotations

import os
import secrets
import socket
import time
from datetime import UTC, datetime
from typing import Any, Final

import msgspec
from msgspec.structs import force_setattr

from journal._backends.postgres.binary import to_jsonb
from journal._backends.postgres.client import REPLY_SECONDS, Client
from journal._backends.postgres.session import MANAGE
from journal._base.format.records import LEVEL
from journal._base.support import processes

HEARTBEAT_SECONDS: Final = 5.0
"""The interval between heartbeats. It is a quarter of the header's `silent_after`, after which an owner is silent."""
RETRY_SECONDS: Final = 1.0
"""The interval after a heartbeat has failed, so that an outage ends for all owners at about the same time."""


class Owner(msgspec.Struct, frozen=True):
    """A handle that was opened for writing. `status` is "alive", "silent" or "ended"."""

    owner: int
    host: str
    pid: int
    status: str
    opened_at: datetime
    last_seen_at: datetime

    def __post_init__(self) -> None:
        # The server sends times in the zone of its session.
        force_setattr(self, "opened_at", self.opened_at.astimezone(UTC))
        force_setattr(self, "last_seen_at", self.last_seen_at.astimezone(UTC))


class Heartbeat:
    """A handle's owner ID, its estimate of the server's clock, and the time since which it has been connected."""

    def __init__(self, client: Client, *, readonly: bool) -> None:
        self.owner = 0 if readonly else secrets.randbits(62) + 1
        self._client = client
        pid = os.getpid()
        row = {"owner": self.owner, "pid": pid, "process_start": processes.process_start(pid) or 0, **_machine()}
        self._row = to_jsonb(row | {"level": LEVEL})
        # Only the first heartbeat is flushed, because it creates our row. If the server crashed and lost that row,
        # other processes would find us silent and could take over effects that we are still running.
        self._action = b"open"
        self._offset = time.time_ns() - processes.uptime_ns()
        self._answered_at: int | None = None  # when the last answered heartbeat was sent; `None` after a failure
        self._reconnected_at: int | None = None

    def now(self) -> int:
        """Return the server's time in nanoseconds since the epoch, to within one round trip."""
        return processes.uptime_ns() + self._offset

    def send(self, seconds: float = REPLY_SECONDS) -> None:
        """Send a heartbeat, and adjust `now` by the smallest amount that fits the server time in the reply."""
        sql, parameters = (MANAGE, (self._action, self._row)) if self.owner else ("SELECT :schema.clock()", ())
        sent = processes.uptime_ns()
        server = int.from_bytes(self._client.execute(sql, parameters, seconds))
        self._offset = min(max(self._offset, server - processes.uptime_ns()), server - sent)
        if self._action == b"heartbeat" and not self._is_connected():
            self._reconnected_at = processes.uptime_ns()
        self._answered_at = sent
        self._action = b"heartbeat"

    def note_failure(self) -> None:
        """Record that a heartbeat has failed even on a new connection."""
        self._answered_at = None

    def may_be_excused(self, asked_at: int) -> bool:
        """Return whether an owner may have appeared silent only because of an outage that also affected this handle.

        That is so until the handle has been connected for a full silence period.

        Args:
            asked_at: The value of `uptime_ns` before the owner's status was read.
        """
        if not self.owner:
            return False  # A read-only handle sends no heartbeats, and takes over nothing.
        connected_ns = 0
        if self._is_connected():
            if self._reconnected_at is None:
                return False
            connected_ns = max(asked_at - self._reconnected_at, 0)
        (row,) = self._client.select("SELECT extract(epoch FROM silent_after) AS seconds FROM :schema.header")
        return bool(connected_ns < row["seconds"] * 1e9)

    def _is_connected(self) -> bool:
        # An overdue heartbeat reveals an outage that no failure has shown yet, and also a suspension of this process.
        answered_at = self._answered_at
        return answered_at is not None and processes.uptime_ns() - answered_at < 2 * HEARTBEAT_SECONDS * 1e9


def read_owners(client: Client, condition: str = "true") -> list[Owner]:
    """Read the owners that match an SQL condition on the view `liveness`, in the order in which they were opened."""
    # OFFSET keeps the planner from reading all owners through the index that has this order.
    matching = f"SELECT * FROM :schema.liveness WHERE {condition} OFFSET 0"
    rows = client.select(f"SELECT * FROM ({matching}) AS matching ORDER BY opened_at")
    return [msgspec.convert(row | {"status": "ended"} if _has_died(row) else row, Owner) for row in rows]


def _has_died(row: dict[str, Any]) -> bool:
    is_local = row["process_start"] and row["process_scope"] and _machine().items() <= row.items()
    return bool(is_local) and processes.process_start(row["pid"]) not in (None, row["process_start"])


def _machine() -> dict[str, str]:
    boot, namespace = processes.process_scope()
    host = socket.gethostname().encode("ascii", "backslashreplace").decode()
    return {"host": host, "process_scope": f"{boot}/{namespace}" if boot and namespace else ""}
