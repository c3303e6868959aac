"""The section about a consumer's parked events."""

from __future__ import annotations

from typing import Final

from journal._engine.consumers.repairs.resolutions import needs_resolution
from journal._ops.reports.action_lists import needs_operator
from journal._ops.reports.effect_states import UNHANDLED_STATES, state_of
from journal.admin import CursorStatus
from journal.cli.consumers import dismiss_command, retry_command
from journal.cli.effects import read_listed
from journal.cli.sections import print_facts, print_paragraph, print_section
from journal.cli.status.report import Report, format_moment, shorten
from journal.cli.status.resolutions import CHECKED
from journal.values import EffectRecord
from journal.values.admin import CursorAction

_STATES: Final = {"retry": "retry queued", "failed": "retry failed"}


def print_events(report: Report, cursor: CursorStatus) -> None:
    """Print a consumer's parked events with their commands, starting with those that need an operator."""
    print_section(f"Parked events in {cursor.name!r} ({len(cursor.parked):,})")
    for event in report.entries(sorted(cursor.parked, key=needs_operator, reverse=True)):
        facts = {
            "Event": report.describe_event(event.op_id, event.stream, event.position),
            "State": f"{_STATES.get(event.action, 'parked')} at {format_moment(event.at)}",
            "Reason": shorten(f"{event.reason} (requested by {event.actor})"),
            "Blocked": f"by the failed retry at position {event.waits_for}" if event.waits_for else None,
        }
        print_facts(facts)
        _print_commands(report, cursor, event)


def print_advice_for_all(report: Report, cursor: CursorStatus, *, is_overdue: bool) -> None:
    """Print the advice and the commands that concern a consumer's parked events in all streams."""
    if is_overdue:
        print_paragraph(
            f"An event of {cursor.name!r} has been parked for a week or more. "
            "It blocks the deletion of newer events until it runs or is dismissed."
        )
    unfinished = [event for event in cursor.parked if needs_operator(event) or event.waits_for]
    if len(unfinished) > 1 and cursor.name in report.in_outage:
        print_paragraph(
            f"To retry the {len(unfinished):,} that were resolved, or whose retry has failed or is blocked:",
            retry_command(report.path, cursor.name, None),
        )
    elif len(unfinished) > 1:
        print_paragraph(
            f"To retry or dismiss the {len(unfinished):,} that were resolved, or whose retry has failed or is blocked:",
            retry_command(report.path, cursor.name, None),
            dismiss_command(report.path, cursor.name, None),
        )


def _print_commands(report: Report, cursor: CursorStatus, event: CursorAction) -> None:
    retry = retry_command(report.path, cursor.name, event.position)
    effect = read_listed(report.admin, event.key) if event.action == "failed" and event.key is not None else None
    if effect and needs_resolution(effect.record):
        _print_resolution_needed(report, effect.record, retry)
        return

    if effect and state_of(effect) in UNHANDLED_STATES:
        show = report.command("show", effect.record.key)
        print_paragraph("Its effect failed permanently. To see how to resolve that before a retry:", show)
    elif not event.waits_for:
        print_paragraph("To retry it:", retry)

    if cursor.name in report.in_outage:
        return
    blocks_others = any(other.waits_for == event.position for other in cursor.parked)
    purpose = "To dismiss it, which unblocks the retries behind it:" if blocks_others else "To dismiss it:"
    print_paragraph(purpose, dismiss_command(report.path, cursor.name, event.position))


def _print_resolution_needed(report: Report, record: EffectRecord, retry: str) -> None:
    if record.phase == "intent":  # A retry may look it up, or repeat it safely.
        print_paragraph("To retry it:", retry)
    print_paragraph(
        "Its effect may have happened. Check with the provider before you dismiss the event. "
        "If you find out, replace --uncertain with --accepted JSON or --not-performed:",
        report.command("resolve", record.key, f"--at {record.position} --uncertain {CHECKED}"),
    )
