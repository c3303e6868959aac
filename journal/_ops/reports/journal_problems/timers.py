"""The reasons why timers don't fire."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal._base.codec.text import format_count, format_duration, format_key, format_second, one_line
from journal._base.format.records import TimerRow
from journal._base.storage import Reader
from journal._base.support.sizes import SECOND_NS
from journal._engine.log import open_streams
from journal._ops.reports.journal_problems.survey import Survey, unlisted
from journal.values import Timer
from journal.values.admin import Status
from journal.values.problems import Problem, Remedy

_LATE_SECONDS_MAX: Final = 300
"""A timer that is this late needs an operator. A restart of the service takes less."""
_RELEASE: Final = Remedy("release_timers", "If the clock is right, let the held timers fire", {}, "the clock is right")

_FAILURES: Final = {
    "failing": (
        "Failing timers",
        (
            "Your service retries these timers, and will fire them once you have fixed the cause. "
            "Until then, each one blocks the later timers of its stream."
        ),
    ),
    "stale": (
        "Stale timers",
        (
            "These timers were refused, and aren't retried because their streams have changed since. Each one blocks "
            "the later timers of its stream until you cancel it. If its event should still be appended, call "
            "j.admin.fire_timer(stream, op_id, actor=..., reason=...) from your service's code instead."
        ),
    ),
    "unreadable": (
        "Unreadable timers",
        "The stored timers of these streams are corrupt. Cancel them, and then have your service set them again.",
    ),
}
"""The title and the advice for each state of a timer that has failed."""


def collect(survey: Survey) -> Iterator[Problem]:
    """Yield the problems of the timers, starting with those that can affect any stream."""
    facts, summary = survey.facts, survey.facts.timers
    if summary.has_damaged_queue:
        advice = (
            "An entry in the queue is corrupt, which means that one stream's timers can't fire. "
            f"The command that rebuilds the queue also releases any held timers. {_clock_advice(facts)}"
        )
        yield Problem("timer-queue", "The queue of timers is damaged", True, advice=advice, remedies=(_RELEASE,))
    if summary.earliest is not None and summary.late_seconds >= _LATE_SECONDS_MAX:
        yield _describe_late(facts, summary.earliest)

    held = [timer for timer in summary.blocking if timer.state == "held"]
    if summary.held:
        title = f"Held timers ({format_count(summary.held, 'stream')})"
        advice = (
            "These timers were held because they looked over a week late. As long as they do, they block the "
            f"commands of their streams. {_clock_advice(facts)}"
        )
        rows = tuple(map(_row_of, held))
        yield Problem("timer-held", title, True, summary.held, rows=rows, advice=advice, remedies=(_RELEASE,))

    undescribed = summary.failing
    for state, (title, advice) in _FAILURES.items():
        if timers := [timer for timer in summary.blocking if timer.state == state][:undescribed]:
            undescribed -= len(timers)
            yield Problem(
                "timer-failing",
                f"{title} ({len(timers):,})",
                True,
                len(timers),
                error=timers[0].error,
                rows=tuple(map(_row_of, timers)),
                advice=advice,
                remedies=tuple(map(cancellation, timers)),
            )
    yield from unlisted("timer-failing", undescribed, "failing timers", needs_operator=True)


def is_working_deadline(reader: Reader, timer: Timer | TimerRow) -> bool:
    """Return whether an open saga relies on a timer, which therefore can't be cancelled. One that has failed can."""
    return timer.state in ("pending", "held") and open_streams.read(reader, timer.stream) is not None


def cancellation(timer: Timer) -> Remedy:
    """Return the remedy that cancels a timer. It has the timer's ID, which spares a newer one with the same name."""
    names = {"stream": timer.stream, "op_id": "" if timer.state == "unreadable" else timer.op_id}
    subject = f"{f'timer {timer.name!r}' if names['op_id'] else 'the timers'} of stream {timer.stream!r}"
    purpose = f"To cancel {subject}, so that no event is appended"
    return Remedy("cancel_timer", purpose, names, "no longer needed", subject=subject)


def _describe_late(facts: Status, earliest: Timer) -> Problem:
    lateness = format_duration(int(facts.timers.late_seconds * SECOND_NS))
    rows = (_row_of(earliest),)
    if earliest.state == "held":
        advice = f"A clock that is far ahead would look the same as a timer this late. {_clock_advice(facts)}"
        title = f"All timers are held ({lateness} late)"
        return Problem("timer-late", title, True, rows=rows, advice=advice, remedies=(_RELEASE,))
    if facts.restore:
        advice = "Timers don't fire until you confirm the restore."
    else:
        advice = (
            "Check that your service is running a consumer or a projection, or calls recover() or "
            "j.admin.fire_timers(). If you have removed a reducer, validate or authorize from it, "
            "call drain(replace_checks=True) there once."
        )
    return Problem("timer-late", f"Timers are late (by {lateness})", True, rows=rows, advice=advice)


def _clock_advice(facts: Status) -> str:
    return f"Check the journal's clock, which says {format_second(facts.at)} UTC."


def _row_of(timer: Timer) -> dict[str, object]:
    row: dict[str, object] = {"stream": format_key(timer.stream)}
    if timer.state != "unreadable":
        row |= {"timer": format_key(timer.name), "due": f"{format_second(timer.at)} UTC"}
    if timer.state not in ("pending", "held"):
        row["error"] = one_line(timer.error or "")
    return row
