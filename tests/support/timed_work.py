"""Keeps the speed of the machine out of the tests that count round trips, commits, reads or calls."""

import pytest

NEVER_SECONDS = 3_600
"""Longer than any test may run."""

PERIODS = (
    "journal._engine.consumers.concurrent.saver.SAVE_SECONDS",
    "journal._engine.consumers.progress.cursor_rows.SAVE_SECONDS",
    "journal._engine.consumers.project.Projection._idle_seconds",
    "journal._engine.consumers.events.read_ahead.FRESH_SECONDS",
    "journal._engine.log.pacing.FRESH_SECONDS",
    "recovery.scheduling.scheduler.SLOW_SECONDS",
    "recovery.scheduling.slots.EXTRA_AFTER_SECONDS",
)
"""The library does extra work when one of these has passed, which happens more often on a slow machine."""

THROTTLES = (
    "journal._engine.consumers.concurrent.feed._SEARCH_SECONDS",
    "journal._engine.consumers.concurrent.saver._CAUGHT_UP_SAVE_SECONDS",
)
"""These combine necessary work on a fast machine. Without them, every machine does as much as the slowest one."""


@pytest.fixture
def no_timed_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn off the periodic work of the journals that are opened afterwards. Their consumers don't fire timers."""
    for name in PERIODS:
        monkeypatch.setattr(name, NEVER_SECONDS)
    for name in THROTTLES:
        monkeypatch.setattr(name, 0)
    # A longer period isn't enough here, because the first poll would still race with the consumer that starts it.
    monkeypatch.setattr("journal._engine.runtime.opening.TimerThread.start", lambda _: None)
