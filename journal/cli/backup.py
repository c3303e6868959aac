"""`journal backup` and `journal restore`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

import journal
from journal import Cursor
from journal.cli import common
from journal.cli.progress import progress


def backup(
    path: common.JournalPath,
    destination: Annotated[
        Path, typer.Argument(metavar="DEST", help="A new or empty directory whose parent exists.", show_default=False)
    ],
    as_json: common.AsJson = False,
) -> None:
    """Create a verified backup, even while the journal is in use."""
    with common.open_journal(path) as j:
        with progress("copying", hidden=as_json):
            head = j.backup(destination)
        _print_result(head, destination, as_json)


def restore(
    source: Annotated[Any, common.location_argument("BACKUP", "The backup directory.")],
    path: Annotated[
        Any, common.location_argument("PATH", "A new or empty directory, or the URL of a new or empty journal.")
    ],
    as_json: common.AsJson = False,
) -> None:
    """Restore a journal from a backup.

    Effects may have run since the backup. Until you call `confirm_restored()`, an effect with no record is therefore
    looked up instead of run.
    """
    with common.handle_errors():
        with progress("copying", hidden=as_json):
            head = journal.restore(source, path)
        _print_result(head, path, as_json)


def _print_result(head: Cursor, path: Path | str, as_json: bool) -> None:
    if as_json:
        common.print_json({"path": common.format_location(path), "head": int(head)})
    else:
        common.print_line(f"copied the journal through position {head} to {path}")
