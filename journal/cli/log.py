"""`journal log`."""

from __future__ import annotations

import contextlib
import sys
import threading
from typing import Annotated, Any

import typer

from journal._support import processes
from journal.cli import common
from journal.values import LogEntry


def log(
    path: common.JournalPath,
    after: Annotated[int, typer.Option("--after", metavar="POSITION", help="Start after this position.")] = 0,
    limit: Annotated[int | None, typer.Option("--limit", metavar="N", min=1, help="Print at most N records.")] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Print new records as they are committed, until Ctrl-C.")
    ] = False,
    as_json: common.AsJson = False,
) -> None:
    """Print the journal's raw records, oldest first."""
    if follow:
        threading.Thread(target=processes.exit_on_broken_pipe, daemon=True).start()
    normal_exits = [KeyboardInterrupt] if follow else []
    with common.open_journal(path) as j, contextlib.suppress(*normal_exits):
        while True:
            for entry in j.log(after=after, limit=limit):
                after = entry.position
                limit = None if limit is None else limit - 1
                _print_entry(entry, as_json)
            sys.stdout.flush()
            if not follow or limit == 0:
                return
            j.wait(after)


def _print_entry(entry: LogEntry, as_json: bool) -> None:
    if as_json:
        common.print_json({"position": entry.position, "kind": entry.kind, "at": entry.at, **entry.fields})
        return
    fields = dict(entry.fields)
    words = [f"{entry.position:>8}", common.format_time(entry.at), entry.kind]
    if entry.kind == "durability/effect":
        words.append(fields.pop("phase"))
        words.append(common.format_key(fields.pop("key")))
        fields = {name: fields[name] for name in ("attempt", "via", "reason", "error")}
    elif entry.kind == "durability/step":
        words.append(common.format_key(fields["key"]))
        fields = {}
    words += [f"{name}={_format_value(value)}" for name, value in fields.items() if value not in (None, "")]
    common.print_line("  ".join(words))


def _format_value(value: Any) -> str:
    return common.format_key(value) if isinstance(value, str) else common.format_json(value)
