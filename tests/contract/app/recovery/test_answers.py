"""Retention keeps what a consumer has to retry."""

from contextlib import closing
from pathlib import Path

from journal import App
from journal.testing import ManualClock
from tests.contract.recovery.desk import REMAINING, Desk


def test_queued_retry_keeps_the_event_of_a_job_from_retention(tmp_path: Path) -> None:
    clock = ManualClock()
    with closing(App(tmp_path, clock=clock, retention=60)) as app:

        @app.handler
        def sell(amount: int) -> None:
            pass

        sell.submit(1, id="ann")
        sell.submit(1, id="bob")
        app.recover()
        desk = Desk(app.journal)
        desk.closed.add("ann")
        (handler,) = desk.admin.status().handlers
        event, _ = app.journal.read(handler.stream)
        desk.recover(stream=handler.stream)
        desk.reopen(event)
        desk.retry(event)

        clock.advance(86_400)
        app.recover()

        assert desk.admin.jobs().jobs == []
        assert desk.recover(stream=handler.stream) == REMAINING
