"""Copies each command's help into docs/reference/cli.md. Run `python docs/commands.py` after changing the help."""

import pathlib
import re
from collections.abc import Iterator
from typing import Any

import typer.main

from journal.cli.app import app

PAGE = pathlib.Path(__file__).parent / "reference" / "cli.md"
_END = "<!-- end help -->"
_GENERATED = re.compile(rf"^## `journal ([\w -]+)`\n.*?{_END}", re.DOTALL | re.MULTILINE)


def walk(group: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the full name and the parser of each command that is not a group."""
    for name, command in group.commands.items():
        if hasattr(command, "commands"):
            yield from walk(command, f"{prefix}{name} ")
        else:
            yield prefix + name, command


COMMANDS = dict(walk(typer.main.get_command(app)))


def renew(text: str) -> str:
    """Return the page with its generated sections updated."""
    return _GENERATED.sub(lambda found: render(found[1]), text)


def render(name: str) -> str:
    """Return a command's heading, help and parameters. `PATH` and `--json` are described once, in the introduction."""
    command = COMMANDS[name]
    arguments = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
    usage = " ".join(["journal", name, *map(syntax, arguments)])
    items = [
        f"- `{syntax(parameter)}`: {describe(parameter)}"
        for parameter in command.params
        if parameter.name != "as_json" and (parameter.name != "path" or name == "store restore")
    ]
    return "\n\n".join(filter(None, [f"## `journal {name}`", f"`{usage}`", command.help, "\n".join(items), _END]))


def syntax(parameter: Any) -> str:
    """Return the syntax of an argument or option."""
    if parameter.param_type_name == "option":
        return " ".join(filter(None, [", ".join(parameter.opts), parameter.metavar]))
    return f"{parameter.metavar}..." if parameter.nargs == -1 else str(parameter.metavar)


def describe(parameter: Any) -> str:
    """Return the help of an argument or option, including its default."""
    if parameter.param_type_name == "option" and parameter.required:
        return f"{parameter.help} Required."
    if parameter.default not in (None, True, False, "") and parameter.show_default:
        return f"{parameter.help} Default: {parameter.default}."
    return str(parameter.help)


if __name__ == "__main__":
    PAGE.write_text(renew(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
