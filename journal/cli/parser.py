"""What the command line adds to Typer's parser: `JOURNAL_URL`, checks for typos, and errors without passwords."""

import os
import re
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Any, Final

import typer
from typer.core import TyperCommand, TyperGroup, TyperOption

from journal._engine.runtime.paths import is_postgres_url
from journal.cli.exits import fail

_DASHES: Final = r"\-\N{HYPHEN}-\N{HORIZONTAL BAR}\N{MINUS SIGN}\N{FULLWIDTH HYPHEN-MINUS}"
_OPTION: Final = re.compile(rf"(?P<name>[{_DASHES}]+[A-Za-z?][A-Za-z_{_DASHES}]*)(=.*)?")
"""A word that looks like an option, even if an editor has replaced its hyphens with dashes."""


class Command(TyperCommand):
    """A command whose journal can come from the environment, and whose `--dry-run` can't be lost to a typo."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Use `JOURNAL_URL` if the arguments lack a journal."""
        args = self._with_optional_value(args)
        default = os.environ.get("JOURNAL_URL")
        if default and self._lacks_journal(ctx, args):
            args = [default, *args]
        self._check_values(args)
        _check_dashes(args)
        return super().parse_args(ctx, args)

    def _with_optional_value(self, args: list[str]) -> list[str]:
        """Give `--not-performed` an empty value if it has none, because Typer doesn't support optional values."""
        options = {name for each in self.params if isinstance(each, TyperOption) for name in each.opts}
        end = args.index("--") if "--" in args else len(args)
        completed = []
        for word, following in pairwise([*args[:end], "--"]):
            has_no_value = following == "--" or following.partition("=")[0] in options
            completed.append(f"{word}=" if word == "--not-performed" and has_no_value else word)
        return completed + args[end:]

    def _check_values(self, args: list[str]) -> None:
        """Exit if an option would take the next option as its value. `--reason --dry-run` would make a real change."""
        options = {name: each for each in self.params if isinstance(each, TyperOption) for name in each.opts}
        for name, value in pairwise(args):
            needs_value = name in options and not options[name].is_flag
            # The option may be mistyped, or be one that only other commands have.
            is_option = value in options or _OPTION.fullmatch(value)
            if needs_value and is_option:
                fail(f"{name} needs a value before {value}. If that is its value, write {name}={value}")

    def _lacks_journal(self, ctx: Any, args: list[str]) -> bool:
        """Return whether the arguments leave room for a journal, and do not start with one."""
        if self.params[0].name != "path":
            return False
        given = self.make_parser(ctx).parse_args(list(args))[0]
        positional = [given.get(str(each.name)) for each in self.params if not isinstance(each, TyperOption)]
        if all(isinstance(value, str) for value in positional):  # A list of values always has room for another.
            return False
        first = str(given.get("path"))
        return not is_postgres_url(first) and not os.access(Path(first, "data.mdb"), os.F_OK)


def _check_dashes(args: list[str]) -> None:
    """Exit if an option has dashes instead of hyphens. A command could take such a `--dry-run` for one more ID."""
    for word in takewhile(lambda each: each != "--", args):
        option = _OPTION.fullmatch(word)
        if option and not option["name"].isascii():
            fail(f"{option['name']} has a dash instead of a hyphen. Type it again, or put -- before it if it is an ID.")


class Group(TyperGroup):
    """A group in which a command such as `effects` can have both arguments and a subcommand."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find a command whose name has one word or two."""
        if (name := " ".join(args[:2])) in self.commands:
            args = [name, *args[2:]]
        return super().resolve_command(ctx, args)


class Root(Group):
    """The `journal` command itself."""

    def invoke(self, ctx: Any) -> Any:
        """Print the parser's errors with `fail`, because the arguments that they quote may contain a password."""
        try:
            return super().invoke(ctx)
        except typer.TyperException as error:
            message = error.format_message()
            failed = getattr(error, "ctx", None)
            if failed and failed.parent and isinstance(group := failed.command, Group):
                names = ", ".join(name for name, command in group.commands.items() if not command.hidden)
                message = f"{message.rstrip('.')}. Follow `journal {group.name}` with one of: {names}"
            fail(message)
