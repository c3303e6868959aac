"""What is wrong with the timers, and what to do about it. The command line and the web interface both show this."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

from journal._base.codec.text import format_count, format_duration, format_second, shell_word
from journal._base.support.sizes import SECOND_NS
from journal.values import Timer
from journal.values.admin import Status, TimerStatus

_LATE_SECONDS_MAX: Final = 300
"""A timer that is this late needs an operator. A restart of the service takes less."""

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


class TimerProblem(NamedTuple):
    """A reason why timers don't fire, with some of those timers, and the command that can end it."""

    state: str
    title: str
    advice: str
    timers: list[Timer]
    remedy: Literal["cancel", "release"] | None


def is_late(summary: TimerStatus) -> bool:
    """Return whether the earliest timer is late enough to need an operator. It may be holding all others."""
    return summary.late_seconds >= _LATE_SECONDS_MAX


def find_problems(status: Status) -> Iterator[TimerProblem]:
    """Yield the problems of the timers, starting with those that can affect any stream."""
    summary = status.timers
    if summary.has_damaged_queue:
        advice = (
            "A row of the queue is corrupt, which means that one stream's timers can't fire. "
            f"The command that rebuilds the queue also releases any held timers. {_clock_advice(status)}"
        )
        yield TimerProblem("corrupt", "The queue of timers is damaged", advice, [], "release")
    if summary.earliest is not None and is_late(summary):
        yield _late_problem(status, summary.earliest)
    if summary.held:
        title = f"Held timers ({format_count(summary.held, 'stream')})"
        advice = (
            "These timers were held because they looked over a week late. As long as they do, they block the "
            f"commands of their streams. {_clock_advice(status)}"
        )
        yield TimerProblem("held", title, advice, _in_state(summary, "held"), "release")
    for state, (title, advice) in _FAILURES.items():
        if timers := _in_state(summary, state):
            yield TimerProblem(state, title, advice, timers, "cancel")


def _in_state(summary: TimerStatus, state: str) -> list[Timer]:
    return [timer for timer in summary.blocking if timer.state == state]


def _late_problem(status: Status, earliest: Timer) -> TimerProblem:
    lateness = format_duration(int(status.timers.late_seconds * SECOND_NS))
    if earliest.state == "held":
        advice = f"A clock that is far ahead would look the same as a timer this late. {_clock_advice(status)}"
        return TimerProblem("held", f"All timers are held ({lateness} late)", advice, [earliest], "release")
    if status.restore_unconfirmed:
        advice = "Timers don't fire until you confirm the restore."
    else:
        advice = (
            "Check that your service is running a consumer or a projection, or calls recover() or "
            "j.admin.fire_timers(). If you have removed a reducer, validate or authorize from it, "
            "call drain(replace_checks=True) there once."
        )
    return TimerProblem("late", f"Timers are late (by {lateness})", advice, [earliest], None)


def _clock_advice(status: Status) -> str:
    return f"Check the journal's clock, which says {format_second(status.at)} UTC."


def describe_counts(summary: TimerStatus) -> str:
    """Return how many streams have timers in each state, or an empty string if there are none."""
    counts = {"pending": summary.pending, "failing": summary.failing, "held": summary.held}
    return ", ".join(f"{count:,} {state}" for state, count in counts.items() if count)


def count_unlisted(summary: TimerStatus) -> int:
    """Return the number of failing or held streams whose timers the summary leaves out."""
    return max(summary.failing + summary.held - len(summary.blocking), 0)


def release_command(location: str) -> str:
    """Return the command that releases the held timers, given the journal's location as a shell word."""
    return f"journal release-timers {location} --reason 'the clock is right'"


def cancel_command(location: str, timer: Timer) -> str:
    """Return the command that cancels a timer. It has the timer's ID, which spares a newer one with the same name."""
    names = [timer.stream] if timer.state == "unreadable" else [timer.stream, timer.op_id]
    arguments = " ".join(map(shell_word, names))
    return f"journal cancel-timer {location} {arguments} --reason 'no longer needed'"
