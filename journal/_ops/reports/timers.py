"""The numbers of timers, as the command line and the web interface both show them."""

from __future__ import annotations

from journal.values.admin import TimerStatus


def describe_counts(summary: TimerStatus) -> str:
    """Return how many streams have timers in each state, or an empty string if there are none."""
    counts = {"pending": summary.pending, "failing": summary.failing, "held": summary.held}
    return ", ".join(f"{count:,} {state}" for state, count in counts.items() if count)
