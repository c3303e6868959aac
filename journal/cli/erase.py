"""`journal erase`."""

from __future__ import annotations

from typing import Annotated

import typer

from journal.cli import change_options
from journal.cli.arguments import AsJson, parse_key, parse_name
from journal.cli.exits import fail
from journal.cli.location import JournalPath
from journal.cli.output import print_report


def erase(
    path: JournalPath,
    *,
    stream: Annotated[str | None, typer.Option("--stream", metavar="NAME", help="Erase a whole stream.")] = None,
    effect: Annotated[str | None, typer.Option("--effect", metavar="KEY", help="Erase one effect or `j.step`.")] = None,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: AsJson = False,
) -> None:
    """Permanently remove the content of a stream or an effect.

    The IDs and keys are kept to prevent effects from running again. Run `journal store vacuum` afterwards to remove the
    old bytes from the disk.
    """
    if (stream is None) == (effect is None):
        fail("pass exactly one of --stream and --effect")
    with change_options.open_admin(path, log) as admin:
        change_options.confirm(f"Permanently erase the content of {stream or effect}?")
        if stream is not None:
            count = admin.erase_stream(parse_name(stream), actor=actor, reason=reason)
        else:
            count = admin.erase_effect(parse_key(effect or ""), actor=actor, reason=reason)
    print_report(f"records erased: {count:,}. Now run `journal store vacuum`.", as_json, erased=count)
