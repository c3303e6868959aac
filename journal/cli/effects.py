"""`journal effects`."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from functools import partial
from typing import Annotated

import typer

from journal import EffectRecord
from journal.admin import Admin, Duplicate
from journal.cli import actions, common

_HINTS = {
    "unfinished": "run recovery, call each effect again, or use `journal resolve` (exit status 1)",
    "uncertain": "these are not retried; check with the provider and record the outcome with `journal resolve`",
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
    duplicates: Annotated[
        bool, typer.Option("--duplicates", help="List the at-most-once effects that are known to have run twice.")
    ] = False,
    prefix: Annotated[
        str | None,
        typer.Option("--prefix", metavar="KEY", help="Show only keys with this prefix (a JSON array for tuple keys)."),
    ] = None,
    after: Annotated[str | None, typer.Option("--after", metavar="KEY", help="Start after this key.")] = None,
    limit: Annotated[int | None, typer.Option("--limit", metavar="N", min=1, help="Print at most N effects.")] = None,
    as_json: common.AsJson = False,
) -> None:
    """List effects and their states, ordered by key.

    With `--unfinished` or `--duplicates`, exits with 1 if there are any. For a health check, use `journal status`. Once
    you have dealt with an effect that happened twice, run `journal effects acknowledge`.
    """
    if unfinished + uncertain + duplicates > 1:
        common.fail("pass only one of --unfinished, --uncertain and --duplicates")
    if duplicates:
        if (prefix, after, limit) != (None, None, None):
            common.fail("--duplicates cannot be combined with --prefix, --after or --limit")
        _duplicates(path, as_json)
        return
    if unfinished and (after is not None or limit is not None):
        common.fail("--unfinished cannot be combined with --after or --limit")
    category = "unfinished" if unfinished else "uncertain" if uncertain else ""
    with common.open_journal(path) as j:
        prefix_key = common.parse_prefix(j, prefix)
        after_key = None if after is None else common.parse_key(after)
        if unfinished:
            records: Iterable[EffectRecord] = j.unfinished(prefix=prefix_key)
        else:
            records = j.effects(
                phase="uncertain" if uncertain else None, prefix=prefix_key, after=after_key, limit=limit
            )
        common.print_list(records, partial(_print_records, category=category), as_json)
    if unfinished and records:
        raise typer.Exit(common.EXIT_FOUND)


def _print_records(records: Iterable[EffectRecord], category: str) -> None:
    rows = list(map(_format_row, records))
    common.print_rows(rows, _COLUMNS)
    if rows and category and sys.stderr.isatty():
        common.warn(f"{len(rows):,} {category}: {_HINTS[category]}")


def _duplicates(path: common.JournalPath, as_json: bool) -> None:
    with common.open_journal(path) as j:
        found = Admin(j).duplicates()
    common.print_list(found, print_duplicates, as_json)
    if found:
        raise typer.Exit(common.EXIT_FOUND)


def print_duplicates(found: list[Duplicate]) -> None:
    """Print a table of known duplicates, with the result that arrived late and the one that was recorded."""
    rows = [
        (
            common.format_key(each.effect.record.key),
            common.format_time(each.at),
            each.position,
            common.format_json(each.proof),
            common.format_json(each.effect.record.proof) or f"({each.effect.record.phase})",
        )
        for each in found
    ]
    common.print_rows(rows, ("key", "at", "position", "earlier result", "recorded result"))


def acknowledge(
    path: common.JournalPath,
    key: Annotated[str, typer.Argument(metavar="KEY", help="A key from `journal effects --duplicates`.")],
    *,
    reason: actions.Reason,
    position: Annotated[
        int | None, typer.Option("--at", metavar="POSITION", help="Acknowledge only the duplicate at this position.")
    ] = None,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Record that you have dealt with an effect that happened twice, for example by a refund.

    It is then no longer reported. Exits with 1 if the effect is not known to have happened twice.
    """
    parsed = common.parse_key(key)
    text = common.format_key(parsed)
    with actions.open_admin(path, log) as admin:
        if not admin.acknowledge(parsed, actor=actor, reason=reason, expected_position=position):
            common.fail(f"{text} has no such duplicate; see `journal effects --duplicates`", common.EXIT_FOUND)
    common.print_report(f"the duplicate of {text} was acknowledged", as_json, key=parsed)


def _truncate(text: str) -> str:
    text = common.escape(text)
    return text if len(text) <= _CELL_CHARS_MAX else text[: _CELL_CHARS_MAX - 1] + "…"


def _format_row(record: EffectRecord) -> tuple[object, ...]:
    return (
        _truncate(common.format_key(record.key)),
        record.phase,
        record.attempts,
        common.format_time(record.last_at),
        record.via,
        record.reason and _truncate(record.reason),
        record.position,
    )
