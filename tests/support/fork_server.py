"""The single-threaded fork server behind `processes.py`.

It sends each child's exit code over that child's channel. It never blocks on one child, so children can request further
processes.
"""

import contextlib
import gc
import logging
import os
import pickle
import signal
import socket
import sys
import traceback
from multiprocessing.connection import Connection, wait
from typing import Any, NoReturn

import structlog  # noqa: F401 - preloaded; the library imports it when a journal opens

from journal import AsyncJournal, Journal  # noqa: F401 - preloaded for all children
from journal.testing import ManualClock  # noqa: F401 - preloaded for all children
from tests.support.postgres_modules import import_postgres
from tests.support.processes import REQUEST_BYTES_MAX, Child, Processes


def serve(listener: socket.socket, client: socket.socket) -> None:
    """Fork a child for each request until standard input closes."""
    logging.getLogger("journal").addHandler(logging.NullHandler())  # Failures are injected on purpose.
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # pytest handles Ctrl-C.
    with contextlib.suppress(ImportError):
        import_postgres("store")  # This saves each child the import of psycopg.
    gc.freeze()  # A collection in a child would copy every shared page.
    children: dict[int, Connection] = {}
    exits, wakeup = socket.socketpair()
    wakeup.setblocking(False)
    signal.set_wakeup_fd(wakeup.fileno(), warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)  # Only a signal with a handler is written to `wakeup`.

    def stop_watching_exits() -> None:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.set_wakeup_fd(-1)
        exits.close()
        wakeup.close()

    while True:
        ready = wait([sys.stdin.fileno(), listener, exits])
        if exits in ready:
            exits.recv(1)
        for pid in list(children):
            exited, status = os.waitpid(pid, os.WNOHANG)
            if not exited:
                continue
            with children.pop(pid) as channel, contextlib.suppress(OSError):  # The requester may have exited.
                channel.send(("exit", os.waitstatus_to_exitcode(status)))
        if sys.stdin.fileno() in ready:
            stop_watching_exits()
            return
        if listener in ready:
            request, descriptors, _, _ = socket.recv_fds(listener, REQUEST_BYTES_MAX, 1)
            target, args, kwargs = pickle.loads(request)  # Also preloads the target's module for later children.
            channel = Connection(descriptors[0])
            pid = os.fork()
            if pid == 0:
                stop_watching_exits()
                listener.close()
                for other in children.values():
                    other.close()
                run_child(channel, client, target, args, kwargs)
            children[pid] = channel


def run_child(channel: Connection, client: socket.socket, target: Any, args: Any, kwargs: Any) -> NoReturn:
    Child.channel = channel
    Child.processes = Processes(client)
    channel.send(("pid", os.getpid()))
    try:
        channel.send(("value", target(*args, **kwargs)))
    except BaseException:
        channel.send(("raised", traceback.format_exc()))
        os._exit(1)
    os._exit(0)


if __name__ == "__main__":
    with (
        socket.socket(fileno=int(sys.argv[1])) as server_socket,
        socket.socket(fileno=int(sys.argv[2])) as client_socket,
    ):
        serve(server_socket, client_socket)
