"""Run the tutorial's script for cron against a mail server that kills it or fails."""

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.controller import Controller

from tests.integration.docs.pages import (
    ROOT,
    Block,
    check_output,
    edit,
    read_blocks,
    read_commands,
    run_commands,
    write_files,
)
from tests.integration.docs.processes import WAIT_SECONDS
from tests.support import cli
from tests.support.platforms import needs_signals

pytestmark = needs_signals

PAGE = ROOT / "docs/start/tutorial.md"
CREATE, KILL, RESEND = [block for block in read_blocks(PAGE) if block.language == "console" and "news" in block.text]
SCRIPT = "python newsletter.py 2030-01"


class Server:
    """Receives mail. A function in `faults` handles the next mail to its customer instead."""

    def __init__(self) -> None:
        self.delivered: list[str] = []
        self.faults: dict[str, Callable[[], str]] = {}
        self.connection: Any = None

    async def handle_DATA(self, connection: Any, _session: Any, envelope: Any) -> str:  # noqa: N802 - aiosmtpd hook
        self.connection = connection
        customer = envelope.rcpt_tos[0].removesuffix("@example.com")
        return self.faults.pop(customer)() if customer in self.faults else self.deliver(customer)

    def deliver(self, customer: str) -> str:
        self.delivered.append(customer)
        return "250 OK"

    def hang_up(self) -> str:
        self.connection.transport.abort()
        return "250 OK"


def kill_script() -> str:
    os.kill(int(Path("pid").read_text(encoding="utf-8")), signal.SIGKILL)
    return "250 OK"


def shell(command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", command], input="", capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
    )


def run_script() -> subprocess.CompletedProcess[str]:
    return shell(f"echo $$ > pid; exec {SCRIPT}")


def write_customers(count: int) -> list[str]:
    customers = [f"customer-{number}" for number in range(count)]
    Path("customers.txt").write_text("".join(f"{name}@example.com\n" for name in customers), encoding="utf-8")
    return customers


def follow(block: Block) -> None:
    for command, expected in read_commands(block):
        done = run_script() if command == SCRIPT else shell(command)
        killed = "Killed\n" if done.returncode == -signal.SIGKILL else ""
        check_output(block, expected, done.stdout + done.stderr + killed)


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    write_files(PAGE)
    run_commands(CREATE)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    edit("newsletter.py", '"localhost", 8025', f'"127.0.0.1", {port}')
    handler = Server()
    controller = Controller(handler, hostname="127.0.0.1", port=port, ready_timeout=WAIT_SECONDS)
    controller.start()
    yield handler
    controller.stop()


def test_mail_that_a_kill_has_lost_is_reported_and_only_sent_once_resolved(server: Server) -> None:
    server.faults["bob"] = kill_script

    follow(KILL)
    assert server.delivered == ["ann", "cat"]
    assert cli.run("status", "news.journal").exit_code == 0

    follow(RESEND)
    assert server.delivered == ["ann", "cat", "bob"]


def test_kill_after_a_delivery_neither_repeats_nor_skips_a_customer(server: Server) -> None:
    customers = write_customers(200)
    server.faults["customer-6"] = lambda: server.deliver("customer-6") and kill_script()

    assert [run_script().returncode for _ in range(3)] == [-signal.SIGKILL, 1, 1]
    key = '["mail","2030-01","customer-6@example.com"]'
    cli.run("resolve", "news.journal", key, "--accepted", '"sent"', "--reason", "in the log")

    assert run_script().returncode == 0
    assert server.delivered == customers


def test_broken_connection_and_rejected_mail_are_reported_and_do_not_block_the_run(server: Server) -> None:
    server.faults = {"ann": server.hang_up, "bob": lambda: "554 Rejected"}

    done = run_script()

    assert done.returncode == 1
    assert [line.split(":")[0] for line in done.stdout.splitlines()] == ["uncertain", "failed"]
    assert server.delivered == ["cat"]


def defer_every_mail_to_bob(server: Server) -> str:
    server.faults["bob"] = lambda: defer_every_mail_to_bob(server)
    return "451 Try again later"


def test_deferred_mail_stops_the_run_and_the_next_run_starts_there(server: Server) -> None:
    defer_every_mail_to_bob(server)
    assert run_script().returncode == 1
    server.faults.clear()

    assert run_script().returncode == 0
    assert server.delivered == ["ann", "bob", "cat"]


def test_parked_mail_is_reported_and_does_not_block_the_list(server: Server) -> None:
    defer_every_mail_to_bob(server)
    run_script()
    [position] = re.findall(r"position (\d+)", cli.run("status", "news.journal").stdout)

    cli.run("park", "news.journal", "mails", position, "--reason", "mailbox full")

    assert run_script().returncode == 1
    assert server.delivered == ["ann", "cat"]


def test_overlapping_runs_send_each_mail_once(server: Server) -> None:
    customers = write_customers(200)

    done = shell(f"{SCRIPT} & {SCRIPT}; wait")

    assert done.stdout + done.stderr == ""
    assert server.delivered == customers
