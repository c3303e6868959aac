"""The sections about a full disk, the mirror and the outbox."""

from __future__ import annotations

from journal._ops.reports.headline import is_outbox_overdue
from journal.admin import Status
from journal.cli.output import format_seconds
from journal.cli.sections import print_paragraph, print_section, print_text
from journal.cli.status.report import Report
from journal.cli.tables import Prose


def print_problems(report: Report, status: Status) -> None:
    """Print whatever keeps events from being stored."""
    if status.is_full:
        print_section("The journal is full")
        print_text("It doesn't accept new work. Free disk space, or raise max_size.")
    if status.mirror_problem:
        print_section("The mirror needs attention", {"Problem": Prose(status.mirror_problem)})
    if status.outbox or status.outbox_refused:
        _print_outbox(report, status)


def _print_outbox(report: Report, status: Status) -> None:
    facts = {
        "Waiting": f"{status.outbox:,}" if status.outbox else None,
        "Oldest": format_seconds(status.outbox_seconds) if status.outbox_seconds else None,
        "Refused": f"{status.outbox_refused:,}" if status.outbox_refused else None,
    }
    print_section("Outbox entries", facts)
    if status.unchecked:
        print_paragraph(
            f"Only a process with validate or authorize can append {status.unchecked:,} of them, or one that knows "
            "their event types. Start your service. "
            "If you have removed a check, call drain(replace_checks=True) there once. "
            "If no release will know a type, discard its entries with `journal store outbox discard`."
        )
    if status.outbox > status.unchecked:
        print_paragraph("Waiting entries are appended by a running consumer, or by the next recover() or drain().")
    if is_outbox_overdue(status) and not status.unchecked:
        print_paragraph("A consumer isn't running. Start it, or delete its cursor if it is no longer needed.")
    if status.outbox_refused:
        print_paragraph("To see why entries were refused:", f"journal store outbox {report.path}")
