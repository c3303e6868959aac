"""The events that aren't ready, because `intents` has raised `RetryAfter` for them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal._base.codec.text import format_count
from journal._base.format.stop_causes import WAITING
from journal._base.support.times import to_due_datetime
from journal._engine.consumers.repairs import resolutions
from journal._engine.log.metadata import stored_at
from journal._ops.reports import remedies
from journal._ops.reports.cursor_advice import advice_for
from journal._ops.reports.cursor_facts import CursorFacts
from journal.values import Committed
from journal.values.problems import Problem

_WAIT_ADVICE: Final = "Nothing has failed: intents has raised RetryAfter, because the event isn't ready yet."
_BLOCKING_ADVICE: Final = (
    "Because this cursor handles one event at a time, a later event has been waiting for five minutes or more. "
    "To let other streams carry on during a wait, run it as a consumer with concurrency. "
    "If the operation should have ended by now, check it with the provider."
)
_ENDLESS_ADVICE: Final = (
    "It has been polled for a week or more. Check the operation with the provider. If it will never be ready, "
    "change intents so that it stops waiting."
)


def find_polls(facts: CursorFacts) -> Iterator[Problem]:
    """Yield the wait at which the whole cursor has stopped, and one problem for all waits that only block a stream."""
    # During a pause, nothing is polled, and later events wait for the pause.
    return (problem for problem in _find_waits(facts) if problem.needs_operator or facts.pause is None)


def _find_waits(facts: CursorFacts) -> Iterator[Problem]:
    waiting = facts.waiting
    stopped_at = facts.stopped_at(facts.poll) if facts.poll else None
    if facts.poll and stopped_at:
        yield _problem(facts, stopped_at, facts.poll.not_before, count=1, behind=0, blocks_others=True)

    rows = dict(waiting.polls()) if facts.selection.stream else waiting.first_polls
    positions = [position for position in rows if not stopped_at or position != stopped_at.position]
    events = resolutions.readable_envelopes(facts.store, facts.selection.stream or facts.row.stream, positions)
    if event := next(events, None):
        row = rows[event.position]
        count, behind = (1, row.behind) if facts.selection.stream else (waiting.not_ready, waiting.behind_not_ready)
        yield _problem(facts, event, row.retry_at, count=count, behind=behind, blocks_others=False)


def _problem(
    facts: CursorFacts, event: Committed, poll_at: int, *, count: int, behind: int, blocks_others: bool
) -> Problem:
    is_endless = facts.has_stood_still_at(event)
    is_blocking = blocks_others and any(map(facts.has_lasted, _due_times_behind(facts, event)))
    advice = _ENDLESS_ADVICE if is_endless else advice_for(facts.row.kind, WAITING)
    summary = f"{format_count(count, 'event')} {'is' if count == 1 else 'are'} not ready"
    if is_blocking:
        summary, advice = "Later events are waiting behind one that isn't ready", _BLOCKING_ADVICE
    elif behind:
        summary += f", with {behind:,} more behind"
    offers = remedies.to_retry(facts, None if blocks_others else event.position, "To poll {subject} now", "ready")
    return facts.problem(
        WAITING,
        summary,
        event,
        needs_operator=is_endless or is_blocking,
        count=count,
        behind=behind,
        blocks_others=blocks_others,
        retry_at=to_due_datetime(poll_at) if poll_at else None,
        advice=f"{_WAIT_ADVICE} {advice}",
        remedies=tuple(offers) if facts.is_running else (),
    )


def _due_times_behind(facts: CursorFacts, event: Committed) -> list[int]:
    """Return since when later events have waited for one at which the whole cursor has stopped."""
    # `recover` may have stopped here before a consumer with several workers starts. The events which that consumer
    # has read have either settled, or only count from the time of their own next try.
    due_times = [at for position, at in facts.waiting.due_times().items() if position > event.position]
    return [*due_times, stored_at(facts.after_poll)] if facts.after_poll else due_times
