"""`journal store backup`, `restore`, `move` and `confirm-restored`."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

import journal
from journal._runtime import locations
from journal.admin import UnconfirmedRestore
from journal.cli import actions, common, postgres
from journal.cli.progress import progress
from journal.values import Cursor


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
        _print_result("copied", head, destination, as_json)


def restore(
    source: Annotated[
        Any, common.location_argument("BACKUP", "The backup directory. With `--mark`, the journal's URL.")
    ],
    path: Annotated[
        Any, common.location_argument("[PATH]", "A new or empty directory, or the URL of a new or empty journal.")
    ] = None,
    *,
    mark: Annotated[
        bool,
        typer.Option("--mark", help="Copy nothing, but declare that a PostgreSQL journal was restored by other means."),
    ] = False,
    as_json: common.AsJson = False,
) -> None:
    """Restore a journal from a backup.

    The restored journal does not know which effects happened after the backup. Until you run
    `journal store confirm-restored`, it therefore only looks up an effect of which it has no record, and does not
    run it.
    """
    if mark == (path is not None):
        common.fail("a restore needs two locations; pass BACKUP and PATH, or --mark and one URL")
    if mark:
        postgres.mark_restored(source, as_json)
        return
    with common.handle_errors():
        with progress("copying", hidden=as_json):
            head = journal.restore(source, path)
        _print_result("copied", head, path, as_json)


def move(
    source: Annotated[Any, common.location_argument("SOURCE", "The journal's directory or PostgreSQL URL.")],
    destination: Annotated[
        Any, common.location_argument("DEST", "A new directory, or the URL of a new or empty journal.")
    ],
    as_json: common.AsJson = False,
) -> None:
    """Move a journal to another location. The original can then no longer be opened.

    The log is copied while the journal is in use. To finish, stop every process that uses it. If the command fails or
    is interrupted, run it again.
    """
    with common.handle_errors():
        head = locations.move(source, destination, partial(progress, hidden=as_json))
        _print_result("moved", head, destination, as_json)


def confirm_restored(
    path: common.JournalPath,
    *,
    reason: actions.OptionalReason = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show what is affected and change nothing.")] = False,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Let new effects run again after a restore or a database failover.

    The journal may have lost its latest records, so it could repeat an effect that has no `reconcile` lookup. The
    command names those effects, shows how many jobs are affected, and asks for confirmation on a terminal. Exits with 1
    if there is nothing to confirm.
    """
    with actions.open_admin(path, log, readonly=dry_run) as admin:
        restored = admin.status().restore
        if restored is None:
            common.fail("the journal has no unconfirmed restore; nothing was changed", common.EXIT_FOUND)
        for line in describe_restore(restored):
            (common.warn if as_json else common.print_line)(line)
        if dry_run:
            common.print_report("nothing was changed", as_json, **vars(restored), confirmed=False)
            return
        reason = actions.require_reason(reason)
        actions.confirm("Let effects run again?")
        if not admin.confirm_restored(actor=actor, reason=reason, expected_id=restored.id):
            common.fail("the journal was confirmed or restored again meanwhile; check it again", common.EXIT_FOUND)
    common.print_report("the restore is confirmed", as_json, **vars(restored), confirmed=True)


def describe_restore(restored: UnconfirmedRestore) -> list[str]:
    """Return the lines that show what a confirmation would release."""
    lines = [
        f"The journal is a restored copy from {common.format_time(restored.at)}, and starts no new effect until that is confirmed.",
        f"Jobs that may have lost records: {restored.jobs:,}. They look up each effect before they run it.",
        "Consumers and recover() also look up the effects of the events from before the confirmation.",
    ]
    if restored.without_lookup:
        lines.append(f"Effects without a lookup: {', '.join(restored.without_lookup)}.")
        lines.append("If one of these happened after the backup, it happens again. Check them with their providers.")
    lines.append(
        "A step whose record was lost runs again. If it returns another value, such as a random ID, an effect that "
        "is identified by that value gets a new idempotency key and happens again, even if it is idempotent or "
        "looked up by that key."
    )
    lines.append(
        "Calls outside a job, a consumer or recover(), and events and jobs from after the confirmation, are not looked "
        "up. A lost request that a client retries after the confirmation therefore runs its effects again."
    )
    return lines


def _print_result(verb: str, head: Cursor, path: Path | str, as_json: bool) -> None:
    common.print_report(
        f"{verb} the journal through position {head} to {path}",
        as_json,
        path=str(path.absolute() if isinstance(path, Path) else path),
        head=int(head),
    )
