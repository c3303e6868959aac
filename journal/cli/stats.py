"""`journal store stats`."""

from __future__ import annotations

from typing import Annotated

import msgspec
import typer

from journal.cli.common import AsJson, JournalPath, format_key, open_journal, print_json, print_rows

_STREAM_COLUMNS = ("stream", "epoch", "floor")
_HANDLE_COUNTERS = {"commits", "entries"}
"""Statistics that count only writes since the journal was opened, and so are always 0 in this command."""


def stats(
    path: JournalPath,
    by_stream: Annotated[
        bool,
        typer.Option(
            "--streams",
            help="List the streams with their epoch (1 plus the number of resets) and last compacted position.",
        ),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Show record counts and file sizes."""
    if by_stream:
        streams(path, as_json)
        return
    with open_journal(path) as j:
        fields = {
            name: value for name, value in msgspec.structs.asdict(j.stats()).items() if name not in _HANDLE_COUNTERS
        }
    if as_json:
        print_json(fields)
    else:
        print_rows((name, f"{value:,}" if isinstance(value, int) else value) for name, value in fields.items())


def streams(path: JournalPath, as_json: AsJson = False) -> None:
    """Run `journal store stats --streams`."""
    with open_journal(path) as j:
        rows = [(name, j.epoch(name), int(j.floor(name))) for name in j.streams()]
        if as_json:
            for stream in rows:
                print_json(dict(zip(_STREAM_COLUMNS, stream, strict=True)))
        else:
            print_rows(((format_key(name), *fields) for name, *fields in rows), _STREAM_COLUMNS)
