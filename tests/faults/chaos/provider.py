"""The provider of all effects: a TCP server that keeps its own record, and that is slow and fails at random."""

import itertools
import random
import socket
import socketserver
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Final, Literal

import msgspec

Outcome = Literal["answered", "reply lost", "request lost", "refused", "throttled", "too late", "declined"]

WEIGHTS: Final[dict[Outcome, int]] = {"answered": 85, "reply lost": 4, "request lost": 3, "refused": 7, "throttled": 1}
UNRELIABLE: Final[dict[Outcome, int]] = {"answered": 50, "reply lost": 25, "request lost": 25}
LATENCY_SECONDS_MAX: Final = 0.2
"""The longest delay in each direction. A request can thus arrive after its sender has died."""
CONSUMER_SECONDS: Final = 0.5
"""Delays the answers to a concurrent consumer, so that it has time to read on."""
CONCURRENT_CONSUMER: Final = "concurrent consumer"
"""The end of the text of such a consumer's requests."""
DEBIT: Final = "debit"
"""The action whose every repetition is declined, before the provider looks at the idempotency key."""
FIRST_DEBITS: Final[tuple[Outcome, ...]] = ("reply lost", "request lost", "answered")
"""The outcomes of the first requests for debits, in turn."""


class DeclinedError(Exception):
    """A permanent refusal."""


class Request(msgspec.Struct, frozen=True):
    """An attempt or a lookup. Times are in seconds since the epoch.

    Attributes:
        action: The name of the effect, or "lookup".
        key: Says what the effect is for. The checks count by this, so they do not rely on `reference`.
        reference: The idempotency key, by which the provider deduplicates and looks up.
        started_at: The recorded time of the attempt's intent.
        expires_at: After this time the request is refused, which is the promise behind `run_timeout` and `grace`.
        number: That of the attempt, from 1.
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


def ask(port: int, request: Request) -> Reply:
    with socket.create_connection(("127.0.0.1", port)) as connection, connection.makefile("rb") as replies:
        connection.sendall(msgspec.json.encode(request) + b"\n")
        return msgspec.json.decode(replies.readline(), type=Reply)


class Provider(socketserver.ThreadingTCPServer):
    request_queue_size = 128

    def __init__(self, rng: random.Random, weights: dict[Outcome, int]) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port = self.server_address[1]
        self.entries: list[Entry] = []
        self.blocked: set[str] = set()  # the keys to decline
        self.outages: dict[str, Outcome] = {}  # the outcome of each request and lookup, by the first part of its key
        self.answered_lookups: dict[str, list[float]] = defaultdict(list)  # their times, by key
        self._keys: dict[str, str] = {}  # by reference
        self._rng = rng
        self._weights = weights
        self._receipts: dict[str, str] = {}
        self._debits: set[str] = set()
        self._first_debits: dict[str, Iterator[Outcome]] = defaultdict(lambda: itertools.cycle(FIRST_DEBITS))
        self._lock = threading.Lock()
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def attempts(self, key: str) -> list[Entry]:
        with self._lock:
            return [entry for entry in self.entries if entry.request.key == key]

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        try:
            with request.makefile("rb") as lines:
                if line := lines.readline():
                    request.sendall(msgspec.json.encode(self._answer(msgspec.json.decode(line, type=Request))) + b"\n")
        except ConnectionError:
            pass  # The sender was killed.

    def _answer(self, request: Request) -> Reply:
        arrived_at = time.time()
        time.sleep(self._rng.uniform(0, LATENCY_SECONDS_MAX))
        with self._lock:
            (outcome,) = self._rng.choices(list(self._weights), list(self._weights.values()))
            key = self._keys[request.reference] = request.key or self._keys.get(request.reference, "")
            if time.time() >= request.expires_at:
                outcome = "too late"
            elif outage := self.outages.get(key.partition("/")[0]):
                outcome = outage
            elif request.key in self.blocked:
                outcome = "declined"
            elif request.action == DEBIT:
                outcome = self._decide_debit(request.key)
            answered_at = time.time() + self._rng.uniform(0, LATENCY_SECONDS_MAX)
            if request.text.endswith(CONCURRENT_CONSUMER):
                answered_at += CONSUMER_SECONDS
            if request.action != "lookup":
                receipt = self._carry_out(request) if outcome in ("answered", "reply lost") else None
                self.entries.append(Entry(request, outcome, receipt, arrived_at, answered_at))
            elif outcome == "answered":
                self.answered_lookups[key].append(arrived_at)
            reply = Reply(outcome, self._receipts.get(request.reference))
        time.sleep(max(answered_at - time.time(), 0))
        return reply

    def _decide_debit(self, key: str) -> Outcome:
        if key in self._debits:
            return "declined"
        self._debits.add(key)
        sender = key.partition("-")[0]  # The shop and the ledger each get every outcome.
        return next(self._first_debits[sender])

    def _carry_out(self, request: Request) -> str | None:
        if request.is_idempotent and request.reference in self._receipts:
            return None
        receipt = self._receipts[request.reference] = f"receipt {len(self.entries)}"
        return receipt
