"""An HTTP provider and a wrapper for server processes."""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import httpx

from tests.support.lines import read_lines
from tests.support.threads import TIMEOUT_SECONDS


class Provider:
    """An HTTP provider that does not deduplicate.

    `POST /deliveries/NAME` delivers, `GET /deliveries/NAME` lists deliveries, and `GET /gates/NAME` only waits.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._delivered: list[tuple[str, str]] = []
        self._visited: list[str] = []
        self._held: set[str] = set()
        self._waiting = 0
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler(), bind_and_activate=False)
        self._server.request_queue_size = 128
        self._server.server_bind()
        self._server.server_activate()
        self._thread = threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.01})
        self._thread.start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}"

    def hold(self, *names: str) -> None:
        """Delay the responses for these names until `release`. Deliveries still happen immediately."""
        with self._changed:
            self._held.update(names)

    def release(self) -> None:
        with self._changed:
            self._held.clear()
            self._changed.notify_all()

    def wait_until_delivered(self, *names: str) -> None:
        with self._changed:
            assert self._changed.wait_for(lambda: all(self.deliveries(name) for name in names), TIMEOUT_SECONDS), names

    def wait_until_visited(self, gate: str, times: int = 1) -> None:
        with self._changed:
            assert self._changed.wait_for(lambda: self._visited.count(gate) >= times, TIMEOUT_SECONDS), gate

    def wait_until_holding(self) -> None:
        with self._changed:
            assert self._changed.wait_for(lambda: self._waiting, TIMEOUT_SECONDS)

    def names(self) -> list[str]:
        """Return the name of each delivery, in order."""
        return [name for name, _ in self._delivered]

    def deliveries(self, name: str) -> list[str]:
        return [delivery for delivered, delivery in self._delivered if delivered == name]

    def close(self) -> None:
        self.release()
        self._server.shutdown()
        self._thread.join(TIMEOUT_SECONDS)
        self._server.server_close()

    def deliver(self, name: str) -> Any:
        with self._changed:
            delivery = f"delivery-{len(self._delivered) + 1}"
            self._delivered.append((name, delivery))
            self._wait_while_held(name)
        return {"id": delivery}

    def visit(self, gate: str) -> Any:
        with self._changed:
            self._visited.append(gate)
            self._wait_while_held(gate)
        return {}

    def _wait_while_held(self, name: str) -> None:
        self._changed.notify_all()
        self._waiting += 1
        self._changed.wait_for(lambda: name not in self._held)
        self._waiting -= 1

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                _, kind, name = unquote(self.path).split("/", 2)
                self.respond({"ids": provider.deliveries(name)} if kind == "deliveries" else provider.visit(name))

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                self.respond(provider.deliver(unquote(self.path).split("/", 2)[2]))

            def respond(self, value: Any) -> None:
                body = json.dumps(value).encode()
                # The client may have been killed.
                with contextlib.suppress(ConnectionError):
                    self.send_response(200)
                    self.send_header("Content-Length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        return Handler


def environment_of(directory: Path, provider: Provider) -> dict[str, str]:
    return {
        **os.environ,
        "PAYMENTS_JOURNAL": str(directory / "journal"),
        "PAYMENTS_EVENTS": str(directory / "events.jsonl"),
        "PAYMENTS_PROVIDER": provider.url,
    }


def kill_process_group(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)


class Server:
    """A server process. The test owns the listening socket, so the port stays reserved across restarts."""

    def __init__(self, directory: Path, provider: Provider) -> None:
        self.journal = directory / "journal"
        self._events = directory / "events.jsonl"
        self._log = directory / "server.log"
        self._directory = directory
        self._provider = provider
        self._socket = socket.create_server(("127.0.0.1", 0), backlog=128)
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._socket.getsockname()[1]}"

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def launch(self, *command: str, **environment: str) -> None:
        """Start the server without waiting for it. `{fd}` in the command is replaced by the socket."""
        descriptor = self._socket.fileno()
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [argument.format(fd=descriptor) for argument in command],
                cwd=self._directory,
                env={**environment_of(self._directory, self._provider), **environment},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[descriptor],
                start_new_session=True,  # so that kill() includes the workers
            )

    def start(self, *command: str, **environment: str) -> None:
        """Launch the server and wait until it responds."""
        self.launch(*command, **environment)
        # Send only one request. Abandoned ones would stay in the socket's queue, and count towards `--max-requests`.
        with contextlib.closing(HTTPConnection(*self._socket.getsockname())) as connection:
            connection.request("GET", "/health")
            while not select.select([connection.sock], [], [], 0.2)[0]:
                assert self.is_running, self.log()
            with connection.getresponse() as response:
                assert response.status == 200, self.log()
                response.read()

    def client(self) -> httpx.Client:
        # The tests use plain HTTP, and loading CA certificates is slow.
        return httpx.Client(base_url=self.url, verify=False, timeout=TIMEOUT_SECONDS)

    def events(self, event_type: str) -> list[dict[str, Any]]:
        """Return the events of one type that the server processes have recorded."""
        return [event for event in read_lines(self._events) if event["type"] == event_type]

    def send(self, number: signal.Signals) -> None:
        os.kill(self.pid, number)

    def wait_for_exit(self) -> int:
        assert self._process is not None
        return self._process.wait(TIMEOUT_SECONDS)

    def kill(self) -> None:
        kill_process_group(self.pid)
        self.wait_for_exit()

    def stop(self) -> int:
        self.send(signal.SIGTERM)
        return self.wait_for_exit()

    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def close(self) -> None:
        if self._process is not None:
            self.kill()
        self._socket.close()
