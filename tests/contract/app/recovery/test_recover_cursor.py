"""The cursor of `recover` and the inputs of jobs."""

import contextlib
from pathlib import Path

import pytest

from journal import App, NotPerformed
from tests.contract.recovery.payouts import MANY, Payouts
from tests.support.stubs import raising


@pytest.fixture(autouse=True)
def short_distance(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._core.consumers.progress.positions.SKIP_RECORDS", MANY)


@pytest.mark.parametrize("limit", [None, 10])
def test_cursor_passes_the_inputs_of_jobs_only_after_the_events_before_them(path: Path, limit: int | None) -> None:
    with contextlib.closing(App(path)) as app:

        @app.handler
        def export(day: int) -> None:
            pass

        payouts = Payouts(app.journal)
        payouts.sell("ann")
        export.submit(1, id="monday")
        last_job = int(app.journal.head())
        payouts.during["ann"] = raising(NotPerformed("the bank is down"))
        assert payouts.recover(0, limit=limit) == 0

        assert payouts.recover(0, limit=limit) == last_job

        (bob,) = payouts.sell("bob")
        assert payouts.recover(0, limit=limit) == bob
