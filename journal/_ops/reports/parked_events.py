"""The events that an operator has parked."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import zip_longest
from typing import Final

from msgspec.structs import replace

from journal._base.codec.text import format_count, one_line, truncate
from journal._base.primitives.rows import read_each
from journal._base.storage import Store
from journal._base.support.times import to_datetime
from journal._engine.log.cursors import keeps_going
from journal._ops.reports import remedies
from journal._ops.reports.action_lists import action_of, needs_operator, unfinished_repairs
from journal._ops.reports.cursor_advice import join_paragraphs
from journal._ops.reports.cursor_facts import WAITING_NANOSECONDS_MAX, CursorFacts
from journal._ops.reports.labels import kind_label
from journal._ops.reports.waiting import FailedRetries
from journal.values.admin import CursorAction
from journal.values.problems import Problem, Remedy

_PROBLEMS: Final = {
    "park": ("parked", "An event is parked"),
    "retry": ("queued", "An event is queued to run again"),
    "failed": ("retry-failed", "The retry of a parked event has failed"),
}
"""The reason and the summary for each last action."""
_FOR_ALL: Final = {
    "retry_all": (
        "To retry the {} that were resolved, or whose retry has failed, which runs their remaining effects",
        "fixed",
    ),
    "dismiss_all": (
        (
            "To dismiss the {} that were resolved, or whose retry has failed or is blocked, "
            "which drops their remaining effects, including any undo"
        ),
        "no longer needed",
    ),
}
"""The purpose and the suggested reason of each action that covers all unfinished repairs."""
_KINDS_CHARS_MAX: Final = 200
"""Enough for a dozen kinds of effect. If keys contain names, each event can seem to have its own."""
_OVERDUE_ADVICE: Final = "It has been parked for a week or more, and blocks the deletion of newer events meanwhile."


def list_parked(facts: CursorFacts) -> tuple[CursorAction, ...]:
    """Return the public form of each parked event's last action, and mark the retries that wait for a failed one."""
    listed = {position: action_of(last) for position, last in facts.parked.items()}
    queued = [position for position, last in facts.parked.items() if last.action == "retry"]
    failed = FailedRetries(facts.store, facts.row, facts.parked if queued else {})
    for position in queued:
        listed[position] = replace(listed[position], waits_for=failed.before(position, listed[position].stream))
    return tuple(listed.values())


def find_parked(facts: CursorFacts, parked: tuple[CursorAction, ...]) -> Iterator[Problem]:
    """Yield a problem for each selected one of the `parked` events. Only the first ones get their remedies."""
    long_ago = to_datetime(facts.now - WAITING_NANOSECONDS_MAX)
    behind = Counter(last.waits_for for last in parked)
    selected = [last for last in parked if facts.selection.includes(last.stream)]
    selected.sort(key=lambda last: not needs_operator(last) and last.at > long_ago)

    def read_offers(store: Store, last: CursorAction) -> list[Remedy]:
        return list(remedies.for_parked(facts, store, last, blocks_retries=last.position in behind))

    offered = list(read_each(facts.store, read_offers, selected[: facts.selection.limit]))
    if offered and facts.selection.stream is None:
        offered[0] += _for_all(facts.name, parked)
    for last, offers in zip_longest(selected, offered):
        is_left_by_script = keeps_going(facts.row) and last.action != "retry"
        yield facts.problem(
            *_PROBLEMS[last.action],
            needs_operator=needs_operator(last) or last.at <= long_ago or is_left_by_script,
            error=last.error,
            stream=last.stream,
            op_id=last.op_id,
            position=last.position,
            key=last.key,
            since=last.at,
            behind=behind[last.position],
            advice=join_paragraphs(
                one_line(f"Requested by {last.actor}: {last.reason}"),
                f"It is blocked by the failed retry at position {last.waits_for}." if last.waits_for else None,
                _OVERDUE_ADVICE if last.at <= long_ago else None,
            ),
            remedies=tuple(offers or ()),
        )


def _for_all(name: str, parked: tuple[CursorAction, ...]) -> Iterator[Remedy]:
    """Offer to finish all the repairs that wait for an operator at once, if there are several."""
    if len(unfinished_repairs(parked, dismiss=True)) <= 1 or not any(map(needs_operator, parked)):
        return
    for action, (template, reason) in _FOR_ALL.items():
        covered = unfinished_repairs(parked, dismiss=action == "dismiss_all")
        subject = f"{format_count(len(covered), 'event')} of consumer {name!r}"
        purpose = template.format(subject)
        if kinds := sorted({kind_label(last.key) for last in covered if last.key}):
            purpose += f". They have stopped at {truncate(', '.join(kinds), _KINDS_CHARS_MAX)}"
        yield Remedy(action, purpose, {"name": name}, reason, subject=subject)
