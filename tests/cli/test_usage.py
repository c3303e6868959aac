"""Help, version and argument parsing errors."""

from __future__ import annotations

import importlib.metadata
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import get_args, get_type_hints

import pytest
from typer.testing import CliRunner

from journal.cli.app import app
from tests.support.cli import COMMANDS, GROUPS, ROOT, run

HOSTILE = "\x1b[5m\x9b1A\udcff"


def hostile_text() -> Iterator[list[str]]:
    """Yield each command that takes a journal, once for each of its text parameters."""
    for name, command in COMMANDS.items():
        if command.params[0].name != "path":
            continue
        hints = get_type_hints(inspect.unwrap(command.callback), include_extras=True)
        for target in command.params:
            if get_args(hints[target.name])[0] not in (str, str | None, list[str] | None) or name == "ui":
                continue
            words = []
            for parameter in command.params[1:]:
                if parameter.required or parameter is target:
                    prefix = f"{parameter.opts[0]}=" if parameter.param_type_name == "option" else ""
                    words.append(prefix + (HOSTILE if parameter is target else "1"))
            yield [name, *words]


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [*hostile_text()], ids=lambda value: " ".join(value).replace(HOSTILE, "HOSTILE"))
def test_hostile_text_is_escaped_and_causes_no_traceback(path: Path, arguments: list[str]) -> None:
    result = run(*arguments[0].split(), path, *arguments[1:])

    assert result.exception is None or isinstance(result.exception, SystemExit)
    assert result.output.replace("\n", "").isprintable()


@pytest.mark.parametrize(
    "line", ["{}", "store {}", "store stats a {}", "store stats --{}", "log a --limit {}", "audit logs a {}"]
)
def test_parser_error_shows_no_password_or_control_character(line: str) -> None:
    result = run(*line.format(f"postgresql://ann:SECRET@db/{HOSTILE}").split(" "))

    assert (result.exit_code, result.stdout) == (2, "")
    assert result.stderr.removesuffix("\n").isprintable()
    assert "SECRET" not in result.stderr


def test_unknown_command_never_suggests_a_destructive_one() -> None:
    result = run("erse")

    assert result.exit_code == 2
    assert "erase" not in result.stderr


@pytest.mark.slow
def test_help_lists_pause_and_resume_among_the_actions() -> None:
    text = run("--help").stdout

    assert text.index(" Act ") < text.index(" pause ") < text.index(" resume ") < text.index(" Maintain ")


def test_version_prints_the_installed_version(monkeypatch: pytest.MonkeyPatch) -> None:
    versions = {"effect-journal": "1.2.3"}
    monkeypatch.setattr(importlib.metadata, "version", versions.__getitem__)

    result = CliRunner().invoke(app, ["--version"])

    assert (result.exit_code, result.stdout) == (0, "1.2.3\n")


@pytest.mark.parametrize(
    "line, advice",
    [
        ("audit --since 1h", "Follow `journal audit` with one of: logs"),
        ("audit PATH service.log", "Follow `journal audit` with one of: logs"),
        ("store", "Follow `journal store` with one of: backup, restore"),
    ],
)
def test_incomplete_command_fails_and_names_the_right_one(path: Path, line: str, advice: str) -> None:
    result = run(*(path if word == "PATH" else word for word in line.split()))

    assert (result.exit_code, result.stdout) == (2, "")
    assert advice in result.stderr


def test_help_lists_at_most_24_commands_and_starts_with_status() -> None:
    result = run()

    shown = re.findall(r"^│ ([a-z][a-z-]+) ", result.output, re.MULTILINE)
    assert (result.exit_code, shown[0]) == (2, "status")
    assert {*shown} == {name.split()[0] for name in ROOT.commands}
    assert len(shown) <= 24


def test_unlisted_command_is_named_in_the_help_of_its_parent() -> None:
    for name in [name for name, command in COMMANDS.items() if command.hidden]:
        assert f"journal {name}" in " ".join(COMMANDS[name.rpartition(" ")[0]].help.split())


@pytest.mark.slow
def test_every_command_has_a_help_page_that_offers_json() -> None:
    for name in [*GROUPS, *COMMANDS]:
        result = run(*name.split(), "--help")

        assert (result.exit_code, "--json" in result.stdout) == (0, name in COMMANDS), name
