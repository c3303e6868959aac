"""Helpers for the command-line tests."""

from __future__ import annotations

import functools
import io
import json
import re
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import structlog
import typer.main
import typer.testing
from typer.testing import CliRunner, Result

import journal
from journal.cli.app import app

# `CliRunner` builds the parsers of all commands for each call, which takes far longer than most commands.
typer.testing._get_command = functools.cache(typer.main.get_command)

ROOT: Any = typer.main.get_command(app)
GROUPS = {"": ROOT} | {name: each for name, each in ROOT.commands.items() if hasattr(each, "commands")}
COMMANDS: dict[str, Any] = {
    f"{prefix} {name}".strip(): command
    for prefix, group in GROUPS.items()
    for name, command in group.commands.items()
    if command not in GROUPS.values()
}
"""The parser of each command that is not a group, by its full name."""

Command = Callable[..., Result]

TUPLE_LIKE_KEY = '["mail",1]'


class Screen(io.StringIO):
    """Output that a command takes for a terminal."""

    def isatty(self) -> bool:
        return True


def not_found() -> None:
    pass


def fill(j: journal.Journal) -> None:
    """Write events at positions 1 and 2, effects (accepted at 4, released at 6, uncertain at 9) and a step at 10."""
    for number in (1, 2):
        j.append("orders", {"order": number}, op_id=f"order-{number}", actor="shop")
    j.effect(("mail", 1), run=lambda: "message-1", reconcile=not_found)
    with pytest.raises(journal.EffectUnresolvedError):
        j.effect("charge", run=lambda: 1 / 0, reconcile=not_found)
    with pytest.raises(journal.EffectUnresolvedError):
        j.effect(TUPLE_LIKE_KEY, run=lambda: 1 / 0, reconcile=not_found)
    j.effect(TUPLE_LIKE_KEY, run=lambda: "unreachable", reconcile=not_found)
    j.step("quote", lambda: [1, 2])


def run(*arguments: object) -> Result:
    return CliRunner().invoke(app, [str(argument) for argument in arguments])


def run_json(*arguments: object) -> list[Any]:
    result = run(*arguments, "--json")
    assert result.exit_code in (0, 1), result.output
    return [json.loads(line) for line in result.stdout.splitlines()]


def advised_command(message: object, location: object) -> list[object]:
    """Return the arguments of the last command that a message quotes, with a location in place of PATH or URL."""
    words = re.findall(r"`journal ([^`]+)`", str(message))[-1].split()
    return [location if word in ("PATH", "URL") else word for word in words]


def printed_command(output: str, start: str) -> list[str]:
    """Return the arguments of the first command that some output suggests, and that starts with the given words."""
    line = next(line for line in output.splitlines() if re.match(f" {{4,}}journal {start} ", line))
    return shlex.split(line)[1:]


def audit_findings(*paths: Path) -> list[Any]:
    *findings, summary = run_json("audit", "logs", *paths)
    assert summary["findings"] == len(findings)
    return findings


class LogFile:
    """Opens the file for each write, so that tests need not close it."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def write(self, text: str) -> None:
        with self._path.open("a") as file:
            file.write(text)

    def flush(self) -> None:
        pass


def json_logger(path: Path) -> Any:
    return structlog.wrap_logger(
        structlog.WriteLogger(LogFile(path)),
        processors=[structlog.processors.add_log_level, structlog.processors.JSONRenderer()],
    )


def log_line(path: Path, position: int) -> str:
    (head,) = run_json("store", "stats", path)[:1]
    return json.dumps({"event": "recovery_stopped", "journal_id": head["journal_id"], "position": position}) + "\n"
