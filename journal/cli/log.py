"""`journal log`."""

from __future__ import annotations

import contextlib
import sys
import threading
from typing import Annotated, Any

import msgspec
import typer

from journal import LogEntry, _platform
from journal.cli import common
from journal.cli.progress import progress


def log(
    path: common.JournalPath,
    after: Annotated[int, typer.Option("--after", metavar="POSITION", help="Start after this position.")] = 0,
    limit: Annotated[int | None, typer.Option("--limit", metavar="N", min=1, help="Print at most N records.")] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Print new records as they are committed, until Ctrl-C.")
    ] = False,
    exports: Annotated[
        bool, typer.Option("--export", help="Print JSON Lines: a header, then every record as it is stored.")
    ] = False,
    as_json: common.AsJson = False,
) -> None:
    """Print the journal's raw records, oldest first."""
    if exports:
        if after or limit or follow:
            common.fail("--export prints the whole journal; omit --after, --limit and --follow")
        export(path)
        return
    if follow:
        threading.Thread(target=_platform.exit_on_broken_pipe, daemon=True).start()
    normal_exits = [KeyboardInterrupt] if follow else []
    with common.open_journal(path) as j, contextlib.suppress(*normal_exits):
        while True:
            for entry in j.log(after=after, limit=limit):
                after = entry.position
                limit = None if limit is None else limit - 1
                if as_json:
                    common.print_json(flatten(entry))
                else:
                    common.print_line(_format_entry(entry))
            sys.stdout.flush()
            if not follow or limit == 0:
                return
            j.wait(after)


def export(path: common.JournalPath, as_json: common.AsJson = True) -> None:  # noqa: ARG001 - every command accepts --json
    """Run `journal log --export`."""
    with common.open_journal(path) as j:
        counts = j.stats()
        common.print_json(
            {"journal_id": counts.journal_id, "format_version": counts.format_version, "head": counts.head}
        )
        # A progress bar would interfere with records printed to the terminal.
        with progress("exporting", counts.head, hidden=sys.stdout.isatty()) as on_progress:
            for entry in j.log(limit=counts.head or None):
                common.print_json(flatten(entry))
                on_progress(entry.position)


def flatten(entry: LogEntry) -> dict[str, Any]:
    """Convert a log entry to a flat JSON object."""
    return {"position": entry.position, "kind": entry.kind, "at": entry.at, **entry.fields}


def _format_entry(entry: LogEntry) -> str:
    fields = dict(entry.fields)
    words = [f"{entry.position:>8}", common.format_time(entry.at), entry.kind]
    if entry.kind == "durability/effect":
        words.append(fields.pop("phase"))
        words.append(common.format_key(fields.pop("key")))
        fields = {name: fields[name] for name in ("attempt", "via", "reason", "error")}
    elif entry.kind == "durability/step":
        words.append(common.format_key(fields["key"]))
        fields = {}
    return "  ".join(
        [*words, *(f"{name}={_format_value(value)}" for name, value in fields.items() if value not in (None, ""))]
    )


def _format_value(value: Any) -> str:
    return common.format_key(value) if isinstance(value, str) else msgspec.json.encode(value).decode()
