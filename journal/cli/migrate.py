"""`journal store migrate`."""

from __future__ import annotations

from typing import Annotated

import typer

from journal._format.records import FORMAT_VERSION
from journal._runtime import locations
from journal._runtime.handle import import_postgres, is_postgres_url
from journal.cli import common


def migrate(
    path: common.JournalPath,
    sql: Annotated[
        bool,
        typer.Option(
            "--sql",
            help="Print the SQL that creates a new PostgreSQL schema, without connecting. It cannot upgrade one.",
        ),
    ] = False,
    create: Annotated[bool, typer.Option("--create", help="Create a local journal if it does not exist.")] = False,
    as_json: common.AsJson = False,
) -> None:
    """Upgrade a journal to the current format, or create a PostgreSQL schema.

    It upgrades a journal of version 0.7, whose unfinished jobs then continue. First stop every process that uses the
    journal. Version 0.7 cannot open it afterwards. If the command fails or is interrupted, run it again.
    """
    with common.handle_errors():
        if sql:
            _print_script(path, as_json=as_json)
            return
        before = locations.migrate(path, create=create)
    if before == FORMAT_VERSION:
        result = "already has"
    elif before:
        result = f"was migrated from format {before} to"
    else:
        result = "was created with"
    common.print_report(f"{path} {result} format {FORMAT_VERSION}", as_json, before=before, after=FORMAT_VERSION)


def _print_script(path: str, *, as_json: bool) -> None:
    if not is_postgres_url(path):
        common.fail(f"--sql needs a postgresql:// URL, not {path}")
    script = import_postgres("schema").creation_sql(import_postgres("url").parse_url(path))
    if as_json:
        common.print_json({"sql": script})
    else:
        print(script, end="")
