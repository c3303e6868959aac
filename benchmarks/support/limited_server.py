"""An HTTP server with a rate limit for each path, above which it answers 429.

It counts the requests that it has accepted in a sliding window, so it never accepts one too many.
"""

import socket
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from multiprocessing import get_context
from typing import Any, Final

import httpx

from benchmarks.support.workloads import TIMEOUT_SECONDS

SLOW_PATH: Final = "slow"
SLOW_SECONDS: Final = 8


@contextmanager
def limited_server(requests: int, seconds: float = 1) -> Iterator[str]:
    """Run the server in its own process, so that it doesn't compete for the GIL, and provide its URL."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        process = get_context("forkserver").Process(target=_serve, args=(listener, requests, seconds))
        process.start()
        try:
            httpx.get(url, timeout=TIMEOUT_SECONDS, trust_env=False)  # Wait until it has started.
            yield url
        finally:
            process.kill()
            process.join()


def _serve(listener: socket.socket, requests: int, seconds: float) -> None:
    by_path: defaultdict[str, deque[float]] = defaultdict(lambda: deque(maxlen=requests))
    lock = threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            with lock:
                now, accepted_at = time.monotonic(), by_path[self.path]
                is_allowed = len(accepted_at) < requests or now - accepted_at[0] >= seconds
                if is_allowed:
                    accepted_at.append(now)
            if is_allowed and self.path == f"/{SLOW_PATH}":
                time.sleep(SLOW_SECONDS)
            self.send_response(HTTPStatus.OK if is_allowed else HTTPStatus.TOO_MANY_REQUESTS)
            if not is_allowed:
                self.send_header("Retry-After", "1")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - the name in the base class
            pass

    server = ThreadingHTTPServer(listener.getsockname(), Handler, bind_and_activate=False)
    server.socket = listener
    server.serve_forever()
