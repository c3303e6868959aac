"""The sections about timers that don't fire."""

from __future__ import annotations

from msgspec.structs import replace

from journal._base.support.times import to_nanoseconds
from journal._ops.reports.timer_counts import summarize
from journal._ops.reports.timers import count_unlisted, find_problems, release_command
from journal.admin import Status
from journal.cli.sections import print_facts, print_paragraph, print_section, print_text
from journal.cli.status.report import Report
from journal.cli.timers import print_cancel_commands, timer_facts


def print_problems(report: Report, status: Status) -> None:
    """Print a section for each reason why timers don't fire."""
    for problem in find_problems(status):
        print_section(problem.title)
        for timer in problem.timers:
            print_facts({"Stream": repr(timer.stream), **timer_facts(timer)})
            print()
        print_text(problem.advice)
        if problem.remedy == "release":
            print_paragraph("If the clock is right:", release_command(report.path))
        elif problem.remedy == "cancel":
            print_cancel_commands(problem.timers, report.path)
    if unlisted := count_unlisted(status.timers):
        print_paragraph(f"Failing or held timers that aren't shown: {unlisted:,}. Pass --full to see all.")


def with_all_blocking(report: Report, status: Status) -> Status:
    """Add the failing and held timers that a status has left out."""
    if not count_unlisted(status.timers):
        return status
    limit = max(status.timers.failing, status.timers.held)
    return replace(status, timers=summarize(report.store, to_nanoseconds(status.at), limit=limit))
