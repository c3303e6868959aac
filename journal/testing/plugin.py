"""Fixtures that pytest loads automatically when this package is installed.

The wheel installs this file as the top-level module `_effect_journal_pytest`. It imports `journal` only when a fixture
is used, so it cannot slow down or break other test runs, even in a project that has its own module of that name.
"""
# ruff: noqa: PLC0415 - see above

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from journal import App, Journal
    from journal.testing.clock import ManualClock
    from journal.testing.provider import FakeProvider


@pytest.fixture
def memory_journal() -> Iterator[Journal]:
    """Provide an open, empty `Journal` that is deleted after the test.

    If you need to pass options, call `journal.open(":memory:", ...)` yourself instead.
    """
    import journal
    from journal.testing.memory import temporary_directory

    with temporary_directory() as directory, journal.open(directory / "journal") as j:
        yield j


@pytest.fixture
def fake_provider() -> FakeProvider:
    """Provide a `FakeProvider`: a fake provider that counts how often each effect was performed."""
    from journal.testing.provider import FakeProvider

    return FakeProvider()


@pytest.fixture
def isolate_app() -> Iterator[Callable[..., ManualClock]]:
    """Provide a function that gives an `App` an empty journal and a test clock until the test ends.

    Write `clock = isolate_app(app)`. The result is a `ManualClock`, which you can pass to `fast_forward`. Keyword
    arguments replace options of the `App`. `concurrency` defaults to 1, so that `App.recover` runs plain handlers in
    the test's thread.

    Each handler is run a second time before its job ends, as if after a crash. If that run takes another path, the
    job is parked, so that the test finds the mistake. Code outside effects and steps therefore runs twice. Pass
    `replay=False` to turn this off.
    """
    from journal.testing.clock import ManualClock
    from journal.testing.memory import temporary_directory

    with contextlib.ExitStack() as stack:

        def isolate(
            app: App, *, clock: ManualClock | None = None, concurrency: int = 1, replay: bool = True, **options: Any
        ) -> ManualClock:
            clock = clock or ManualClock()
            location = stack.enter_context(temporary_directory()) / "journal"
            stack.enter_context(app.override(location, clock=clock, concurrency=concurrency, replay=replay, **options))
            return clock

        yield isolate
