"""`journal store move`."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any

from journal._runtime import locations
from journal.cli import common
from journal.cli.progress import progress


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
        common.print_report(
            f"moved the journal through position {head} to {destination}",
            as_json,
            path=common.format_location(destination),
            head=int(head),
        )
