"""The shell command for each `Remedy`. The command line prints all of them, and the pages those without a form."""

from __future__ import annotations

import json
import shlex
from typing import Any, Final

from journal._base.codec.text import shell_word
from journal.values.problems import Remedy

_AT: Final = "--at {plain}"
_GROUP: Final = {
    "group": "--group {plain}",
    "through": "--through {plain}",
    "failed": "--all --failed",
    "resend": "--resend",
    "dry_run": "--dry-run",
}
_COMMANDS: Final[dict[str, tuple[str, dict[str, str]]]] = {
    "retry_consumer": ("retry {path}", {"name": "{quoted}", "position": "{plain}"}),
    "park_event": ("park {path}", {"name": "{quoted}", "position": "{plain}", "force": "--force"}),
    "dismiss_event": ("dismiss {path}", {"name": "{quoted}", "position": "{plain}"}),
    "dismiss_stream": ("dismiss {path}", {"name": "{quoted}", "stream": "--stream={quoted}", "dry_run": "--dry-run"}),
    "resend_stream": (
        "retry {path}",
        {"name": "{quoted}", "stream": "--stream={quoted} --resend", "dry_run": "--dry-run"},
    ),
    "retry_all": ("retry {path}", {"name": "{quoted} --all"}),
    "dismiss_all": ("dismiss {path}", {"name": "{quoted} --all"}),
    "pause": ("pause {path}", {"name": "{quoted}"}),
    "resume": ("resume {path}", {"name": "{quoted}"}),
    "move_cursor": (
        "cursor {path}",
        {
            "name": "{quoted}",
            "to": "--to {plain}",
            "expected_position": _AT,
            "force": "--force",
            "dry_run": "--dry-run",
        },
    ),
    "describe_effect": ("show {path}", {"key": "{quoted}"}),
    "effects": ("effects {path}", {}),
    "resolve": ("resolve {path}", {"key": "{quoted}", "expected_position": _AT, "resend": "--resend"}),
    "resolve_group": ("resolve {path}", _GROUP),
    "acknowledge": ("effects acknowledge {path}", {"key": "{quoted}", "expected_position": _AT}),
    "acknowledge_lost": ("effects acknowledge {path} --lost", {}),
    "retire_owner": ("store owners retire {path}", {"owner": "{plain}"}),
    "confirm_restored": ("store confirm-restored {path}", {"logs": "--logs {plain}", "pass_logged": "--pass-logged"}),
    "release": ("store release {path}", {"streams": "{quoted}", "consumers": "--consumer={quoted}"}),
    "erase_stream": ("erase {path}", {"stream": "--stream={quoted}"}),
    "erase_effect": ("erase {path}", {"key": "--effect={quoted}"}),
    "release_timers": ("release-timers {path}", {}),
    "cancel_timer": ("cancel-timer {path}", {"stream": "{quoted}", "op_id": "{quoted}"}),
    "outbox": ("store outbox {path}", {}),
    "migrate": ("store migrate {path}", {}),
}
"""Each action's command, and how it takes each argument. Whatever a user may have named has to be `{quoted}`."""


def command_for(remedy: Remedy, location: str) -> str:
    """Return the command line that applies a remedy, given the journal's location as a shell word."""
    command, forms = _COMMANDS[remedy.action]
    words = ["journal", command.format(path=location)]
    for name, form in forms.items():
        words += [form.format(plain=value, quoted=_quote(value)) for value in _values_of(remedy.arguments.get(name))]
    if remedy.arguments.get("to", 0) is None:
        words.insert(3, "--delete")
    if remedy.outcome:
        words.append(_outcome_options(remedy))
    asks_for_reason = remedy.action == "resolve" and remedy.outcome is None
    if remedy.reason and not asks_for_reason:
        words += ["--reason", shlex.quote(remedy.reason)]
    return " ".join(words)


def _values_of(argument: Any) -> list[Any]:
    """Return a value for each time that a command needs an argument. A flag that isn't set doesn't have any."""
    if argument is None or argument is False or argument == "":
        return []
    return argument if isinstance(argument, list) else [argument]


def _quote(value: Any) -> str:
    return shell_word(value) if isinstance(value, str | tuple) else str(value)


def _outcome_options(remedy: Remedy) -> str:
    option = f"--{remedy.outcome}"
    if remedy.outcome == "accepted":
        option += f" {shlex.quote(json.dumps(remedy.arguments.get('result')))}"
    needs_all = remedy.action == "resolve_group" and not remedy.arguments.get("failed")
    return f"--all {option}" if needs_all else option
