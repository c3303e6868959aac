"""Kill and redeploy the FastAPI server of the web guide, with the commands that the manual prints."""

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
from journal.testing import FakeProvider
from tests.integration.docs.listings import die_after_first_delivery
from tests.integration.docs.pages import ROOT, read_blocks, run_commands, write_files
from tests.integration.docs.processes import WAIT_SECONDS, serve
from tests.support import cli
from tests.support.cursors import delete_running_cursor
from tests.support.threads import wait_until

PAGE = ROOT / "docs/integrations/web.md"
BLOCKS = list(read_blocks(PAGE))
[CREATE] = [block for block in BLOCKS if block.language == "console"]
[DEPLOY] = [block for block in read_blocks(ROOT / "docs/operate/deploy.md") if "kill -HUP" in block.text]
JOURNAL = "disk1/shop.journal"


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


def is_paid(url: str) -> bool:
    try:
        return httpx.put(url, timeout=WAIT_SECONDS).json()["status"] == "paid"
    except httpx.TransportError:
        return False  # The worker was killed before it answered.


@pytest.fixture(autouse=True)
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    write_files(PAGE)
    Path("gunicorn.conf.py").unlink()  # It belongs to the Flask example.
    run_commands(CREATE)


def test_each_order_is_charged_once_through_a_kill_and_a_deployment() -> None:
    die_after_first_delivery("payments.py")
    Path("gunicorn.log").touch()

    with socket.create_server(("127.0.0.1", 0)) as listener, gunicorn(listener):
        orders = f"http://127.0.0.1:{listener.getsockname()[1]}/orders"
        wait_for_server_log("startup complete", 2)
        wait_until(lambda: is_paid(f"{orders}/5"), is_expensive=True)
        wait_for_server_log("startup complete", 3)  # Two workers, and the killed one's replacement.

        run_commands(DEPLOY)
        wait_for_server_log("shutdown complete", 2)
        wait_for_server_log("startup complete", 5)
        wait_until(lambda: is_paid(f"{orders}/6"), is_expensive=True)

        assert FakeProvider("bank.db").deliveries() == {"5": 1, "6": 1}
        assert cli.run("status", JOURNAL).exit_code == 0


def test_server_ends_if_its_consumer_raises() -> None:
    with journal.open(JOURNAL) as j, serve("server:api") as (server, client):
        client.put("/orders/5")
        delete_running_cursor(j, "order")
        assert server.wait(WAIT_SECONDS) == -signal.SIGTERM

    assert "consumer_ended" in read("shop.log")
