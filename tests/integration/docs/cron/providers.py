"""A bank and a mail server for the scripts that run from cron. Each keeps its own books."""

import contextlib
import itertools
import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from aiosmtpd.controller import Controller

from tests.integration.docs.processes import WAIT_SECONDS
from tests.support.postgres import free_port

Hook = Callable[[str], None]
"""Is called with "before" and "after" around each payout or delivery, while the script waits for the answer."""


def at_call(number: int, moment: str, action: Callable[[], None]) -> Hook:
    """Return a hook that acts once, before or after the request with this number, counting from 1."""
    calls = itertools.count(1)

    def hook(now: str) -> None:
        if now == moment and next(calls) == number:
            action()

    return hook


def hang_up() -> None:
    raise ConnectionError


class Bank(ThreadingHTTPServer):
    """Pays each request unless it knows the idempotency key, or `answers` has a status for the account.

    Only the key prevents a duplicate. A second payout with the same reference is paid like any other.
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BankHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.paid: list[dict[str, Any]] = []
        self.answers: dict[str, int] = {}
        self.stores_rejections = False
        self.keys: dict[str, tuple[int, Any]] = {}
        self.hook: Hook = lambda _moment: None
        self._lock = threading.Lock()

    def pay(self, key: str, payout: dict[str, Any]) -> tuple[int, Any]:
        self.hook("before")
        with self._lock:
            if key in self.keys:
                return self.keys[key]
            if status := self.answers.get(payout["account"]):
                if status == 422 and self.stores_rejections:
                    self.keys[key] = status, {}
                return status, {}
            self.paid.append(payout | {"id": f"po_{len(self.paid)}"})
            answer = self.keys[key] = 201, self.paid[-1]
        self.hook("after")
        return answer

    def books(self) -> list[tuple[str, str, int]]:
        return sorted((payout["reference"], payout["account"], payout["cents"]) for payout in self.paid)


class BankHandler(BaseHTTPRequestHandler):
    server: Bank

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) == length:  # Otherwise, the script was killed after the headers.
            with contextlib.suppress(ConnectionError):  # A hook raises this to lose the request or its answer.
                self.answer(*self.server.pay(self.headers["Idempotency-Key"], json.loads(body)))

    def do_GET(self) -> None:
        [reference] = parse_qs(urlsplit(self.path).query)["reference"]
        self.answer(200, [payout for payout in self.server.paid if payout["reference"] == reference])

    def answer(self, status: int, content: Any) -> None:
        body = json.dumps(content).encode()
        with contextlib.suppress(ConnectionError):
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


class MailServer:
    """Delivers each mail, unless `answers` has a reply for its address."""

    def __init__(self) -> None:
        self.port = free_port()
        self.delivered: list[tuple[str, str]] = []  # the subject and the address
        self.answers: dict[str, str] = {}
        self.hook: Hook = lambda _moment: None

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:  # noqa: N802 - aiosmtpd hook
        if address in self.answers:
            return self.answers[address]
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: Any, _session: Any, envelope: Any) -> str:  # noqa: N802 - aiosmtpd hook
        subject = envelope.content.decode().partition("Subject: ")[2].partition("\r\n")[0]
        try:
            self.hook("before")
            self.delivered.append((subject, *envelope.rcpt_tos))
            self.hook("after")
        except ConnectionError:
            server.transport.abort()
        return "250 OK"

    def addresses(self) -> list[str]:
        return sorted(address for _, address in self.delivered)


@contextlib.contextmanager
def mail_server() -> Iterator[MailServer]:
    server = MailServer()
    controller = Controller(server, hostname="127.0.0.1", port=server.port, ready_timeout=WAIT_SECONDS)
    controller.start()
    try:
        yield server
    finally:
        controller.stop()
