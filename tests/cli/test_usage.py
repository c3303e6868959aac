"""Help, version and argument parsing errors."""

from __future__ import annotations

import importlib.metadata
import re
from collections.abc import Iterator
from typing import Any, get_args, get_type_hints

import pytest
import typer.main
from typer.testing import CliRunner

from journal.cli.app import ALIASES, app

COMMANDS: dict[str, Any] = typer.main.get_command(app).commands  # type: ignore[attr-defined]  # it is a group
FUNCTIONS = {command.name: command.callback for command in app.registered_commands if command.callback}

INVALID_UTF8 = "\udcff"


def invalid_arguments() -> Iterator[tuple[list[str], str]]:
    yield ["efects"], "efects"
    yield ["--unknown"], "--unknown"
    for name, command in COMMANDS.items():
        arguments = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
        options = [parameter for parameter in command.params if parameter.param_type_name == "option"]
        positional = ["x"] * len(arguments)
        needed = ["x"] * sum(argument.required for argument in arguments)
        required = [f"{option.opts[0]}=1" for option in options if option.required]
        yield [name, "--unknown"], "--unknown"
        yield [name, "--json=x"], "--json"
        if all(argument.nargs == 1 for argument in arguments):
            yield [name, *positional, "surplus", *required], "surplus"
        hints = get_type_hints(FUNCTIONS[name], include_extras=True)
        for count, argument in enumerate(arguments):
            if argument.required:
                yield [name, *positional[:count]], argument.metavar
            if get_args(hints[argument.name])[0] in (str, str | None):
                yield [name, *positional[:count], INVALID_UTF8, *positional[count + 1 :], *required], r"\udcff"
        for option in options:
            if not option.is_flag:
                yield [name, option.opts[0]], option.opts[0]
            if option.required:
                others = [other for other in required if not other.startswith(option.opts[0])]
                yield [name, *positional, *others], option.opts[0]
            kind, info = get_args(hints[option.name])
            wrong = ["many"] if kind in (int, int | None) else []
            wrong += [] if info.min is None else [str(info.min - 1)]
            wrong += ["nowhere"] if getattr(info, "exists", False) else []
            if kind in (str, str | None, list[str] | None):
                yield [name, *needed, *required, f"{option.opts[0]}={INVALID_UTF8}"], r"\udcff"
            for value in wrong:
                yield [name, f"{option.opts[0]}={value}"], value


@pytest.mark.parametrize(
    "arguments, expected",
    [*invalid_arguments()],
    ids=lambda value: ascii(" ".join(value)) if type(value) is list else "",
)
def test_parser_error_is_one_line_with_the_value_and_a_fix(arguments: list[str], expected: str) -> None:
    result = CliRunner().invoke(app, arguments, prog_name="journal")

    assert (result.exit_code, result.stdout) == (2, "")
    assert re.fullmatch(r"journal: [^A-Z].*[^.]; .+\n", result.stderr)
    assert expected in result.stderr


@pytest.mark.parametrize(
    "typo", ["erse", "cancle", "retire-all", "restor", "compat", "vacum", "resolv", "mov", "outbox discar"]
)
def test_unknown_command_never_suggests_a_destructive_one(typo: str) -> None:
    result = CliRunner().invoke(app, [typo], prog_name="journal")

    assert result.exit_code == 2
    assert re.search(r"; (see journal --help|did you mean '(outbox|owners|stats|verify)'\?)$", result.stderr)


def test_unknown_command_suggests_a_harmless_one() -> None:
    assert "did you mean 'status'?" in CliRunner().invoke(app, ["statuss"]).stderr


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
    for name in map(str, {*commands} - {*shown} - ALIASES.keys()):
        assert f"journal {name}" in " ".join(COMMANDS[name.split()[0]].help.split())
    assert all(help_.exit_code == 0 and "--json" in help_.stdout for help_ in helped.values())
