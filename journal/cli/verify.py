"""`journal verify`."""

from __future__ import annotations

import typer

import journal
from journal.cli import common
from journal.cli.progress import progress


def verify(path: common.JournalPath, as_json: common.AsJson = False) -> None:
    """Check the journal's files, records and indexes for corruption.

    Exits with 1 if there are problems.
    """
    count = 0
    with common.handle_errors(), progress("verifying", hidden=as_json):
        common.require_journal(path)
        for finding in journal.verify(path):
            count += 1
            if as_json:
                common.print_json(finding)
            else:
                where = finding.table if finding.position is None else f"{finding.table}, position {finding.position}"
                common.print_line(f"{where}: {finding.problem}")
    if count:
        raise typer.Exit(common.EXIT_FOUND)
    if not as_json:
        common.print_line("no problems found")
