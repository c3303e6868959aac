"""`journal store release`, and the list of what the held streams lack."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import typer

from journal._ops.reports.holds import Loss, row_of
from journal.cli import change_options
from journal.cli.arguments import AsJson, parse_name
from journal.cli.location import JournalPath, shell_location
from journal.cli.output import print_report
from journal.cli.tables import print_table


def release(
    path: JournalPath,
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[STREAM]",
            help="Release these streams, whatever they lack.",
            show_default=False,
            parser=parse_name,
        ),
    ] = None,
    *,
    consumers: Annotated[
        list[str] | None,
        typer.Option("--consumer", metavar="NAME", help="Release this consumer. May be repeated.", parser=parse_name),
    ] = None,
    give_up: Annotated[
        bool,
        typer.Option(
            "--give-up",
            help="Release every stream that lacks only requests. Its effects and timers then run even if one of those "
            "requests had cancelled them.",
        ),
    ] = False,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: AsJson = False,
) -> None:
    """Release streams that are held after a restore.

    Without a name, this releases each stream whose lost requests are all back with their original IDs, order and
    content. `journal status --full` lists what is still lost.

    A stream that has lost an operator's decision, or received other events before the confirmation, is only released by
    its name. Repeat that decision or check those events first.
    """
    with change_options.open_admin(path, log) as admin:
        if give_up:
            change_options.confirm("Work that a lost request had cancelled will run. Give up the lost requests?")
        released = admin.release(names or [], consumers=consumers or [], give_up=give_up, actor=actor, reason=reason)
    text = f"released {released.count:,}. {describe_holds(released.still_held, path)}"
    print_report(text, as_json, released=released.count, held_streams=released.still_held)


def describe_holds(count: int, path: str) -> str:
    """Return a sentence on how many streams and consumers are held, and what to do next."""
    status = f"journal status {shell_location(path)}"
    if count:
        return f"Still held: {count:,}. `{status} --full` lists what they lack."
    return f"Nothing is held, so the restore has ended. `{status}` shows whether an effect is still missing."


def print_losses(losses: Iterable[Loss]) -> None:
    """Print a table of losses."""
    print_table([row_of(loss) for loss in losses])
