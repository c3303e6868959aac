"""The provider of the effects: a server in the supervisor's process, which keeps its own record of the requests.

Requests are datagrams on a Unix socket, which arrive whole and in order. With a connection for each request, a lookup
could overtake the last request of a killed worker on a busy machine, and the journal would be blamed for the duplicate.
"""

import contextlib
import hashlib
import os
import socket
import threading
import time
import uuid
from collections import defaultdict
from pathlib import Path
from typing import Final, Literal

import msgspec

from journal import NotPerformed

Outcome = Literal["answered", "reply lost", "request lost", "rejected", "throttled", "too late", "declined"]

DATAGRAM_BYTES_MAX: Final = 1 << 16
TIMEOUT_SECONDS: Final = 120
"""The longest wait for a reply. It only ends a worker's call if the supervisor has gone."""


class DeclinedError(Exception):
    """A permanent failure."""


class Request(msgspec.Struct, frozen=True):
    """An attempt or a lookup. Times are in seconds since the epoch.

    Attributes:
        action: The name of the effect, or "lookup".
        key: Says what the effect is for. The checks count by this, so they do not rely on `reference`.
        reference: The idempotency key, by which the provider deduplicates and looks up.
        started_at: The recorded time of the attempt's intent.
        expires_at: After this time the request is rejected, which is the promise behind `run_timeout` and `grace`.
        number: That of the attempt, from 1.
        provider: Its name, if the server stands in for several providers.
    """

    action: str
    reference: str
    pid: int
    key: str = ""
    text: str = ""
    started_at: float = 0
    expires_at: float = float(2**40)
    is_idempotent: bool = False
    number: int = 1
    provider: str | None = None


class Reply(msgspec.Struct, frozen=True):
    outcome: Outcome
    receipt: str | None = None


class Entry(msgspec.Struct, frozen=True):
    """An attempt in the provider's record. It has a `receipt` if it was carried out, and not deduplicated."""

    request: Request
    outcome: Outcome
    receipt: str | None
    arrived_at: float
    answered_at: float


def _address_of(directory: Path) -> bytes:
    """Return an abstract socket address for a campaign, because a path in its directory could be too long."""
    return b"\0" + hashlib.sha256(bytes(directory)).digest()


class ProviderClient:
    """A worker's way to the provider. Only `ask` is prepared for a provider that fails."""

    def __init__(self, directory: Path) -> None:
        self._address = _address_of(directory)

    def ask(self, request: Request) -> Reply:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
            connection.bind(b"\0" + uuid.uuid4().bytes)
            connection.sendto(msgspec.json.encode(request), self._address)
            connection.settimeout(TIMEOUT_SECONDS)
            return msgspec.json.decode(connection.recv(DATAGRAM_BYTES_MAX), type=Reply)

    def deliver(self, key: str) -> str:
        """Send a request that the provider won't deduplicate, and return its receipt."""
        reply = self.ask(Request("deliver", key, os.getpid(), key))
        assert reply.receipt is not None
        return reply.receipt

    def find(self, key: str) -> str | None:
        """Return the receipt of a delivery, or `None`."""
        return self.ask(Request("lookup", key, os.getpid(), key)).receipt

    def look_up(self, key: str) -> str:
        """Return the receipt of a delivery, or raise `NotPerformed`."""
        receipt = self.find(key)
        if receipt is None:
            raise NotPerformed("not found")
        return receipt


class Conditions:
    """The provider's latency and failures. Unless a workload overrides them, it has neither."""

    def latency_seconds(self, _request: Request, /) -> tuple[float, float]:
        """Return the delays of the request and of its reply."""
        return 0, 0

    def outcome(self, _request: Request, /) -> Outcome:
        return "answered"


class Provider:
    def __init__(self, directory: Path) -> None:
        self.conditions = Conditions()
        self.entries: list[Entry] = []
        self.blocked: set[str] = set()  # the keys to decline
        self.outages: dict[str, Outcome] = {}  # the outcome of each request and lookup, by the first part of its key
        self.down: dict[str | None, Outcome] = {}  # the same, by the name of its provider or of its action
        self.slow: dict[str | None, float] = {}  # the further delay of each reply in seconds, by the provider's name
        self.answered_lookups: dict[str, list[float]] = defaultdict(list)  # their times, by key
        self._keys: dict[str, str] = {}  # by reference
        self._receipts: dict[str, str] = {}
        self._lock = threading.Lock()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(_address_of(directory))
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._socket.sendto(b"", self._socket.getsockname())
        self._thread.join()
        self._socket.close()

    def attempts(self, key: str) -> list[Entry]:
        with self._lock:
            return [entry for entry in self.entries if entry.request.key == key]

    def delivered(self) -> list[str]:
        """Return the key of each request that was carried out, in order and with any duplicates."""
        with self._lock:
            return [entry.request.key for entry in self.entries if entry.receipt]

    def _serve(self) -> None:
        """Answer requests until an empty datagram arrives. Only a request with latency can be overtaken."""
        delayed: list[threading.Thread] = []
        while True:
            datagram, sender = self._socket.recvfrom(DATAGRAM_BYTES_MAX)
            if not datagram:
                break
            request = msgspec.json.decode(datagram, type=Request)
            request_seconds, reply_seconds = self.conditions.latency_seconds(request)
            latency = request_seconds, reply_seconds + self.slow.get(request.provider, 0)
            if any(latency):
                thread = threading.Thread(target=self._answer_slowly, args=(request, sender, *latency), daemon=True)
                thread.start()
                delayed.append(thread)
            else:
                now = time.time()
                self._send(self._handle(request, arrived_at=now, answered_at=now), sender)
        for thread in delayed:
            thread.join()

    def _answer_slowly(self, request: Request, sender: bytes, request_seconds: float, reply_seconds: float) -> None:
        arrived_at = time.time()
        time.sleep(request_seconds)
        answered_at = time.time() + reply_seconds
        reply = self._handle(request, arrived_at=arrived_at, answered_at=answered_at)
        time.sleep(max(answered_at - time.time(), 0))
        self._send(reply, sender)

    def _send(self, reply: Reply, sender: bytes) -> None:
        with contextlib.suppress(ConnectionError):  # The sender was killed.
            self._socket.sendto(msgspec.json.encode(reply), sender)

    def _handle(self, request: Request, *, arrived_at: float, answered_at: float) -> Reply:
        with self._lock:
            key = self._keys[request.reference] = request.key or self._keys.get(request.reference, "")
            outcome = self._decide(request, key)
            if request.action != "lookup":
                receipt = self._carry_out(request) if outcome in ("answered", "reply lost") else None
                self.entries.append(Entry(request, outcome, receipt, arrived_at, answered_at))
            elif outcome == "answered":
                self.answered_lookups[key].append(arrived_at)
            return Reply(outcome, self._receipts.get(request.reference))

    def _decide(self, request: Request, key: str) -> Outcome:
        if time.time() >= request.expires_at:
            return "too late"
        if outage := self.outages.get(key.partition("/")[0]):
            return outage
        if outage := self.down.get(request.provider) or self.down.get(request.action):
            return outage
        if request.key in self.blocked:
            return "declined"
        return self.conditions.outcome(request)

    def _carry_out(self, request: Request) -> str | None:
        if request.is_idempotent and request.reference in self._receipts:
            return None
        receipt = self._receipts[request.reference] = f"receipt {len(self.entries)}"
        return receipt
