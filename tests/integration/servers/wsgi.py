"""A WSGI application that gunicorn preloads in the master process.

`PAYMENTS_OPENED` selects when the journal is opened: "in post_fork", "at first request" or, incorrectly, "at import".
"""

import json
import os
import threading
from collections.abc import Callable, Iterable
from typing import Any

import journal
from journal.errors import JournalClosedError

from . import payments

OPENED = os.environ["PAYMENTS_OPENED"]

_lock = threading.Lock()
_opened: journal.Journal | None = payments.open_journal() if OPENED == "at import" else None


def handle() -> journal.Journal:
    global _opened
    with _lock:
        if _opened is None:
            _opened = payments.open_journal()
        return _opened


def application(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
    """Handle `POST /payments/NAME` and `GET /health`. With the prefix `/gates/NAME`, wait at that gate first."""
    path = environ["PATH_INFO"]
    if path.startswith("/gates/"):
        _, _, gate, path = path.split("/", 3)
        payments.call_provider(f"/gates/{gate}")
    status = "200 OK"
    response: dict[str, Any] = {"pid": os.getpid()}
    if environ["REQUEST_METHOD"] == "POST":
        cents = json.load(environ["wsgi.input"])["cents"]
        try:
            response = payments.pay(handle(), path.rpartition("/")[2], cents)
        except JournalClosedError as error:
            status, response = "500 Internal Server Error", {"pid": os.getpid(), "error": type(error).__name__}
    start_response(status, [("Content-Type", "application/json")])
    return [json.dumps(response).encode()]
