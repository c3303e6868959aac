"""The form for each `Remedy`, and the action behind it. The status alone decides which remedies there are."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from journal.admin import CursorAction, Problem, Remedy, Status
from journal.ui.fields import to_json

_BUTTONS: Final = {
    "retry_consumer": "Retry",
    "park_event": "Park",
    "dismiss_event": "Dismiss event",
    "pause": "Pause",
    "resume": "Resume",
    "acknowledge": "Acknowledge",
    "acknowledge_lost": "Acknowledge all",
    "release": "Release",
    "release_timers": "Release timers",
    "cancel_timer": "Cancel timer",
}
"""The methods of `Admin` that need nothing from the operator but a reason."""


class Form(msgspec.Struct, frozen=True):
    """A form that applies a remedy, if it has a `fingerprint`, or else opens the page that does."""

    button: str
    path: str
    query: dict[str, Any]
    fingerprint: str = ""


def form_for(status: Status, stream: str | None, problem: Problem, remedy: Remedy) -> Form | None:
    """Return a remedy's form, or `None` if it needs a shell. `stream` is the one by which the list was filtered."""
    if button := _BUTTONS.get(remedy.action):
        query = {"name": problem.consumer, "stream": stream}
        return Form(button, "/remedy", query, fingerprint(status, problem, remedy))
    return _leading_form(remedy)


def forms_of(status: Status, stream: str | None, problems: Iterable[Problem]) -> Iterator[tuple[Form, Remedy]]:
    """Yield each form of some problems, with its remedy."""
    for problem in problems:
        for remedy in problem.remedies:
            if form := form_for(status, stream, problem, remedy):
                yield form, remedy


def _leading_form(remedy: Remedy) -> Form | None:
    """Return the form for a remedy that has a preview, or for which the operator has to enter or select something."""
    arguments = remedy.arguments
    choice = "resend" if arguments.get("resend") else remedy.outcome
    form = None
    match remedy.action:
        case "describe_effect":
            form = Form("Show the effect", "/effect", {"key": to_json(arguments["key"])})
        case "effects":
            form = Form("List all effects", "/effects", {"all": 1})
        case "resolve":
            form = Form("Resolve…", "/effect", {"key": to_json(arguments["key"]), "choice": choice})
        case "resolve_group":
            query = {"group": arguments["group"], "failed": 1 if arguments.get("failed") else None, "choice": choice}
            form = Form("List the effects" if arguments.get("dry_run") else "Resolve the group…", "/effects", query)
        case "dismiss_stream" | "resend_stream":
            action = remedy.action.replace("_", "-")
            query = {"name": arguments["name"], "stream": arguments["stream"], "action": action}
            form = Form("Preview", "/repair", query)
        case "move_cursor":
            to = "delete" if arguments["to"] is None else arguments["to"]
            form = Form("Preview", "/cursor", {"name": arguments["name"], "to": to, "force": arguments.get("force")})
        case "confirm_restored" if arguments.get("pass_logged"):
            form = Form("Pass the logged successes…", "/restore", {})
    return form


def guide_for(problem: Problem) -> tuple[str, str] | None:
    """Return the title and the path of the page that explains a problem's remedies at length, if there is one."""
    actions = {remedy.action for remedy in problem.remedies}
    if "confirm_restored" in actions:
        return "Review the restore", "/restore"
    return ("Review the holds", "/holds") if "release" in actions else None


def fingerprint(status: Status, problem: Problem, remedy: Remedy) -> str:
    """Identify a remedy and the state in which it was offered, so that a form of an old page is rejected."""
    parked = parked_event(status, remedy)
    # A remedy without arguments applies to all that its problem counts, which must not have grown.
    state = (remedy.action, remedy.arguments or problem.count, parked and parked.at)
    return hashlib.sha256(msgspec.json.encode(state)).hexdigest()[:32]


def parked_event(status: Status, remedy: Remedy) -> CursorAction | None:
    """Return the last action on the parked event that a remedy retries or dismisses, if it does."""
    name, position = remedy.arguments.get("name"), remedy.arguments.get("position")
    parked = (each for cursor in status.cursors if cursor.name == name for each in cursor.parked)
    return next((each for each in parked if each.position == position), None) if position else None
