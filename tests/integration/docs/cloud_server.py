"""An HTTP provider of machines, which boot when a test says so."""

import json
import threading
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self
from urllib.parse import parse_qs, urlsplit


class Cloud(ThreadingHTTPServer):
    """Ignores idempotency keys, so that a repeated request creates a second machine.

    Attributes:
        machines: The machines that exist, by ID.
        requests: The action and the status of each request. The actions are "create", "find", "poll" and "delete".
        failure: If set, every request gets this status and has no effect.
        lost_responses: Each of these actions is performed once without a response.
        before_response: Each function is called once, after its action has been performed.
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler, bind_and_activate=False)
        self.server_bind()
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.machines: dict[str, dict[str, str]] = {}
        self.created = 0
        self.requests: list[tuple[str, int]] = []
        self.failure: HTTPStatus | None = None
        self.lost_responses: set[str] = set()
        self.before_response: dict[str, Callable[[], object]] = {}
        self._thread = threading.Thread(target=self.serve_forever, args=[0.005])

    def start(self) -> Self:
        """Accept connections. Until then, the port refuses them."""
        self.server_activate()
        self._thread.start()
        return self

    def server_close(self) -> None:
        if self._thread.is_alive():
            self.shutdown()
            self._thread.join()
        super().server_close()

    def finish_booting(self) -> None:
        for machine in self.machines.values():
            machine["status"] = "running"

    def actions(self) -> list[str]:
        return [action for action, _ in self.requests]

    def perform(self, action: str, subject: str) -> tuple[HTTPStatus, object]:
        """Return the status and the body for a request, whose subject is a machine's name or ID."""
        if self.failure:
            return self.failure, {}
        if action == "create":
            self.created += 1
            machine = {"id": f"i-{self.created}", "name": subject, "status": "booting"}
            self.machines[machine["id"]] = machine
            return HTTPStatus.ACCEPTED, dict(machine)
        if action == "find":
            return HTTPStatus.OK, [dict(machine) for machine in self.machines.values() if machine["name"] == subject]
        if subject not in self.machines:
            return HTTPStatus.NOT_FOUND, {}
        if action == "delete":
            return HTTPStatus.OK, self.machines.pop(subject)
        return HTTPStatus.OK, dict(self.machines[subject])


class _Handler(BaseHTTPRequestHandler):
    server: Cloud

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer("create", body["name"])

    def do_GET(self) -> None:
        if query := parse_qs(urlsplit(self.path).query):
            self._answer("find", query["name"][0])
        else:
            self._answer("poll", self.path.removeprefix("/machines/"))

    def do_DELETE(self) -> None:
        self._answer("delete", self.path.removeprefix("/machines/"))

    def _answer(self, action: str, subject: str) -> None:
        status, body = self.server.perform(action, subject)
        self.server.requests.append((action, status))
        is_lost = action in self.server.lost_responses
        self.server.lost_responses.discard(action)
        if callback := self.server.before_response.pop(action, None):
            callback()
        if is_lost:
            return
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())
