"""The Typer application: command registration and usage errors."""

import importlib.metadata
import os
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from typer.core import TyperCommand, TyperGroup

from journal._runtime.handle import is_postgres_url
from journal.cli import jobs as job_commands, postgres
from journal.cli.audit import audit
from journal.cli.backup import backup, confirm_restored, restore
from journal.cli.common import fail
from journal.cli.compact import compact
from journal.cli.demo.command import demo
from journal.cli.effects import acknowledge, effects
from journal.cli.log import log
from journal.cli.migrate import migrate
from journal.cli.move import move
from journal.cli.resolve import resolve
from journal.cli.schedules import run_schedule, schedules
from journal.cli.show import show
from journal.cli.stats import stats
from journal.cli.status import status
from journal.cli.ui import ui
from journal.cli.vacuum import vacuum
from journal.cli.verify import verify
from journal.cli.worker import check, worker

DISTRIBUTION = "effect-journal"

_UsageError: Final[Any] = typer.BadParameter.__base__
"""The base class of parser errors, which Typer does not export."""


class _Command(TyperCommand):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Use `JOURNAL_URL` if the arguments do not start with a journal."""
        if (default := os.environ.get("JOURNAL_URL")) and self.params[0].name == "path":
            parsed = self.make_parser(ctx).parse_args(list(args))[0]
            first = str(parsed.get("path"))
            has_location = is_postgres_url(first) or os.access(Path(first, "data.mdb"), os.F_OK)
            if not has_location and not isinstance(parsed.get("target"), str):  # An app has its own.
                args = [default, *args]
        return super().parse_args(ctx, args)


class _Commands(TyperGroup):
    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find a command whose name has one word or two."""
        if (name := " ".join(args[:2])) in self.commands:
            args = [name, *args[2:]]
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        """Print the parser's errors with `fail`, because the arguments that they quote may contain a password."""
        try:
            return super().invoke(ctx)
        except _UsageError as error:
            fail(error.format_message())


# Markdown mode rewraps docstrings to the terminal width. A suggestion could name a destructive command.
app = typer.Typer(
    cls=_Commands,
    no_args_is_help=True,
    pretty_exceptions_show_locals=False,
    rich_markup_mode="markdown",
    suggest_commands=False,
)


def _print_version(requested: bool) -> None:
    if requested:
        print(importlib.metadata.version(DISTRIBUTION))
        raise typer.Exit


@app.callback()
def journal(
    version: Annotated[
        bool,
        typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version and exit."),
    ] = False,
) -> None:
    """Inspect and repair the jobs and effects in a journal, and maintain it.

    If `JOURNAL_URL` is set, the `PATH` argument can be omitted.
    """


_COMMANDS: dict[str, dict[str, Callable[..., None]]] = {
    "Every day": {
        "status": status,
        "jobs": job_commands.jobs,
        "show": show,
        "retry": job_commands.retry,
        "cancel": job_commands.cancel,
        "resolve": resolve,
        "pause": job_commands.pause,
        "resume": job_commands.resume,
        "ui": ui,
    },
    "Run": {"worker": worker, "check": check, "schedules": schedules, "deliver": job_commands.deliver, "demo": demo},
    "Inspect": {"effects": effects, "audit": audit, "verify": verify, "log": log, "stats": stats},
    "Maintain": {
        "backup": backup,
        "restore": restore,
        "confirm-restored": confirm_restored,
        "migrate": migrate,
        "move": move,
        "retire": job_commands.retire,
        "erase": job_commands.erase,
        "compact": compact,
        "vacuum": vacuum,
    },
    "PostgreSQL": {"outbox": postgres.outbox, "owners": postgres.owners},
}
for panel, commands in _COMMANDS.items():
    for name, command in commands.items():
        app.command(name, cls=_Command, rich_help_panel=panel)(command)

_SUBCOMMANDS: dict[str, Callable[..., None]] = {
    "effects acknowledge": acknowledge,
    "schedules run": run_schedule,
    "outbox retry": postgres.retry_refused,
    "outbox discard": postgres.discard_refused,
    "owners retire": postgres.retire_owner,
}
"""The help of their parents lists these."""
for name, command in _SUBCOMMANDS.items():
    app.command(name, cls=_Command, hidden=True)(command)
