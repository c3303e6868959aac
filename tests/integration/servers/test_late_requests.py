"""A real HTTP provider that completes each first request after its client has timed out."""

import contextlib
import socketserver
import threading
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest

import journal
from journal.testing import ManualClock
from tests.support.threads import TIMEOUT_SECONDS, wait_until

KEYS = [str(number) for number in range(200)]


class Provider(socketserver.ThreadingTCPServer):
    request_queue_size = 512
    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.charges: list[str] = []
        self.caught_up = threading.Event()


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_POST(self) -> None:
        _, key, attempt = self.path.split("/")
        if attempt == "1":
            self.server.caught_up.wait(TIMEOUT_SECONDS)
        self.server.charges.append(key)
        self.do_GET()

    def do_GET(self) -> None:
        with contextlib.suppress(ConnectionError):
            self.send_response_only(200 if self.path.split("/")[1] in self.server.charges else 204)
            self.end_headers()


@pytest.mark.parametrize("grace, duplicated", [(60, 0), (0, 200)])
def test_grace_prevents_duplicates_from_late_requests(tmp_path: Path, grace: int, duplicated: int) -> None:
    def request(body: bytes | None) -> int:
        attempt = journal.current_attempt()
        url = f"http://127.0.0.1:{provider.server_address[1]}/{attempt.key}/{attempt.attempt}"
        timeout = 0.2 if body and attempt.attempt == 1 else TIMEOUT_SECONDS
        with urllib.request.urlopen(url, body, timeout) as response:
            if response.status == 204:
                raise journal.NotPerformed("no such charge")
            return int(response.status)

    def charge(key: str) -> None:
        with contextlib.suppress(journal.EffectUnresolvedError):
            j.effect(key, run=lambda: request(b"charge"), reconcile=lambda: request(None))

    clock = ManualClock()
    with (
        Provider() as provider,
        journal.open(tmp_path, create=True, grace=grace, clock=clock) as j,
        ThreadPoolExecutor(40) as pool,
    ):
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        for _ in range(2):
            list(pool.map(charge, KEYS))
        early = len(provider.charges)
        provider.caught_up.set()
        wait_until(lambda: len(provider.charges) == early + 200)
        clock.advance(60)
        list(pool.map(charge, KEYS))
        provider.shutdown()

        assert len(list(j.effects(phase="accepted"))) == 200
    assert sum(count > 1 for count in Counter(provider.charges).values()) == duplicated
