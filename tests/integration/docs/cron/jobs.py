"""Run the two scripts for cron in the working directory, as a reader would."""

import os
import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from tests.integration.docs.pages import (
    COMMAND_SECONDS_MAX,
    Block,
    check_output,
    read_commands,
)


class Row(NamedTuple):
    id: str
    account: str
    cents: int
    email: str


def write_rows(rows: Iterable[Row], name: str = "payouts.csv") -> None:
    lines = [",".join(map(str, row)) for row in [Row._fields, *rows]]
    Path(name).write_text("\n".join([*lines, ""]), encoding="utf-8")


def write_addresses(addresses: Iterable[str]) -> None:
    Path("customers.csv").write_text("\n".join(["email", *addresses, ""]), encoding="utf-8")


def shell(command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", command], input="", capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX, check=False
    )


def run_killable(command: str) -> subprocess.CompletedProcess[str]:
    return shell(f"echo $$ > pid; exec {command}")


def outcome(command: str) -> tuple[int, list[str]]:
    """Return a script's exit status, and the states of the rows that it has left."""
    done = run_killable(command)
    assert done.stderr == ""
    return done.returncode, [line.partition(":")[0] for line in done.stdout.splitlines()]


def kill_script() -> None:
    """Kill the command of `run_killable` from a provider's hook, and drop its request."""
    os.kill(int(Path("pid").read_text(encoding="utf-8")), signal.SIGKILL)
    raise ConnectionError


def follow(block: Block) -> None:
    """Run the commands of a console block, and compare their output."""
    for command, expected in read_commands(block):
        done = shell(command) if ";" in command else run_killable(command)
        killed = "Killed\n" if done.returncode == -signal.SIGKILL else ""
        check_output(block, expected, done.stdout + done.stderr + killed)
