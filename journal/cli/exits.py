"""Ending a command with a message and the right exit status."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final, NoReturn

import typer

from journal import JournalError
from journal.cli import EXIT_USAGE
from journal.cli.output import print_line, warn

EXIT_FOUND: Final = 1


def fail(text: str, status: int = EXIT_USAGE, *, advice: str = "") -> NoReturn:
    """Print a message to stderr as `warn` does, and exit."""
    warn(text, advice=advice)
    raise typer.Exit(status)


@contextlib.contextmanager
def handle_errors(*others: type[Exception]) -> Iterator[None]:
    """Report library and operating system errors, and any `others`, and exit with status 2."""
    try:
        yield
    except OSError as error:
        fail(f"{error.filename}: {error.strerror}" if error.filename else str(error))
    except (JournalError, ValueError, ImportError, *others) as error:  # type: ignore[misc]  # mypy cannot unpack here
        warn(str(error))
        for note in getattr(error, "__notes__", ()):
            warn(note)
        raise typer.Exit(EXIT_USAGE) from None


def conclude(has_findings: bool, all_clear: str = "", as_json: bool = False) -> None:
    """End a check. Exit with status 1 if it has found something, and otherwise print any `all_clear` message."""
    if has_findings:
        raise typer.Exit(EXIT_FOUND)
    if all_clear and not as_json:
        print_line(all_clear)
