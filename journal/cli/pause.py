"""`journal pause` and `journal resume`."""

from __future__ import annotations

from typing import Annotated, Any, cast

import typer

from journal.cli import change_options, common

_Kind = Annotated[str, typer.Argument(metavar="KIND", help="The word `consumer`.")]
_Name = Annotated[str, typer.Argument(metavar="NAME", help="The consumer's name.")]


def pause(
    path: common.JournalPath,
    kind: _Kind,
    name: _Name,
    *,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Stop a consumer's effects from starting. Running ones finish."""
    name = common.parse_name(name)
    with change_options.open_admin(path, log) as admin:
        changed = admin.pause(cast("Any", kind), name, actor=actor, reason=reason)
    _report_pause(kind, name, "paused", changed, as_json)


def resume(
    path: common.JournalPath,
    kind: _Kind,
    name: _Name,
    *,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Let a consumer run again after `journal pause`."""
    name = common.parse_name(name)
    with change_options.open_admin(path, log) as admin:
        changed = admin.resume(cast("Any", kind), name, actor=actor, reason=reason)
    _report_pause(kind, name, "active", changed, as_json)


def _report_pause(kind: str, name: str, state: str, changed: bool, as_json: bool) -> None:
    text = f"{kind} {name!r} is {'now' if changed else 'already'} {state}"
    common.print_report(text, as_json, kind=kind, name=name, state=state, changed=changed)
