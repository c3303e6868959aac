"""Leaves out the offers that would drop the work of an open stream, and says how to end that stream instead."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from journal._base.primitives.rows import read_each
from journal._base.storage import Reader
from journal._engine.log import open_streams
from journal._ops.reports.cursor_advice import join_paragraphs
from journal._ops.reports.labels import read_event
from journal.errors import JournalError
from journal.values.problems import Problem, Remedy

_DROPPING: Final = ("dismiss_event", "dismiss_stream", "dismiss_all", "move_cursor")


def without_refused(reader: Reader, lists: Sequence[Sequence[Problem]]) -> Sequence[Sequence[Problem]]:
    """Return some lists of problems, whose advice says how to end an open stream instead of how to drop its work."""
    names = sorted({name for problems in lists for problem in problems for name in _consumers_of(problem)})
    try:
        found = zip(names, read_each(reader, open_streams.first_run_by, names), strict=True)
        firsts = {name: stream for name, stream in found if stream}
        return [[_adapt(reader, problem, firsts) for problem in problems] for problems in lists] if firsts else lists
    except JournalError:  # A report on a damaged journal must still be shown.
        return lists


def way_out(reader: Reader, stream: str | None, dismissal: str) -> str:
    """Return some advice to dismiss an event of a stream, or what to do instead if that stream is open."""
    return _refusal(stream) if stream and open_streams.read(reader, stream) else dismissal


def _refusal(stream: str) -> str:
    return f"You can't drop this work, because {open_streams.describe(stream)}."


def _consumers_of(problem: Problem) -> set[str]:
    """Return the consumers in which a problem's remedies might drop the work of an open stream."""
    return {remedy.arguments["name"] for remedy in problem.remedies if remedy.action in _DROPPING}


def _adapt(reader: Reader, problem: Problem, firsts: dict[str, str]) -> Problem:
    refused = [_refusing_stream(reader, remedy, firsts) for remedy in problem.remedies]
    stream = next(filter(None, refused), None)
    if stream is None:
        return problem
    remedies = tuple(remedy for remedy, stream in zip(problem.remedies, refused, strict=True) if stream is None)
    return replace(problem, remedies=remedies, advice=join_paragraphs(problem.advice, _refusal(stream)))


def _refusing_stream(reader: Reader, remedy: Remedy, firsts: dict[str, str]) -> str | None:
    """Return an open stream whose work a remedy could drop. `firsts` has one for each consumer that runs any."""
    arguments = remedy.arguments
    if remedy.action not in _DROPPING or arguments["name"] not in firsts:
        return None
    event = read_event(reader, remedy.position or arguments.get("position"))
    stream = arguments.get("stream") or (event.stream if event else firsts[arguments["name"]])
    row = open_streams.read(reader, stream)
    return stream if row and row.consumer == arguments["name"] else None
