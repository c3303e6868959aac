"""`journal pause` and `journal resume`."""

from __future__ import annotations

from journal.cli import change_options
from journal.cli.arguments import AsJson, ConsumerName
from journal.cli.location import JournalPath
from journal.cli.output import print_report


def pause(
    path: JournalPath,
    name: ConsumerName,
    *,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: AsJson = False,
) -> None:
    """Stop a consumer from starting effects. Effects that are already running will finish."""
    with change_options.open_admin(path, log) as admin:
        changed = admin.pause(name, actor=actor, reason=reason)
    _report_pause(name, "paused", changed, as_json)


def resume(
    path: JournalPath,
    name: ConsumerName,
    *,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: AsJson = False,
) -> None:
    """Let a consumer run again after `journal pause`."""
    with change_options.open_admin(path, log) as admin:
        changed = admin.resume(name, actor=actor, reason=reason)
    _report_pause(name, "active", changed, as_json)


def _report_pause(name: str, state: str, changed: bool, as_json: bool) -> None:
    text = f"consumer {name!r} is {'now' if changed else 'already'} {state}"
    print_report(text, as_json, name=name, state=state, changed=changed)
