"""`journal effects`."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from journal import EffectRecord
from journal.cli import common

_HINTS = {
    "unfinished": "run recovery, call each effect again, or use `journal resolve` (exit status 1)",
    "uncertain": "these are not retried; check with the recipient and record the outcome with `journal resolve`",
}
_CELL_CHARS_MAX = 100
"""The maximum cell width. It fits a `Committed.effect_key` with a UUID, which has about 70 characters."""
_COLUMNS = ("key", "phase", "attempts", "last", "via", "reason", "position")


def effects(
    path: common.JournalPath,
    *,
    unfinished: Annotated[
        bool, typer.Option("--unfinished", help="Show only effects in the intent or failed phase.")
    ] = False,
    uncertain: Annotated[
        bool, typer.Option("--uncertain", help="Show only effects with an uncertain outcome.")
    ] = False,
    prefix: Annotated[
        str | None,
        typer.Option("--prefix", metavar="KEY", help="Show only keys with this prefix (a JSON array for tuple keys)."),
    ] = None,
    after: Annotated[str | None, typer.Option("--after", metavar="KEY", help="Start after this key.")] = None,
    limit: Annotated[int | None, typer.Option("--limit", metavar="N", min=1, help="Print at most N effects.")] = None,
    as_json: common.AsJson = False,
) -> None:
    """List effects and their phases, ordered by key.

    With `--unfinished`, exits with 1 if there are any. For a health check, use `journal status`.
    """
    if unfinished and uncertain:
        common.fail("pass only one of --unfinished and --uncertain")
    if unfinished and (after is not None or limit is not None):
        common.fail("--unfinished cannot be combined with --after or --limit")
    with common.open_journal(path) as j:
        prefix_key = common.parse_prefix(j, prefix)
        after_key = None if after is None else common.parse_key(after)
        if unfinished:
            records = iter(j.unfinished(prefix=prefix_key))
        else:
            records = j.effects(
                phase="uncertain" if uncertain else None, prefix=prefix_key, after=after_key, limit=limit
            )
        count = 0
        if as_json:
            for record in records:
                count += 1
                common.print_json(record)
        else:
            rows: list[tuple[object, ...]] = []
            try:
                rows.extend(map(_format_row, records))
            finally:  # Print the readable effects before reporting a corrupt one.
                common.print_rows(rows, _COLUMNS)
            count = len(rows)
    category = "unfinished" if unfinished else "uncertain" if uncertain else ""
    if count and category and not as_json and sys.stderr.isatty():
        common.warn(f"{count:,} {category}: {_HINTS[category]}")
    if unfinished and count:
        raise typer.Exit(common.EXIT_FOUND)


def _truncate(text: str) -> str:
    text = common.escape(text)
    return text if len(text) <= _CELL_CHARS_MAX else text[: _CELL_CHARS_MAX - 1] + "…"


def _format_row(record: EffectRecord) -> tuple[object, ...]:
    return (
        _truncate(common.format_key(record.key)),
        record.phase,
        record.attempts,
        common.format_time(record.last_at) if record.last_at else None,  # A corrupt record has no time.
        record.via,
        record.reason and _truncate(record.reason),
        record.position,
    )
