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
from tests.integration.docs.pages import ROOT, check_output, edit, read_blocks, read_commands, run_commands, write_files
from tests.integration.docs.processes import WAIT_SECONDS, serve
from tests.support import programs
from tests.support.threads import wait_until

PAGE = ROOT / "docs/start/server.md"
BLOCKS = list(read_blocks(PAGE))
CREATE, *INCIDENTS = [block for block in BLOCKS if block.language == "console"]
COMMANDS = [(block, *command) for block in INCIDENTS for command in read_commands(block)]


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
    command = script.replace("\\\n", "")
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
    with journal.open("disk1/payouts.journal") as j:
        j.wait_for_cursor("payouts", list(j.read())[-1].position, timeout=WAIT_SECONDS)


def rotate_logs() -> None:
    [text] = [block.text for block in BLOCKS if "logrotate" in block.title]
    config = Path("logrotate.conf")
    config.write_text(text.replace("/srv/payouts", str(Path.cwd())), encoding="utf-8")
    config.chmod(0o600)
    subprocess.run([programs.logrotate(), "--force", "--state", "state", config], check=True)


@pytest.fixture(autouse=True)
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    write_files(PAGE)
    run_commands(CREATE)


@pytest.mark.needs("logrotate")
def test_each_seller_is_paid_once_through_all_incidents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_LOG", "logs/operators.log")
    Path("gunicorn.log").touch()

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
        assert shell("journal status disk1/payouts.journal").returncode == 0
        assert shell("journal audit logs disk1/payouts.journal logs/*.log* --since 25h").returncode == 0


def test_server_starts_and_reports_an_event_that_intents_rejects() -> None:
    with journal.open("disk1/payouts.journal") as j:
        bad = j.append("payout/p1", {"cents": 500}, op_id="requested")
    Path("logs/service.log").touch()

    with serve("server:api") as (server, client):
        wait_until(lambda: "consumer_failed" in read("logs/service.log") or server.poll())
        assert server.poll() is None
        assert client.put("/payouts/p2?seller=bob&cents=700").status_code == 202
        assert "KeyError: 'seller'" in shell("journal status disk1/payouts.journal").stdout

        skipped = shell(f"journal skip disk1/payouts.journal payouts {bad.position} --reason invalid")
        assert skipped.returncode == 0, skipped.stderr
        wait_for_consumer()

    assert read("bank.txt") == "p2 bob 700\n"


def test_server_outlasts_a_cleanup_while_the_mirror_is_away() -> None:
    # The cleanup has something to delete only during the outage.
    edit("server.py", "import signal", "import os, signal")
    edit("server.py", "days=90", "days=0 if os.path.exists('away') else 90, microseconds=1")
    edit("server.py", "24 * 3600", "0.05")

    with serve("server:api") as (server, client):
        client.put("/payouts/p1?seller=ann&cents=500")
        wait_for_consumer()
        Path("disk2").rename("away")
        wait_until(lambda: "forgetting_failed" in read("logs/service.log") or server.poll())
        assert server.poll() is None

        Path("away").rename("disk2")
        assert client.put("/payouts/p2?seller=bob&cents=700").status_code == 202
        wait_until(lambda: "bob" in read("mail.txt"))

    assert read("bank.txt") == "p1 ann 500\np2 bob 700\n"
