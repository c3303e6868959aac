"""A list's problems: the rows that `run_rows` would report, grouped by their state, with the remedy for that state."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from typing import Final

from journal._base.codec.keys import decode_key, encode_key
from journal._base.codec.text import format_count, format_key, one_line, truncate
from journal._base.format.packing import digest
from journal._base.format.records import UNCERTAIN
from journal._base.format.stop_causes import WAITING, WITHHELD
from journal._base.primitives.rows import rehearse
from journal._base.storage import Store
from journal._engine.consumers.repairs.set_aside import find_set_aside
from journal._engine.effects import ledger
from journal._ops.reports import leftovers, remedies
from journal._ops.reports.causes import silent_owner
from journal._ops.reports.cursor_facts import CursorFacts
from journal._ops.reports.journal_problems.survey import omitted
from journal._ops.reports.rows import describe_action, describe_rows
from journal.values.problems import Problem, Remedy
from journal.values.rows import DISMISSIBLE, IN_DOUBT_WARNING, REMEDIES, LeftRow, RowState

_READ_MAX: Final = 1_000
"""The unsettled versions that a status reads, and the failed ones. A run that has just begun may have a million."""
_ERROR_CHARS_MAX: Final = 300
"""Enough for a provider's reason, in a table."""
_REASONS: Final[dict[RowState, str]] = {
    "waiting": WAITING,
    "missing": WITHHELD,
    "rejected": "permanent-failure",
    "changed": "conflict",
    "uncertain": "uncertain",
    "parked": "parked",
    "stuck": "error",
}
_RUNNING_ADVICE: Final = "The script is running now."


def find_rows(facts: CursorFacts) -> Iterator[Problem]:
    """Yield a problem for each state among a list's selected rows."""
    selection = facts.selection
    limit = max(selection.limit, _READ_MAX)
    passed = facts.survey.indexes[facts.name].passed
    events = leftovers.read_unsettled(facts.store, facts.name, facts.row)
    pending = list(
        islice((each for each in events if each.position not in passed and selection.includes(each.stream)), limit)
    )
    is_cut = len(pending) == limit
    if is_cut:  # The first row that needs an operator must count, however many others wait before it.
        later = {facts.waiting.saved.first_stuck, *facts.waiting.first_failures} - passed
        pending += facts.read_events(each for each in later if each > pending[-1].position)
    left = [each for each in leftovers.find_left(facts.with_limit(limit), pending) if selection.includes(each.stream)]

    by_state = defaultdict(list)
    for row in describe_rows(facts.survey.indexes, facts.name, left, facts.store):
        by_state[row.state].append(row)
    for state, rows in by_state.items():
        yield _problem(facts, state, rows, is_cut=is_cut)


def _problem(facts: CursorFacts, state: RowState, rows: list[LeftRow], *, is_cut: bool) -> Problem:
    listed = rows[: facts.selection.limit]
    rehearse(facts.store, lambda store, row: list(_offers(facts, store, row)), listed)
    advice = _RUNNING_ADVICE if state == "waiting" and facts.is_running else f"{REMEDIES[state]}."
    offers = [remedy for row in listed for remedy in _offers(facts, facts.store, row)]
    if state == "rejected" and len(rows) > 1:
        offers[:0] = remedies.to_resend_groups(facts.store, facts.survey.indexes, facts.name, "row")
    return facts.problem(
        _REASONS[state],
        f"{'At least ' if is_cut else ''}{format_count(len(rows), f'{state} row')}",
        needs_operator=any(row.needs_operator for row in rows),
        count=len(rows),
        is_lower_bound=is_cut,
        error=rows[0].error if len({row.error for row in rows}) == 1 else None,
        stream=rows[0].id,
        rows=tuple(_table_row(row) for row in listed),
        advice="\n".join([*omitted(len(rows) - len(listed)), advice]),
        remedies=tuple(offers),
    )


def _table_row(row: LeftRow) -> dict[str, object]:
    effect = "-" if row.key is None else format_key(row.key)
    notes = [IN_DOUBT_WARNING] if row.state in DISMISSIBLE and row.may_have_happened else []
    notes += [truncate(one_line(row.error), _ERROR_CHARS_MAX)] if row.error else []
    return {"row": row.id, "effect": effect, "error": ". ".join(notes) or "-"}


def _offers(facts: CursorFacts, store: Store, row: LeftRow) -> Iterator[Remedy]:
    """Yield the commands for a row's remedy. A change to the list itself, such as a correction, has none."""
    indexes = facts.survey.indexes
    decision = find_set_aside(indexes, facts.name, row.id, row.position + 1, store) if row.id else None
    if row.state == "parked":
        yield _to_dismiss(facts, row, "If {subject} was done by hand", "done by hand")
        purpose = "If {subject} wasn't done by hand, let the next run retry it"
        purpose += f", although it was {describe_action(decision)}" if decision else ""
        yield from remedies.to_revive(store, indexes, facts.name, row.position, purpose)
        return
    if row.state in DISMISSIBLE and row.id and not row.may_have_happened:
        yield _to_dismiss(facts, row, "If you don't want to send {subject}", "not wanted")
    state = None if row.key is None else ledger.read_effect(store, encode_key(row.key))
    if state is None or row.state in ("waiting", "missing"):
        return
    if row.state == "uncertain":
        # The cursor has passed a continued effect, so a resolution alone would only park the row.
        yield from remedies.for_attempt(
            store, indexes, state, may_resend=ledger.is_continued(state.record) and not decision
        )
    elif state.record.phase is UNCERTAIN and state.record.stream_hash == digest(row.id.encode()):
        # Its outcome was recorded as unknown, so an edit can't take over its key.
        yield from remedies.for_attempt(store, indexes, state)
        yield _to_dismiss(facts, row, "If you can't find out whether {subject} was sent", "outcome unknown")
    elif silent_owner(store, state.record):
        yield remedies.to_retire(f"{state.record.owner:016x}")
    else:
        yield remedies.to_show(decode_key(state.record.key))


def _to_dismiss(facts: CursorFacts, row: LeftRow, condition: str, reason: str) -> Remedy:
    purpose = f"{condition}, dismiss it along with any later edits"
    return Remedy("dismiss_stream", purpose, {"name": facts.name, "stream": row.id}, reason, position=row.position)
