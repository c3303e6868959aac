"""The external system that performs effects: an HTTP server and its client.

The server runs in the demo's main process, which is never killed. It counts effects independently of the journal.
"""

import contextlib
import enum
import http.client
import http.server
import random
import socketserver
import sqlite3
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

_TIMEOUT_SECONDS = 30
_SLOW_PROBABILITY = 1 / 30


class Kind(enum.StrEnum):
    """The support that a provider offers for recovering from a crash."""

    IDEMPOTENT = "idempotent"
    QUERYABLE = "queryable"
    CANCELLABLE = "cancellable"

    @classmethod
    def for_delivery(cls, delivery_id: str) -> "Kind":
        """Return the kind of provider for a delivery ID. Every process gets the same result."""
        return list(cls)[zlib.crc32(delivery_id.encode()) % len(cls)]


class Moment(enum.Enum):
    """A point in a request for an effect at which the service can be killed."""

    BEFORE_EFFECT = enum.auto()
    AFTER_EFFECT = enum.auto()


class ProviderRequest(msgspec.Struct, frozen=True):
    """The body of every request. `key` is the delivery ID, and attempts are numbered from 1."""

    key: str
    attempt: int = 1


class ProviderDatabase:
    """The server's durable state, in SQLite. Each action returns the effect's receipt, or `None` if there is none."""

    def __init__(self, path: Path) -> None:
        self._db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)  # `serve` serializes access.
        self._db.executescript("""
            PRAGMA journal_mode = WAL;
            PRAGMA synchronous = FULL;
            CREATE TABLE performed (key TEXT, attempt INTEGER);
            CREATE TABLE cancelled (key TEXT, attempt INTEGER);
        """)

    def perform(self, request: ProviderRequest) -> str | None:
        """Perform the effect, unless this attempt was cancelled or an idempotent provider has seen the key."""
        row = (request.key, request.attempt)
        if self._db.execute("SELECT 1 FROM cancelled WHERE key = ? AND attempt >= ?", row).fetchone():
            return None
        if Kind.for_delivery(request.key) is not Kind.IDEMPOTENT or self.find(request) is None:
            self._db.execute("INSERT INTO performed VALUES (?, ?)", row)
        return self.find(request)

    def find(self, request: ProviderRequest) -> str | None:
        """Look up the effect. `None` is inconclusive, because a delayed request may still arrive."""
        row = self._db.execute("SELECT rowid FROM performed WHERE key = ?", (request.key,)).fetchone()
        return f"receipt-{row[0]}" if row else None

    def cancel(self, request: ProviderRequest) -> str | None:
        """Block this attempt if it arrives later. Return the effect's receipt, or `None` if it was not performed."""
        self._db.execute("INSERT INTO cancelled VALUES (?, ?)", (request.key, request.attempt))
        return self.find(request)

    def counts(self) -> dict[str, int]:
        """Return the number of times that each key was performed."""
        return dict(self._db.execute("SELECT key, count(*) FROM performed GROUP BY key"))

    def close(self) -> None:
        """Close the database."""
        self._db.close()


class ProviderClient(msgspec.Struct, frozen=True):
    """Calls a provider on a local port."""

    port: int
    seed: int

    def call(self, action: str, request: ProviderRequest) -> str | None:
        """Call the `ProviderDatabase` method named `action` and return its result."""
        if action == "perform":
            _delay(self.seed, "connect", request)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=_TIMEOUT_SECONDS)
        with contextlib.closing(connection):
            connection.request("POST", f"/{action}", msgspec.json.encode(request))
            receipt: str | None = msgspec.json.decode(connection.getresponse().read())
        return receipt


@contextlib.contextmanager
def serve(provider: ProviderDatabase, seed: int, kill_if_due: Callable[[str, Moment], bool]) -> Iterator[int]:
    """Serve on a free local port, and yield the port. On exit, wait for requests in progress.

    `kill_if_due` is called with the key before and after each effect. If it returns true, the request is dropped.
    """
    actions = {"/perform": provider.perform, "/find": provider.find, "/cancel": provider.cancel}
    lock = threading.Lock()

    class RequestHandler(http.server.BaseHTTPRequestHandler):
        timeout = _TIMEOUT_SECONDS

        def handle(self) -> None:
            # The service can be killed while sending the request or reading the response.
            with contextlib.suppress(ConnectionError, msgspec.DecodeError):
                super().handle()

        def do_POST(self) -> None:
            request = msgspec.json.decode(
                self.rfile.read(int(self.headers.get("Content-Length", 0))), type=ProviderRequest
            )
            is_effect = self.path == "/perform"
            if is_effect:
                _delay(seed, "request", request)
                if kill_if_due(request.key, Moment.BEFORE_EFFECT):
                    return
            with lock:
                receipt = actions[self.path](request)
            if is_effect and kill_if_due(request.key, Moment.AFTER_EFFECT):
                return
            _delay(seed, f"response {self.path}", request)
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(msgspec.json.encode(receipt))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), RequestHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def _delay(seed: int, stage: str, request: ProviderRequest) -> None:
    """Simulate network latency. A few delays are long enough for a request to arrive after a restart."""
    rng = random.Random(f"{seed} {stage} {request}")
    time.sleep(rng.uniform(0.2, 0.6) if rng.random() < _SLOW_PROBABILITY else rng.uniform(0.001, 0.005))
