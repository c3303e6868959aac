"""Prints a list of problems, each with its facts, its advice and a command for each remedy."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import groupby
from typing import Final

from journal._base.codec.text import format_count, format_second, one_line, quote
from journal._base.storage import Reader
from journal._ops.reports import labels
from journal._ops.reports.remedy_commands import command_for
from journal.admin import Problem, Remedy
from journal.cli.sections import Facts, print_paragraph, print_section, print_wrapped
from journal.cli.tables import INDENT, Prose, Row, print_table

_STEP: Final = re.compile(r"(\d+\. )(.*)")


class Printer:
    """Prints problems without repeating any advice or command. `location` is the journal's, as a shell word."""

    def __init__(self, reader: Reader, location: str) -> None:
        """Start a report in which nothing has been printed yet."""
        self._reader = reader
        self._location = location
        self._printed: set[str] = set()

    def print_problems(self, problems: Sequence[Problem], limit: int | None) -> None:
        """Print up to `limit` problems of each kind, and say how many were left out."""
        totals = Counter(problem.reason for problem in problems)
        seen: Counter[str] = Counter()
        for problem in problems:
            seen[problem.reason] += 1
            if limit is None or seen[problem.reason] <= limit:
                self._print_problem(problem)
            if seen[problem.reason] == limit:
                print_omitted(totals[problem.reason] - limit)

    def print_remedies(self, remedies: Iterable[Remedy]) -> None:
        """Print the command for each remedy below its purpose."""
        for purpose, similar in groupby(remedies, _introduce):
            if commands := self._take_new(command_for(remedy, self._location) for remedy in similar):
                print_paragraph(purpose, *commands)

    def _print_problem(self, problem: Problem) -> None:
        subject = "" if problem.consumer is None else f"Consumer {problem.consumer!r}: "
        print_section(subject + problem.summary, self._facts(problem))
        if problem.rows:
            print()
            print_table([_with_prose(row) for row in problem.rows])
        for paragraph in self._take_new(problem.advice.splitlines()):
            if step := _STEP.fullmatch(paragraph):
                print_wrapped(step[2], INDENT + step[1])
            else:
                print_paragraph(paragraph)
        self.print_remedies(problem.remedies)

    def _take_new(self, lines: Iterable[str]) -> list[str]:
        new = [line for line in dict.fromkeys(lines) if line not in self._printed]
        self._printed.update(new)
        return new

    def _facts(self, problem: Problem) -> Facts:
        columns = problem.rows[0] if problem.rows else {}
        key = None if "effect" in columns else problem.key
        return {
            "Provider": problem.provider and repr(problem.provider),
            "Event": self._describe_event(problem),
            "Effect": None if key is None else labels.effect_label(self._reader, key),
            "Group": problem.group,
            "Error": Prose(one_line(problem.error or "")),
            "Outcome": "the effect may have happened" if problem.may_have_happened else None,
            "Behind": format_count(problem.behind, "later event") if problem.behind else None,
            "Blocks": "other streams too" if problem.blocks_others else None,
            "Since": _format_moment(problem.since),
            "Tries": f"{problem.attempts:,}" if problem.attempts else None,
            "Next try": _format_moment(problem.retry_at),
            "Process": problem.worker,
        }

    def _describe_event(self, problem: Problem) -> str | None:
        if not problem.position:
            return None
        name = labels.event_label(self._reader, problem.position) or quote(problem.op_id or "")
        return f"{name} in stream {quote(problem.stream or '')} (position {problem.position})"


def print_omitted(count: int) -> None:
    """Say how many of a list's items were left out, if any."""
    if count > 0:
        print_paragraph(f"... and {count:,} more; pass --full to see all")


def _introduce(remedy: Remedy) -> str:
    has_null = remedy.outcome == "accepted" and "result" not in remedy.arguments
    return (
        f"{remedy.purpose} (replace null with the result's JSON if your code uses it):"
        if has_null
        else f"{remedy.purpose}:"
    )


def _with_prose(row: Row) -> Row:
    """Let a row's error continue on the next line. Its other cells are names, which have to stay in one piece."""
    return {column: Prose(cell) if column == "error" else cell for column, cell in row.items()}


def _format_moment(moment: datetime | None) -> str | None:
    return None if moment is None else f"{format_second(moment)} UTC"
