"""A TCP proxy that interrupts commits, and PgBouncer."""

import contextlib
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field

from tests.support.postgres import Cluster, free_port, unprivileged
from tests.support.threads import BackgroundCall, wait_until

SYNC_BYTES = 5
"""The size of the Sync message that ends every request."""


def cut(*sockets: socket.socket) -> None:
    for one in sockets:
        with contextlib.suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


@dataclass
class Stall:
    """Stops the "request" or "reply" of a commit at a slice index, after `skip` other commits have passed."""

    message: str
    offset: int
    skip: int = 0
    size: int = 0
    client: socket.socket = field(init=False, repr=False)
    server: socket.socket = field(init=False, repr=False)
    reached: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)
    disconnected: threading.Event = field(default_factory=threading.Event)


class Proxy:
    """Forwards connections to a local port."""

    def __init__(self, port: int) -> None:
        self.stall: Stall | None = None
        self._port: int | None = port
        self._is_refusing = False
        self._is_flowing = threading.Event()
        self._is_flowing.set()
        self._clients: set[socket.socket] = set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"postgresql://postgres@127.0.0.1:{self._listener.getsockname()[1]}/postgres"
        self._acceptor = BackgroundCall(self._accept)

    def redirect(self, port: int | None) -> None:
        """Cut all connections. Forward new ones to `port`, or refuse them if it is `None`."""
        self._port = port
        cut(*self._clients.copy())

    @contextlib.contextmanager
    def refusing(self) -> Iterator[None]:
        """Cut all connections, and refuse new ones within the block even after a `redirect`."""
        self._is_refusing = True
        cut(*self._clients.copy())
        try:
            yield
        finally:
            self._is_refusing = False

    @contextlib.contextmanager
    def holding(self) -> Iterator[None]:
        """Forward nothing within the block. The data arrives afterwards, even if its sender has given up."""
        self._is_flowing.clear()
        try:
            yield
        finally:
            self._is_flowing.set()

    def close(self) -> None:
        cut(self._listener)
        self._acceptor.join()
        self._listener.close()
        self.redirect(None)

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            self._clients.add(client)
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        stalls: list[Stall] = []
        port = None if self._is_refusing else self._port
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", port or 0)) as server:
            replies = BackgroundCall(lambda: self._forward("reply", server, client, stalls))
            self._forward("request", client, server, stalls)
            replies.join()
        self._clients.discard(client)
        for stall in stalls:
            stall.disconnected.set()

    def _forward(self, message: str, source: socket.socket, target: socket.socket, stalls: list[Stall]) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65_536):  # On loopback, a small message arrives in one piece.
                if message == "request" and b".commit_v" in data and (stall := self.stall):
                    stall.skip -= 1
                    if stall.skip < 0:
                        self.stall, stall.client, stall.server = None, source, target
                        stalls.append(stall)
                stall = stalls[-1] if stalls else None
                if stall and stall.message == message and not stall.reached.is_set():
                    target.sendall(data[: stall.offset])
                    stall.size, data = len(data), data[stall.offset :]
                    stall.reached.set()
                    stall.released.wait()
                self._is_flowing.wait()
                target.sendall(data)
        self._is_flowing.wait()
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def pgbouncer(cluster: Cluster) -> Iterator[str]:
    """Run PgBouncer in transaction mode, with fewer server connections than the tests have clients. Provide its URL."""
    port, file = free_port(), cluster.directory / "pgbouncer.ini"
    file.write_text(
        f"[databases]\npostgres = host=127.0.0.1 port={cluster.port} user=postgres\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
        "pool_mode = transaction\ndefault_pool_size = 3\nserver_round_robin = 1\nserver_login_retry = 0.1\n"
    )
    file.chmod(0o644)

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", "-q", file], **unprivileged()) as pooler:
        try:
            wait_until(is_listening)
            yield f"postgresql://postgres@127.0.0.1:{port}/postgres"
        finally:
            pooler.kill()
