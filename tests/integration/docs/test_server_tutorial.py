"""Follow the tutorial about a server, command by command, against gunicorn."""

import contextlib
import os
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

import journal
from tests.integration.docs.pages import (
    ROOT,
    check_output,
    edit,
    read_blocks,
    read_commands,
    run_commands,
    write_earlier_files,
    write_files,
)
from tests.integration.docs.processes import WAIT_SECONDS, serve
from tests.support import cli
from tests.support.cursors import delete_running_cursor
from tests.support.threads import wait_until

PAGE = ROOT / "docs/start/server.md"
BLOCKS = list(read_blocks(PAGE))
CREATE, KILL, DEPLOY = [block for block in BLOCKS if block.language == "console"]


def shell(command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", command], input="", capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
    )


def run(command: str, address: str) -> str:
    """Return the output of one of the tutorial's commands. httpx replaces curl, which may not be installed."""
    if not command.startswith("curl -sX PUT"):
        done = shell(command)
        return done.stdout + done.stderr
    url = shlex.split(command)[-1].replace("localhost:8000", f"http://{address}")
    try:
        return httpx.put(url, timeout=WAIT_SECONDS).text
    except httpx.TransportError:
        return ""  # The worker was killed before it answered.


def read(name: str) -> str:
    return Path(name).read_text(encoding="utf-8")


@contextlib.contextmanager
def gunicorn(listener: socket.socket) -> Iterator[subprocess.Popen[bytes]]:
    [script] = [block.text for block in BLOCKS if "gunicorn server:api" in block.text]
    command = script.replace("\\\n", "")
    arguments = shlex.split(command.replace("127.0.0.1:8000", f"fd://{listener.fileno()}"))
    arguments += ["--no-control-socket", "--error-logfile", "gunicorn.log"]
    with subprocess.Popen(["env", *arguments], pass_fds=[listener.fileno()], start_new_session=True) as server:
        try:
            yield server
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def wait_for_server_log(text: str, count: int) -> None:
    wait_until(lambda: read("gunicorn.log").count(text) >= count)


def create_journal() -> None:
    journal.open("server.journal", create=True).close()


def last_position() -> int:
    with journal.open("server.journal") as j:
        return list(j.read())[-1].position


def wait_for_consumer() -> None:
    position = last_position()
    with journal.open("server.journal") as j:
        j.wait_for_cursor("payments", position, timeout=WAIT_SECONDS)


@pytest.fixture(autouse=True)
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    write_earlier_files(PAGE)
    write_files(PAGE)


def test_each_order_is_charged_once_through_kills_and_a_deployment() -> None:
    run_commands(CREATE)
    Path("gunicorn.log").touch()

    with socket.create_server(("127.0.0.1", 0)) as listener, gunicorn(listener):
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        wait_for_server_log("startup complete", 2)
        for command, expected in read_commands(KILL):
            check_output(KILL, expected, run(command, address))
            wait_for_consumer()
        wait_for_server_log("startup complete", 3)  # Two workers, and the killed one's replacement.

        run_commands(DEPLOY)
        wait_for_server_log("shutdown complete", 2)
        wait_for_server_log("startup complete", 5)

        assert "already used" in run("curl -sX PUT localhost:8000/orders/5/items/1?cents=1", address)
        assert "is closed" in run("curl -sX PUT localhost:8000/orders/5/items/2?cents=1", address)
        run("curl -sX PUT localhost:8000/orders/6/items/1?cents=700", address)
        run("curl -sX PUT localhost:8000/orders/6/checkout", address)
        wait_for_consumer()

        assert read("charges.txt") == "order-5 500\norder-6 700\n"
        assert cli.run("status", "server.journal").exit_code == 0


def test_server_starts_and_reports_an_event_that_intents_rejects() -> None:
    create_journal()
    edit("payments.py", "    def charge()", "    assert total < 1000, 'too expensive'\n\n    def charge()")
    # The second tutorial's script stores such an event before the server starts.
    edit("buy.py", "buy.journal", "server.journal")
    assert "too expensive" in shell("python buy.py").stderr
    bad_position = last_position()
    Path("shop.log").touch()

    with serve("server:api") as (server, client):
        wait_until(lambda: "consumer_failed" in read("shop.log") or server.poll())
        assert server.poll() is None
        client.put("/orders/6/items/1?cents=700")
        assert client.put("/orders/6/checkout").status_code == 202
        wait_until(lambda: "too expensive" in cli.run("status", "server.journal").stdout, is_expensive=True)

        parked = cli.run("park", "server.journal", "payments", bad_position, "--reason", "invalid")
        assert parked.exit_code == 0, parked.stderr
        wait_for_consumer()

    assert read("charges.txt") == "order-6 700\n"


def test_server_ends_if_its_consumer_raises() -> None:
    create_journal()

    with journal.open("server.journal") as j, serve("server:api") as (server, client):
        client.put("/orders/5/items/1?cents=500")
        delete_running_cursor(j, "payments")
        assert server.wait(WAIT_SECONDS) == -signal.SIGTERM

    assert "consumer_ended" in read("shop.log")
