"""Start the programs and servers of a guide in the working directory."""

import contextlib
import itertools
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import IO

import httpx

WAIT_SECONDS = 60


@contextlib.contextmanager
def python(
    *arguments: str, pass_fds: tuple[int, ...] = (), stderr: IO[bytes] | None = None
) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen([sys.executable, *arguments], pass_fds=pass_fds, stderr=stderr, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def serve(api: str, stderr: IO[bytes] | None = None) -> Iterator[tuple[subprocess.Popen[str], httpx.Client]]:
    # uvicorn closes an idle connection after 5 seconds, which can coincide with the request after a rebuild.
    headers = {"Connection": "close"}
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        python(
            "-m", "uvicorn", api, "--fd", str(listener.fileno()), pass_fds=(listener.fileno(),), stderr=stderr
        ) as server,
        httpx.Client(
            base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", headers=headers, timeout=WAIT_SECONDS
        ) as client,
    ):
        yield server, client


def read_message(lines: Iterator[str]) -> dict[str, str]:
    """Return the fields of the next server-sent event."""
    return dict(line.split(": ", 1) for line in itertools.takewhile(bool, lines))
