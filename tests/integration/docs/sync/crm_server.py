"""A CRM with its own books, for the scripts that keep it up to date."""

import json
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

Changes = dict[str, Any]
"""Each contact's new fields, or `None` to delete it."""


class Crm(ThreadingHTTPServer):
    """Applies every write, whatever its idempotency key, and rejects a contact whose email has no domain.

    Attributes:
        requests: The changes in each request that has asked for any.
        lookups: The IDs in each request that has only read.
        applied: Each change that was made, in order.
        faults: Each of these takes the place of `apply` for one request, which is then answered with 503.
    """

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), CrmHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.contacts: dict[str, Any] = {}
        self.requests: list[Changes] = []
        self.lookups: list[list[str]] = []
        self.applied: list[tuple[str, Any]] = []
        self.faults: list[Callable[[Changes], object]] = []

    def apply(self, changes: Changes) -> dict[str, str]:
        """Return the reason for each rejection."""
        errors = {}
        for ref, fields in changes.items():
            if fields is None:
                self.contacts.pop(ref, None)
            elif fields["email"].endswith("@"):
                errors[ref] = "the email has no domain"
                continue
            else:
                self.contacts[ref] = fields
            self.applied.append((ref, fields))
        return errors


class CrmHandler(BaseHTTPRequestHandler):
    server: Crm

    def do_GET(self) -> None:
        self.server.lookups.append(self.refs())
        contacts = self.server.contacts.copy()
        self.answer(200, {ref: contacts[ref] for ref in self.refs() if ref in contacts})

    def do_PUT(self) -> None:
        self.write(dict.fromkeys(self.refs(), self.body()), rejection_status=422)

    def do_DELETE(self) -> None:
        self.write(dict.fromkeys(self.refs()), rejection_status=422)

    def do_POST(self) -> None:
        self.write(self.body(), rejection_status=200)

    def refs(self) -> list[str]:
        return parse_qs(urlsplit(self.path).query)["ref"]

    def body(self) -> Any:
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def write(self, changes: Changes, rejection_status: int) -> None:
        self.server.requests.append(changes)
        try:
            fault = self.server.faults.pop(0)
        except IndexError:
            errors = self.server.apply(changes)
            self.answer(rejection_status if errors else 200, {"errors": errors})
        else:
            fault(changes)
            self.answer(503, {})

    def answer(self, status: int, content: Any) -> None:
        body = json.dumps(content).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
