"""Help, version and argument parsing errors."""

from __future__ import annotations

import importlib.metadata
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args, get_type_hints

import pytest
import typer.main
from typer.testing import CliRunner

from journal.cli.app import app
from tests.support.cli import run

COMMANDS: dict[str, Any] = typer.main.get_command(app).commands  # type: ignore[attr-defined]  # it is a group
FUNCTIONS = {command.name: command.callback for command in app.registered_commands if command.callback}

HOSTILE = "\x1b[5m\x9b1A\udcff"


def hostile_text() -> Iterator[list[str]]:
    """Yield each command that takes a journal, once for each of its text parameters."""
    for name, command in COMMANDS.items():
        if command.params[0].name != "path":
            continue
        hints = get_type_hints(FUNCTIONS[name], include_extras=True)
        for target in command.params:
            if get_args(hints[target.name])[0] not in (str, str | None, list[str] | None) or name == "ui":
                continue
            words = []
            for parameter in command.params[1:]:
                if parameter.required or parameter is target:
                    prefix = f"{parameter.opts[0]}=" if parameter.param_type_name == "option" else ""
                    words.append(prefix + (HOSTILE if parameter is target else "1"))
            yield [name, *words]


@pytest.mark.parametrize("arguments", [*hostile_text()], ids=lambda value: " ".join(value).replace(HOSTILE, "HOSTILE"))
def test_hostile_text_is_escaped_and_causes_no_traceback(path: Path, arguments: list[str]) -> None:
    result = run(arguments[0], path, *arguments[1:])

    assert result.exception is None or isinstance(result.exception, SystemExit)
    assert result.output.replace("\n", "").isprintable()


@pytest.mark.parametrize("line", ["{}", "stats a {}", "stats --{}", "log a --limit {}", "audit a {}"])
def test_parser_error_shows_no_password_or_control_character(line: str) -> None:
    result = run(*line.format(f"postgresql://ann:SECRET@db/{HOSTILE}").split(" "))

    assert (result.exit_code, result.stdout) == (2, "")
    assert result.stderr.removesuffix("\n").isprintable()
    assert "SECRET" not in result.stderr


def test_unknown_command_never_suggests_a_destructive_one() -> None:
    result = run("erse")

    assert result.exit_code == 2
    assert "erase" not in result.stderr


def test_version_prints_the_installed_version(monkeypatch: pytest.MonkeyPatch) -> None:
    versions = {"effect-journal": "1.2.3"}
    monkeypatch.setattr(importlib.metadata, "version", versions.__getitem__)

    result = CliRunner().invoke(app, ["--version"])

    assert (result.exit_code, result.stdout) == (0, "1.2.3\n")


@pytest.mark.slow
def test_every_command_has_help() -> None:
    commands = [command.name for command in app.registered_commands]

    listed = CliRunner().invoke(app, [])
    helped = {name: CliRunner().invoke(app, [str(name), "--help"]) for name in commands}

    assert listed.exit_code == 2
    shown = re.findall(r"^│ ([a-z-]+) ", listed.output.partition("Every day")[2], re.MULTILINE)
    assert (shown[0], len(shown) <= 30) == ("status", True)
    for name in map(str, {*commands} - {*shown}):
        assert f"journal {name}" in " ".join(COMMANDS[name.split()[0]].help.split())
    assert all(help_.exit_code == 0 and "--json" in help_.stdout for help_ in helped.values())
