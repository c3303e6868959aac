"""The button for each `Remedy`, and the page that it opens. The status alone decides which remedies there are."""

from __future__ import annotations

import hashlib
from typing import Any, Final, NamedTuple

import msgspec

from journal._ops.reports.action_lists import unfinished_repairs
from journal.admin import CursorAction, Problem, Remedy, Status
from journal.ui.fields import to_json

_VERBS: Final = {
    "retry_consumer": "Retry",
    "retry_all": "Retry",
    "park_event": "Park",
    "dismiss_event": "Dismiss",
    "dismiss_all": "Dismiss",
    "pause": "Pause",
    "resume": "Resume",
    "acknowledge": "Acknowledge",
    "acknowledge_lost": "Acknowledge the missing effects",
    "release": "Release",
    "release_timers": "Release the timers",
    "cancel_timer": "Cancel",
}
"""The actions that need nothing from the operator but a confirmation and a reason."""
_OUTCOMES: Final = {
    "accepted": "Record as done:",
    "not-performed": "Record as not done:",
    "resend": "Resend",
    "as-found": "Accept the found result for",
    "uncertain": "Record as unknown:",
    None: "Resolve",
}
_UNSENT_ROWS: Final = ("withheld", "permanent-failure")
"""The reasons of a list's missing and rejected rows."""


class Form(NamedTuple):
    """A button that opens a page. It never changes anything itself, because the list around it is updated live."""

    verb: str
    path: str
    query: dict[str, Any]


def form_for(status: Status, problem: Problem, remedy: Remedy) -> Form | None:
    """Return a remedy's form, or `None` if it needs a shell."""
    arguments = remedy.arguments
    choice = "resend" if arguments.get("resend") else remedy.outcome
    match remedy.action:
        case action if action in _VERBS:
            verb = "Release the complete streams" if action == "release" and not arguments else _VERBS[action]
            return Form(verb, "/remedy", {"remedy": fingerprint(status, problem, remedy)})
        case "describe_effect":
            return Form("Show", "/effect", {"key": to_json(arguments["key"])})
        case "effects":
            return Form("List", "/effects", {"all": 1})
        case "resolve_group" if choice or arguments.get("dry_run"):
            query = {"group": arguments["group"], "failed": 1 if arguments.get("failed") else None, "choice": choice}
            return Form("List" if arguments.get("dry_run") else _OUTCOMES[choice], "/effects", query)
        case "resolve" | "resolve_group":  # Without an outcome, a group is resolved one effect at a time.
            verb = "Resolve the first of" if "group" in arguments and problem.count > 1 else _OUTCOMES[choice]
            return Form(verb, "/effect", {"key": to_json(arguments.get("key", problem.key)), "choice": choice})
        case "dismiss_stream":
            query = {"name": arguments["name"], "stream": arguments["stream"], "action": "dismiss-stream"}
            return Form("Don't send" if problem.reason in _UNSENT_ROWS else "Dismiss", "/repair", query)
        case "move_cursor":
            verb, to = ("Delete", "delete") if arguments["to"] is None else ("Move", arguments["to"])
            query = {"name": arguments["name"], "to": to, "force": arguments.get("force")}
            return Form(f"{verb} the cursor of", "/cursor", query)
        case "confirm_restored" if arguments.get("pass_logged"):
            return Form("Pass the logged successes", "/restore", {})
    return None


def guide_for(problem: Problem) -> tuple[str, str] | None:
    """Return the title and the path of the page that has further forms for a problem, if there is one."""
    if any(remedy.action == "confirm_restored" for remedy in problem.remedies):
        return "Review the restore", "/restore"
    return ("Release by name", "/holds") if problem.reason == "held" else None


def fingerprint(status: Status, problem: Problem, remedy: Remedy) -> str:
    """Identify a remedy and the state in which it was offered, so that a form of an old page is rejected."""
    parked = [(each.position, each.at) for each in parked_events(status, remedy)]
    # A remedy without arguments applies to all that its problem counts, which must not have grown.
    scope = remedy.arguments or problem.count
    # The retry of a whole consumer has the same arguments, whichever event or provider it was offered for.
    state = (remedy.action, scope, remedy.position, remedy.subject, remedy.outcome, problem.provider, parked)
    return hashlib.sha256(msgspec.json.encode(state)).hexdigest()[:32]


def parked_events(status: Status, remedy: Remedy) -> list[CursorAction]:
    """Return the last action on each parked event that a remedy retries or dismisses."""
    parked = (
        each for cursor in status.cursors if cursor.name == remedy.arguments.get("name") for each in cursor.parked
    )
    if remedy.action in ("retry_all", "dismiss_all"):
        return unfinished_repairs(parked, dismiss=remedy.action == "dismiss_all")
    return [each for each in parked if each.position == remedy.arguments.get("position")]
