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
_SHARED_SECTION = re.compile(rf"^## Shared options\n.*?{_END}", re.DOTALL | re.MULTILINE)
_SHARED_OPTIONS = {"--actor", "--log", "--reason"}
# The wording in commands without `--dry-run`, which the shared description also covers.
_REQUIRED_REASON = "- `--reason TEXT`: Why you are making this change. Required."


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
    shared = "\n\n".join(["## Shared options", "\n".join(shared_items()), _END])
    text = _SHARED_SECTION.sub(lambda _: shared, text)
    return _GENERATED.sub(lambda found: render(found[1]), text)


def shared_items() -> list[str]:
    """Return the list items of the options that are described once. `journal dismiss` has all of them."""
    return [item(parameter) for parameter in COMMANDS["dismiss"].params if parameter.opts[0] in _SHARED_OPTIONS]


def render(name: str) -> str:
    """Return a command's heading, help and parameters."""
    command = COMMANDS[name]
    arguments = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
    usage = " ".join(["journal", name, *map(syntax, arguments)])
    items = []
    shared = []
    for parameter in command.params:
        # Compare the help too, because an option can have another meaning in some commands.
        if item(parameter) in shared_items() or item(parameter) == _REQUIRED_REASON:
            shared.append(f"`{parameter.opts[0]}`")
        elif not is_in_introduction(name, parameter):
            items.append(item(parameter))
    if shared:
        items.append(f"- [Shared options](#shared-options): {', '.join(shared)}.")
    return "\n\n".join(filter(None, [f"## `journal {name}`", f"`{usage}`", command.help, "\n".join(items), _END]))


def is_in_introduction(name: str, parameter: Any) -> bool:
    """Return whether the page's introduction describes this parameter of the command `name`."""
    if parameter.name == "path":
        return name != "store restore"
    return syntax(parameter) in ("--json", "NAME", "POSITION", "[POSITION]")


def item(parameter: Any) -> str:
    """Return the list item for an argument or option."""
    return f"- `{syntax(parameter)}`: {describe(parameter)}"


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
