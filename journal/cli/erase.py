"""`journal erase`."""

from __future__ import annotations

from typing import Annotated

import typer

from journal.cli import change_options, common


def erase(
    path: common.JournalPath,
    *,
    stream: Annotated[str | None, typer.Option("--stream", metavar="NAME", help="Erase a whole stream.")] = None,
    effect: Annotated[str | None, typer.Option("--effect", metavar="KEY", help="Erase one effect or step.")] = None,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Permanently remove the content of a stream or an effect.

    Use it to delete personal data. The IDs and keys are kept to prevent effects from running again. Asks for
    confirmation on a terminal. Run `journal store vacuum` afterwards to remove the old bytes from the disk.
    """
    if (stream is None) == (effect is None):
        common.fail("pass exactly one of --stream and --effect")
    with change_options.open_admin(path, log) as admin:
        change_options.confirm(f"Permanently erase the content of {stream or effect}?")
        if stream is not None:
            count = admin.erase_stream(common.parse_name(stream), actor=actor, reason=reason)
        else:
            count = admin.erase_effect(common.parse_key(effect or ""), actor=actor, reason=reason)
    common.print_report(f"records erased: {count:,}. Now run `journal store vacuum`.", as_json, erased=count)
