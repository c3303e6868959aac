"""Follow the guide to a service on `Journal`, command by command, against gunicorn."""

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
from tests.integration.docs.pages import ROOT, check_output, read_blocks, read_commands, write_files
from tests.integration.docs.processes import WAIT_SECONDS
from tests.support import programs
from tests.support.threads import wait_until

PAGE = ROOT / "docs/guides/service.md"
BLOCKS = list(read_blocks(PAGE))
COMMANDS = [(block, *command) for block in BLOCKS if block.language == "console" for command in read_commands(block)]


def shell(command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", command], input="", capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
    )


def run(command: str, address: str) -> str:
    """Return the output of one of the guide's commands. httpx replaces curl, which may not be installed."""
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
    preparation, command = script.replace("\\\n", "").splitlines()
    shell(preparation)
    arguments = shlex.split(command.replace("127.0.0.1:8000", f"fd://{listener.fileno()}"))
    arguments += ["--no-control-socket", "--error-logfile", "gunicorn.log"]
    with subprocess.Popen(arguments, pass_fds=[listener.fileno()], start_new_session=True) as server:
        try:
            yield server
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def wait_for_server_log(text: str, count: int) -> None:
    wait_until(lambda: read("gunicorn.log").count(text) >= count)


def wait_for_consumer() -> None:
    with journal.open("payouts.journal") as j:
        j.wait_for_cursor("payouts", list(j.read())[-1].position, timeout=WAIT_SECONDS)


def rotate_logs() -> None:
    [text] = [block.text for block in BLOCKS if "logrotate" in block.title]
    config = Path("logrotate.conf")
    config.write_text(text.replace("/srv/payouts", str(Path.cwd())), encoding="utf-8")
    config.chmod(0o600)
    subprocess.run([programs.logrotate(), "--force", "--state", "state", config], check=True)


@pytest.mark.needs("logrotate")
def test_each_seller_is_paid_once_through_all_incidents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("JOURNAL_LOG", "logs/operators.log")
    Path("gunicorn.log").touch()
    write_files(PAGE)

    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as servers:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        server = servers.enter_context(gunicorn(listener))
        wait_for_server_log("startup complete", 2)
        for block, command, expected in COMMANDS:
            if command.startswith(("cat", "kill", "journal status")):
                wait_for_consumer()
            output = run(command, address)
            check_output(block, expected, output)

            # Do what the text between the commands asks for.
            if command.startswith("journal resolve"):
                wait_until(lambda: "bob" in read("mail.txt"))
                wait_for_server_log("startup complete", 3)  # Two workers, and the killed one's replacement.
            elif command.startswith("kill -HUP"):
                wait_for_server_log("shutdown complete", 2)
                wait_for_server_log("startup complete", 5)
                rotate_logs()
                rotate_logs()  # The second rotation compresses the first file.
            elif command.startswith("kill"):
                assert server.wait(WAIT_SECONDS) == 0
            elif command.endswith("--lossless"):
                servers.enter_context(gunicorn(listener))

        assert "another payout" in run("curl -sX PUT localhost:8000/payouts/p1?seller=bob&cents=1", address)
        assert read("mail.txt").split() == ["ann", "bob", "cy"]
        assert read("ledger.txt").split()[1::2] == ["500", "700", "900"]
        assert shell("journal status payouts.journal").returncode == 0
        assert shell("journal audit logs payouts.journal logs/*.log* --since 25h").returncode == 0
