"""An HTTP server that can fail at each step of a request."""

import contextlib
import socketserver
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, TypeVar

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # The default one takes long to load its certificates.


class Server(ThreadingHTTPServer):
    """Answers each request as the next item of `script` says: with a status, or by failing at a step."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.script: list[int | str] = []
        self.headers = {"Location": "/elsewhere"}
        self.keys: list[str | None] = []
        self.bodies: list[bytes] = []
        self.disconnected = threading.Event()

    def shutdown_request(self, request: Any) -> None:
        super().shutdown_request(request)
        self.disconnected.set()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def do_POST(self) -> None:
        action = self.server.script.pop(0) if self.server.script else 200
        self.server.keys.append(self.headers["Idempotency-Key"])
        self.close_connection = isinstance(action, str)
        if action == "close after the headers":
            return
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        match action:
            case int():
                self.send_response_only(action)
                for name, value in {**self.server.headers, "Content-Length": "6"}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(b"reason")
            case "quote the URL":
                body = f"no route {self.path} with the parts {self.path.replace('/', ' ').replace('?', ' ')}".encode()
                self.wfile.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
            case "echo the path":
                self.wfile.write(f"{self.path}\r\n\r\n".encode())
            case "stay silent":
                self.rfile.read()
            case "send garbage":
                self.wfile.write(b"220 mail server\r\n\r\n")
            case "close in the status":
                self.wfile.write(b"HTTP/1.1 40")
            case "close in the body":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nrea")
            case "answer and close":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    def do_CONNECT(self) -> None:
        self.send_response_only(int(self.server.script.pop(0)))
        self.end_headers()
        self.close_connection = True


S = TypeVar("S", bound=socketserver.BaseServer)


@contextlib.contextmanager
def serving(server: S) -> Iterator[S]:
    """Run a server in a thread, and close it afterwards."""
    with server:
        thread = threading.Thread(target=server.serve_forever, args=(0.005,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def serve() -> Iterator[Server]:
    with serving(Server()) as server:
        yield server
